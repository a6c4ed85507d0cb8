//! The replicated state beside the user's: the clocks, the application version and the client sessions.
//!
//! A session keeps the number and the response of its latest command, so a retry gets that response and is
//! not applied again (Ongaro's thesis, section 6.3). Sessions expire by the leader's stamps in the log, so
//! all replicas expire one at the same entry.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut, Bytes, BytesMut};

use super::ApplyContext;
use super::deadlines::Deadlines;
use crate::types::entry::{Index, Term};
use crate::types::error::ProposeError;
use crate::types::session_id::SessionId;
use crate::types::wire::WireError;
use crate::types::wire::reader::{Reader, ReaderExt};

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Ledger {
    /// The latest wall clock that a leader has stamped, in nanoseconds since the Unix epoch.
    wall: u64,
    /// The sum of the leaders' monotonic time between the stamps of each term, in nanoseconds. Session
    /// deadlines use it.
    elapsed: u64,
    /// The term of the latest stamp, or zero before the first.
    pub(crate) stamp_term: Term,
    /// The leader's monotonic clock at the latest stamp. Only stamps of one term can be compared.
    stamp_monotonic: u64,
    sessions: BTreeMap<SessionId, Session>,
    /// The sessions in the order of expiry. A renewal does not update it, so it may list a session too early.
    deadlines: Deadlines,
    large: LargeResponses,
    /// The application version. `None` until a configuration has set it.
    pub(crate) application: Option<u32>,
    /// The time from each term's last stamp to the next term's first, as far as a leader was known.
    between_terms: u64,
    /// Set once the sessions are stored in a file of their own, so that a checkpoint holds only the changed
    /// ones.
    pub(crate) delta: Option<Delta>,
}

/// How the sessions differ from a table that is stored outside the checkpoint.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Delta {
    /// The index at which the table was stored.
    pub(crate) base: Index,
    changed: BTreeSet<SessionId>,
    /// Whether the unchanged sessions have yet to be loaded.
    pub(crate) is_partial: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Session {
    /// In nanoseconds.
    timeout: u64,
    /// The value of [`Ledger::elapsed`] after which the session expires.
    deadline: u64,
    /// The number of the latest command.
    sequence: Option<u64>,
    /// That command's encoded response, unless it is yet to be recorded, could not be encoded or was dropped.
    response: Option<Bytes>,
}

/// The evictable sessions that hold a large response, by deadline. A session's ID says whether it is
/// evictable: its client can replace it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct LargeResponses {
    sizes: BTreeMap<(u64, SessionId), usize>,
    bytes: usize,
}

impl LargeResponses {
    fn add(&mut self, id: SessionId, session: &Session) {
        let size = session.response.as_ref().map_or(0, Bytes::len);
        if size > SMALL_RESPONSE_BYTES && id.is_evictable() {
            self.bytes = self.bytes + size - self.sizes.insert((session.deadline, id), size).unwrap_or(0);
        }
    }

    fn remove(&mut self, id: SessionId, session: &Session) {
        self.bytes -= self.sizes.remove(&(session.deadline, id)).unwrap_or(0);
    }
}

/// Responses up to this size are never dropped, because `sessions_max` bounds their total.
const SMALL_RESPONSE_BYTES: usize = 512;
/// How long a session must have been unused before a new one may evict it.
const EVICTION_IDLE_NANOS: u64 = 1_000_000_000;

/// The leader's clocks, in nanoseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stamp {
    /// Zero if the leader could not check its clock.
    pub(crate) wall: u64,
    /// Each term has its own origin. That is no earlier than the last stamp of an earlier term, so a term's
    /// first stamp is a lower bound for the time since then.
    pub(crate) monotonic: u64,
}

/// The rules that depend on an entry's format. `engine::compat::replay` chooses them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    /// Whether a term's first stamp advances the lease clock.
    pub(crate) counts_time_between_terms: bool,
    /// Whether a full table makes room for a new session.
    pub(crate) evicts_sessions: bool,
}

impl Ledger {
    pub(crate) fn is_empty(&self) -> bool {
        self.stamp_term == 0 && self.application.unwrap_or(0) == 0 && self.sessions.is_empty()
    }

    pub(crate) fn context(&self, index: Index) -> ApplyContext {
        ApplyContext {
            index,
            unix_nanos: self.wall,
            lease_nanos: self.elapsed.saturating_add(self.between_terms),
            application_version: self.application.unwrap_or(0),
        }
    }

    /// Advances the clocks and expires sessions. Monotonic stamps of different terms cannot be compared.
    pub(crate) fn advance(&mut self, term: Term, stamp: Stamp, rules: Rules) {
        if self.stamp_term == term {
            self.elapsed = self.elapsed.saturating_add(stamp.monotonic.saturating_sub(self.stamp_monotonic));
        } else if rules.counts_time_between_terms {
            self.between_terms = self.between_terms.saturating_add(stamp.monotonic);
        }
        self.stamp_term = term;
        self.stamp_monotonic = stamp.monotonic;
        self.wall = self.wall.max(stamp.wall);
        while self.deadlines.earliest() < self.elapsed {
            // `earliest` is only a lower bound, because the session may have been renewed. `first` finds the
            // true deadline.
            let first = self.deadlines.first(|id| Some(self.sessions.get(&id)?.deadline));
            let Some((_, id)) = first.filter(|(deadline, _)| *deadline < self.elapsed) else { break };
            self.close(id);
        }
    }

