//! The replicated state beside the user's: the clocks and the client sessions.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut, Bytes, BytesMut};

use crate::engine::extended::Stamp;
use crate::entry::{Index, Term};
use crate::error::ProposeError;
use crate::session::SessionId;
use crate::state_machine::ApplyContext;
use crate::wire::WireError;
use crate::wire::reader::{Reader, ReaderExt};

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Ledger {
    wall: u64,
    elapsed: u64,
    /// The term and the leader's monotonic clock at the latest stamp.
    stamped: (Term, u64),
    sessions: BTreeMap<SessionId, Session>,
    deadlines: BTreeSet<(u64, SessionId)>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Session {
    timeout: u64,
    deadline: u64,
    /// The number of the latest command.
    sequence: Option<u64>,
    response: Option<Bytes>,
}

impl Ledger {
    pub(super) fn is_empty(&self) -> bool {
        self.stamped.0 == 0
    }

    pub(super) fn context(&self, index: Index) -> ApplyContext {
        ApplyContext { index, unix_nanos: self.wall, elapsed_nanos: self.elapsed }
    }

    /// Advances the clocks and expires sessions. Monotonic stamps of different terms cannot be compared.
    pub(super) fn advance(&mut self, term: Term, stamp: Stamp) {
        if self.stamped.0 == term {
            self.elapsed = self.elapsed.saturating_add(stamp.monotonic.saturating_sub(self.stamped.1));
        }
        (self.stamped, self.wall) = ((term, stamp.monotonic), self.wall.max(stamp.wall));
        while let Some(&(_, id)) = self.deadlines.first().filter(|(deadline, _)| *deadline < self.elapsed) {
            self.close(id);
        }
    }

    pub(super) fn open(
        &mut self,
        id: SessionId,
        timeout: u64,
        sessions_max: u64,
    ) -> Result<(), ProposeError> {
        if self.sessions.len() as u64 >= sessions_max {
            return Err(ProposeError::Overloaded("sessions_max"));
        }
        let deadline = self.elapsed.saturating_add(timeout);
        self.insert(id, Session { timeout, deadline, sequence: None, response: None });
        Ok(())
    }

    /// An existing session stays, so that its commands are not applied again.
    fn insert(&mut self, id: SessionId, session: Session) {
        self.deadlines.insert((self.sessions.entry(id).or_insert(session).deadline, id));
    }

    pub(super) fn close(&mut self, id: SessionId) {
        if let Some(session) = self.sessions.remove(&id) {
            self.deadlines.remove(&(session.deadline, id));
        }
    }

    /// Renews a session and records a command's number. Returns false for a retry of the latest command.
    pub(super) fn admit(&mut self, id: SessionId, sequence: u64) -> Result<bool, ProposeError> {
        let session = self.sessions.get_mut(&id).ok_or(ProposeError::SessionExpired)?;
        self.deadlines.remove(&(session.deadline, id));
        session.deadline = self.elapsed.saturating_add(session.timeout);
        self.deadlines.insert((session.deadline, id));
        match session.sequence {
            Some(latest) if latest > sequence => Err(ProposeError::Superseded { sequence, latest }),
            Some(latest) if latest == sequence => Ok(false),
            _ => {
                (session.sequence, session.response) = (Some(sequence), None);
                Ok(true)
            }
        }
    }

    pub(super) fn response(&self, id: SessionId) -> Option<Bytes> {
        self.sessions.get(&id)?.response.clone()
    }

    pub(super) fn record(&mut self, id: SessionId, sequence: u64, response: Option<Bytes>) {
        if let Some(session) = self.sessions.get_mut(&id).filter(|session| session.sequence == Some(sequence))
        {
            session.response = response;
        }
    }

    pub(super) fn encode(&self, out: &mut BytesMut) {
        out.put_u8(VERSION);
        for number in [self.wall, self.elapsed, self.stamped.0, self.stamped.1] {
            out.put_u64_le(number);
        }
        out.put_u32_le(self.sessions.len() as u32);
        for (id, session) in &self.sessions {
            out.put_u128_le((*id).into());
            out.put_u64_le(session.timeout);
            out.put_u64_le(session.deadline);
            out.put_u8(session.sequence.is_some().into());
            out.put_u64_le(session.sequence.unwrap_or(0));
            out.put_u8(session.response.is_some().into());
            if let Some(response) = &session.response {
                out.put_u32_le(response.len() as u32);
                out.put_slice(response);
            }
        }
    }

    pub(super) fn decode(reader: &mut Reader) -> Result<Self, WireError> {
        if reader.u8()? != VERSION {
            return Err(WireError::Field("version of the session table"));
        }
        let (wall, elapsed, stamped) = (reader.u64()?, reader.u64()?, (reader.u64()?, reader.u64()?));
        let mut ledger = Self { wall, elapsed, stamped, ..Self::default() };
        for _ in 0..reader.count(1)? {
            let (id, timeout, deadline) = (reader.u128()?.into(), reader.u64()?, reader.u64()?);
            let sequence = reader.optional_u64("sequence")?;
            let response = reader.optional(Reader::counted_bytes)?;
            ledger.insert(id, Session { timeout, deadline, sequence, response });
        }
        reader.finish()?;
        Ok(ledger)
    }
}

const VERSION: u8 = 1;
