//! Applies committed entries to a state machine, with the clocks and client sessions.

mod checkpoint;
mod framing;
mod ledger;

use std::fmt;
use std::io::Read;

use bytes::Bytes;
use quorate_core::StoreId;

pub use self::checkpoint::Checkpoint;
use super::extended::{Proposal, is_stamped};
use super::io::Committed;
use super::tasks::{Completion, SnapshotDone};
use super::{EngineInput, SnapshotReader};
use crate::entry::{EntryId, EntryPayload, Membership};
use crate::error::{Misconfiguration, ProposeError};
use crate::identity::Instance;
use crate::membership::Configuration;
use crate::session::SessionId;
use crate::state_machine::{
    ApplyContext, Command, ResponseCodec, RestoreError, SnapshotWriter, StateMachine, nanos,
};
use crate::storage::StorageError;

/// A [`StateMachine`] with its replicated clocks and client sessions. It carries out the engine's outputs for the
/// state machine, and does no I/O of its own.
pub struct Applier<S: StateMachine> {
    machine: S,
    checkpoint: Checkpoint,
    codec: Option<ResponseCodec<S::Response>>,
    pub(super) on_disk: bool,
}

/// The answer to a proposal: a response, or `None` for opening and closing a session.
pub type Answer<R> = Result<Option<R>, ProposeError>;

/// A failure of the state machine or of its snapshots. The node must stop.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum ApplyError {
    /// The state machine failed, or a command or snapshot did not decode.
    #[error("{0}")]
    StateMachine(String),
    /// A snapshot could not be written or read.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The state machine's database does not belong to the log.
    #[error(transparent)]
    Misconfigured(#[from] Misconfiguration),
}

impl ApplyError {
    pub(crate) fn machine(error: impl fmt::Display) -> Self {
        Self::StateMachine(error.to_string())
    }
}

/// Commands that are collected for one call of the state machine.
struct Pending<S: StateMachine> {
    commands: Vec<S::Command>,
    contexts: Vec<ApplyContext>,
    /// The commands that belong to sessions, by position.
    once: Vec<(usize, SessionId, u64)>,
    answers: Vec<Answer<S::Response>>,
}

impl<S: StateMachine> Applier<S> {
    /// Wraps a state machine, and loads its checkpoint if it is on disk.
    ///
    /// # Errors
    ///
    /// [`ApplyError::StateMachine`] if the checkpoint cannot be read.
    pub fn new(mut machine: S) -> Result<Self, ApplyError> {
        let stored =
            machine.as_disk().map(|disk| disk.checkpoint()).transpose().map_err(ApplyError::machine)?;
        let (on_disk, codec) = (stored.is_some(), machine.response_codec());
        Ok(Self { machine, checkpoint: stored.flatten().unwrap_or_default(), codec, on_disk })
    }

    /// The state machine, for reads.
    pub fn machine(&self) -> &S {
        &self.machine
    }

    /// The last applied entry.
    pub fn applied(&self) -> EntryId {
        self.checkpoint.applied
    }

    /// Whether the state machine is a [`DiskStateMachine`](crate::DiskStateMachine), whose calls block.
    pub fn is_on_disk(&self) -> bool {
        self.on_disk
    }

    pub(super) fn instance(&self) -> Option<Instance> {
        self.checkpoint.instance
    }

    /// Binds a database in format 1 to a log's storage. Returns false if it belongs to another.
    pub(super) fn bind(&mut self, store: StoreId) -> bool {
        self.checkpoint.bind(store)
    }

    /// Carries out [`Output::Apply`](crate::Output::Apply). Returns one answer for each
    /// [`EntryPayload::Command`], in order.
    ///
    /// # Errors
    ///
    /// [`ApplyError::StateMachine`] if a command does not decode or the state machine fails.
    pub fn apply(&mut self, batch: Vec<Committed>) -> Result<Vec<Answer<S::Response>>, ApplyError> {
        let count = batch.len();
        let mut pending = Pending {
            commands: Vec::with_capacity(count),
            contexts: Vec::with_capacity(count),
            once: Vec::new(),
            answers: Vec::with_capacity(count),
        };
        for Committed { id, payload, .. } in batch {
            match payload {
                EntryPayload::Command(bytes) if is_stamped(&bytes) && self.instance().is_some() => {
                    self.stamped(id, bytes, &mut pending)?;
                }
                EntryPayload::Command(bytes) => self.collect(id, &bytes, &mut pending)?,
                EntryPayload::Membership(membership) => self.checkpoint.instance = instance(&membership)?,
                EntryPayload::Blank => {}
            }
            self.checkpoint.applied = id;
        }
        self.run(&mut pending)?;
        self.commit(false)?;
        Ok(pending.answers)
    }

    fn stamped(&mut self, id: EntryId, bytes: Bytes, pending: &mut Pending<S>) -> Result<(), ApplyError> {
        let (stamp, proposal) = Proposal::decode(bytes).map_err(|error| at(id, error))?;
        let ledger = &mut self.checkpoint.ledger;
        ledger.advance(id.term, stamp);
        let retried = match proposal {
            Proposal::Command(command) | Proposal::Stamped(command) => {
                return self.collect(id, &command, pending);
            }
            Proposal::Once { session, sequence, command } => match ledger.admit(session, sequence) {
                Ok(true) => {
                    pending.once.push((pending.commands.len(), session, sequence));
                    return self.collect(id, &command, pending);
                }
                admitted => admitted.map(|_| Some(session)),
            },
            Proposal::OpenSession { session, timeout, sessions_max } => {
                ledger.open(session, nanos(timeout), sessions_max).map(|()| None)
            }
            Proposal::CloseSession(session) => {
                ledger.close(session);
                Ok(None)
            }
        };
        // The answers stay in order, and a retry may need the response of a collected command.
        self.run(pending)?;
        pending.answers.push(retried.and_then(|session| session.map(|id| self.response(id)).transpose()));
        Ok(())
    }