    /// Sets the wall clock to the stamp, even if that moves it back. Fails if the leader could not check its
    /// clock.
    pub(crate) fn reset_time(&mut self, stamp: Stamp) -> Result<(), ProposeError> {
        if stamp.wall == 0 {
            return Err(ProposeError::NoLeader);
        }
        self.wall = stamp.wall;
        Ok(())
    }

    fn note_change(&mut self, id: SessionId) {
        if let Some(delta) = &mut self.delta {
            delta.changed.insert(id);
        }
    }

    pub(crate) fn open(
        &mut self,
        id: SessionId,
        timeout: u64,
        sessions_max: u64,
        rules: Rules,
    ) -> Result<(), ProposeError> {
        if self.sessions.len() as u64 >= sessions_max {
            let evicted = if rules.evicts_sessions { self.evictable() } else { None };
            self.close(evicted.ok_or(ProposeError::Overloaded("sessions_max"))?);
        }
        let deadline = self.elapsed.saturating_add(timeout);
        self.insert(id, Session { timeout, deadline, sequence: None, response: None });
        self.note_change(id);
        Ok(())
    }

    /// The evictable session that expires first, if it is idle.
    fn evictable(&mut self) -> Option<SessionId> {
        let deadline =
            |id: SessionId| if id.is_evictable() { Some(self.sessions.get(&id)?.deadline) } else { None };
        let (deadline, id) = self.deadlines.first(deadline)?;
        let last_used = deadline.saturating_sub(self.sessions.get(&id)?.timeout);
        (self.elapsed.saturating_sub(last_used) >= EVICTION_IDLE_NANOS).then_some(id)
    }

    /// An existing session stays, so that its commands are not applied again.
    fn insert(&mut self, id: SessionId, session: Session) {
        let session = self.sessions.entry(id).or_insert(session);
        self.deadlines.set(id, session.deadline);
        self.large.add(id, session);
    }

    pub(crate) fn close(&mut self, id: SessionId) {
        if let Some(session) = self.sessions.remove(&id) {
            self.deadlines.remove(id);
            self.large.remove(id, &session);
            self.note_change(id);
        }
    }

    /// Renews a session and records a command's number. Returns false for a retry of the latest command.
    pub(crate) fn admit(&mut self, id: SessionId, sequence: u64) -> Result<bool, ProposeError> {
        let session = self.sessions.get_mut(&id).ok_or(ProposeError::SessionExpired)?;
        self.large.remove(id, session);
        session.deadline = self.elapsed.saturating_add(session.timeout);
        if let Some(delta) = &mut self.delta {
            delta.changed.insert(id);
        }
        let admitted = match session.sequence {
            Some(latest) if latest > sequence => Err(ProposeError::Superseded { sequence, latest }),
            Some(latest) if latest == sequence => Ok(false),
            _ => {
                session.sequence = Some(sequence);
                session.response = None;
                Ok(true)
            }
        };
        self.large.add(id, session);
        admitted
    }

    pub(crate) fn response(&self, id: SessionId) -> Option<Bytes> {
        self.sessions.get(&id)?.response.clone()
    }

    /// Keeps a command's response for a retry, unless the session has closed or has admitted a later command.
    pub(crate) fn record(&mut self, id: SessionId, sequence: u64, response: Option<Bytes>) {
        if let Some(session) = self.sessions.get_mut(&id).filter(|session| session.sequence == Some(sequence))
        {
            session.response = response;
            self.large.add(id, session);
        }
    }

    /// Drops the oldest large responses of clients. Their sessions stay, so no command is applied again, and
    /// replicas need not agree on the limit.
    pub(crate) fn limit_responses(&mut self, bytes_max: usize) {
        while self.large.bytes > bytes_max {
            let Some(((_, id), size)) = self.large.sizes.pop_first() else { break };
            self.large.bytes -= size;
            self.sessions.entry(id).and_modify(|session| session.response = None);
            self.note_change(id);
        }
    }

    /// Converts the stored responses to another encoding.
    pub(crate) fn convert_responses(&mut self, convert: &dyn Fn(Bytes) -> Option<Bytes>) {
        for (id, session) in &mut self.sessions {
            self.large.remove(*id, session);
            session.response = session.response.take().and_then(convert);
            self.large.add(*id, session);
        }
    }

    /// The number of sessions that a checkpoint holds, closed ones included, and about how many bytes they
    /// take.
    pub(crate) fn checkpoint_size(&self) -> (usize, usize) {
        let bytes = |session: Option<&Session>| {
            SESSION_BYTES + session.and_then(|it| it.response.as_ref()).map_or(0, Bytes::len)
        };
        match &self.delta {
            Some(Delta { changed, .. }) => {
                (changed.len(), changed.iter().map(|id| bytes(self.sessions.get(id))).sum())
            }
            None => (self.sessions.len(), self.sessions.values().map(Some).map(bytes).sum()),
        }
    }