    fn response(&self, session: SessionId) -> Result<S::Response, ProposeError> {
        let stored = self.codec.as_ref().zip(self.checkpoint.ledger.response(session));
        stored.and_then(|(codec, bytes)| (codec.decode)(bytes).ok()).ok_or(ProposeError::ResponseLost)
    }

    fn collect(&self, id: EntryId, bytes: &[u8], pending: &mut Pending<S>) -> Result<(), ApplyError> {
        // Copy, so that a retained command does not pin a whole message or read buffer.
        pending
            .commands
            .push(S::Command::decode(Bytes::copy_from_slice(bytes)).map_err(|error| at(id, error))?);
        pending.contexts.push(self.checkpoint.ledger.context(id.index));
        Ok(())
    }

    fn run(&mut self, pending: &mut Pending<S>) -> Result<(), ApplyError> {
        let commands = std::mem::take(&mut pending.commands);
        let count = commands.len();
        if count == 0 {
            return Ok(());
        }
        let responses = match self.machine.as_disk() {
            Some(disk) => disk.apply(commands, &pending.contexts).map_err(ApplyError::machine)?,
            None => self.machine.apply_with(commands, &pending.contexts),
        };
        if responses.len() != count {
            let responses = responses.len();
            return Err(ApplyError::machine(format!(
                "apply returned {responses} responses for {count} commands"
            )));
        }
        for (position, session, sequence) in pending.once.drain(..) {
            let encoded = self.codec.as_ref().and_then(|codec| (codec.encode)(&responses[position]).ok());
            self.checkpoint.ledger.record(session, sequence, encoded);
        }
        pending.contexts.clear();
        pending.answers.extend(responses.into_iter().map(|response| Ok(Some(response))));
        Ok(())
    }

    fn commit(&mut self, sync: bool) -> Result<(), ApplyError> {
        let Some(disk) = self.machine.as_disk() else { return Ok(()) };
        disk.commit(&self.checkpoint, sync).map_err(ApplyError::machine)
    }

    /// Carries out [`EngineOutput::SyncStateMachine`](super::EngineOutput::SyncStateMachine), and returns the input
    /// that reports it.
    ///
    /// # Errors
    ///
    /// [`ApplyError::StateMachine`] if the state machine fails.
    pub fn sync(&mut self) -> Result<EngineInput, ApplyError> {
        self.commit(true)?;
        Ok(EngineInput::Snapshot(SnapshotDone(Completion::Synced(self.applied()))))
    }

    /// Starts [`Output::TakeSnapshot`](crate::Output::TakeSnapshot). Pass the view to
    /// [`Snapshots::write`](super::Snapshots::write), on any thread.
    ///
    /// # Errors
    ///
    /// [`ApplyError::StateMachine`] if the state machine fails.
    pub fn view(&mut self) -> Result<SnapshotView, ApplyError> {
        let state = match self.machine.as_disk() {
            Some(disk) => disk.snapshot().map_err(ApplyError::machine)?,
            None => self.machine.snapshot_writer(),
        };
        let format_2 = self.instance().is_some();
        let writer = if format_2 { framing::frame(self.checkpoint.ledger.clone(), state) } else { state };
        Ok(SnapshotView { last: self.applied(), format_2, writer })
    }

    /// Carries out [`Output::Restore`](crate::Output::Restore), with the reader from
    /// [`Snapshots::open`](super::Snapshots::open).
    ///
    /// # Errors
    ///
    /// [`ApplyError`] if the snapshot cannot be read or the state machine fails.
    pub fn restore(&mut self, mut snapshot: SnapshotReader) -> Result<(), ApplyError> {
        self.checkpoint = Checkpoint { log: self.checkpoint.log, ..Checkpoint::default() };
        (self.checkpoint.applied, self.checkpoint.instance) =
            (snapshot.meta.last, instance(&snapshot.meta.membership)?);
        let restored = self.read(&mut snapshot);
        // A storage failure is the cause of the state machine's error, and must not pass if that ignored it.
        snapshot.finish()?;
        restored.map_err(ApplyError::machine)?;
        self.commit(true)
    }

    fn read(&mut self, snapshot: &mut SnapshotReader) -> Result<(), RestoreError> {
        let mut first = Vec::new();
        if self.instance().is_some() {
            (self.checkpoint.ledger, first) = framing::read_header(snapshot)?;
        }
        let mut state = first.as_slice().chain(snapshot);
        match self.machine.as_disk() {
            Some(disk) => Ok(disk.restore(&mut state)?),
            None => self.machine.restore_from(&mut state),
        }
    }
}

impl<S: StateMachine> fmt::Debug for Applier<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Applier").field("applied", &self.applied()).finish_non_exhaustive()
    }
}

/// The state of an [`Applier`] at one entry, not yet serialized.
#[derive(Debug)]
pub struct SnapshotView {
    pub(crate) last: EntryId,
    pub(crate) format_2: bool,
    pub(crate) writer: SnapshotWriter,
}

fn instance(membership: &Membership) -> Result<Option<Instance>, ApplyError> {
    let configuration = Configuration::from_membership(membership);
    Ok(configuration.map_err(|error| StorageError::Damaged(format!("a configuration: {error}")))?.instance)
}

fn at(id: EntryId, error: impl fmt::Display) -> ApplyError {
    ApplyError::machine(format!("entry {id}: {error}"))
}