    /// Notes that all sessions were stored at this index.
    pub(crate) fn rebase(&mut self, base: Index) {
        self.delta = Some(Delta { base, ..Delta::default() });
    }

    /// Adds the sessions that have not changed since `base` was stored.
    pub(crate) fn complete(&mut self, mut base: Self) {
        let Some(delta) = &mut self.delta else { return };
        delta.is_partial = false;
        base.sessions.retain(|id, _| !delta.changed.contains(id));
        for (id, session) in base.sessions {
            self.insert(id, session);
        }
    }

    /// For a snapshot's copy of the ledger: adds the encoded `Author`, which describes the program that wrote
    /// the state, as the response of a reserved session.
    ///
    /// The header's frozen layout has no other room for it.
    pub(crate) fn attach_author(&mut self, author: Bytes) {
        let session = Session { timeout: 0, deadline: 0, sequence: None, response: Some(author) };
        self.sessions.insert(AUTHOR_SESSION.into(), session);
    }

    /// Removes what [`attach_author`](Self::attach_author) has added.
    pub(crate) fn take_author(&mut self) -> Option<Bytes> {
        let author = self.response(AUTHOR_SESSION.into())?;
        self.close(AUTHOR_SESSION.into());
        Some(author)
    }

    /// Encodes the ledger with all sessions.
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        self.encode_head(LAYOUT_FULL, out);
        self.encode_all_sessions(out);
    }

    /// Encodes the ledger without the sessions that are stored elsewhere.
    pub(crate) fn encode_changes(&self, out: &mut BytesMut) {
        let Some(Delta { base, changed, .. }) = &self.delta else { return self.encode(out) };
        self.encode_head(LAYOUT_DELTA, out);
        out.put_u64_le(*base);
        out.put_u32_le(changed.len() as u32);
        for id in changed {
            out.put_u128_le((*id).into());
        }
        let open: Vec<_> = changed.iter().filter_map(|id| self.sessions.get_key_value(id)).collect();
        Self::encode_sessions(open.into_iter(), out);
    }

    fn encode_head(&self, layout: u8, out: &mut BytesMut) {
        out.put_u8(layout);
        self.encode_clocks(out);
        out.put_u32_le(self.application.unwrap_or(0));
        out.put_u64_le(self.between_terms);
    }

    pub(crate) fn encode_clocks(&self, out: &mut BytesMut) {
        for number in [self.wall, self.elapsed, self.stamp_term, self.stamp_monotonic] {
            out.put_u64_le(number);
        }
    }

    pub(crate) fn encode_all_sessions(&self, out: &mut BytesMut) {
        Self::encode_sessions(self.sessions.iter(), out);
    }

    fn encode_sessions<'a>(
        sessions: impl ExactSizeIterator<Item = (&'a SessionId, &'a Session)>,
        out: &mut BytesMut,
    ) {
        out.put_u32_le(sessions.len() as u32);
        for (id, session) in sessions {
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

    pub(crate) fn decode(reader: &mut Reader) -> Result<Self, WireError> {
        let layout = reader.u8()?;
        if layout != LAYOUT_FULL && layout != LAYOUT_DELTA {
            return Err(WireError::Field("version of the session table"));
        }
        let mut ledger = Self::decode_clocks(reader)?;
        ledger.application = Some(reader.u32()?);
        ledger.between_terms = reader.u64()?;
        if layout == LAYOUT_DELTA {
            let base = reader.u64()?;
            let changed = reader.list(|reader| reader.u128().map(SessionId::from))?;
            ledger.delta = Some(Delta { base, changed, is_partial: true });
        }
        ledger.decode_sessions(reader)?;
        Ok(ledger)
    }

    /// Starts a ledger that has only its clocks.
    pub(crate) fn decode_clocks(reader: &mut Reader) -> Result<Self, WireError> {
        let wall = reader.u64()?;
        let elapsed = reader.u64()?;
        let stamp_term = reader.u64()?;
        let stamp_monotonic = reader.u64()?;
        Ok(Self { wall, elapsed, stamp_term, stamp_monotonic, ..Self::default() })
    }

    /// Adds the sessions, with which an encoded ledger ends.
    pub(crate) fn decode_sessions(&mut self, reader: &mut Reader) -> Result<(), WireError> {
        for _ in 0..reader.count(1)? {
            let id = reader.u128()?.into();
            let timeout = reader.u64()?;
            let deadline = reader.u64()?;
            let sequence = reader.optional_u64("sequence")?;
            let response = reader.optional(Reader::counted_bytes)?;
            self.insert(id, Session { timeout, deadline, sequence, response });
        }
        reader.finish()?;
        Ok(())
    }
}

/// The encoded size of a session that has no response.
const SESSION_BYTES: usize = 42;

const AUTHOR_SESSION: u128 = u128::from_be_bytes(*b"\0quorate author\0");

/// The layout of an encoded ledger with the clocks, the application version and all sessions.
const LAYOUT_FULL: u8 = 2;
/// Also names a stored table and the sessions that have changed since, and holds only those.
const LAYOUT_DELTA: u8 = 3;
