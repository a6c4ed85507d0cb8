//! Applies committed entries to a state machine, with the clocks and client sessions.
//!
//! Generic code is compiled again for each state machine type, in the user's crate. So only three small parts
//! know the type: [`Applier`], which is a shell, the adapter in [`machine`], and the loop over commands in
//! [`batch`]. Everything else is in [`AnyApplier`], and is compiled once.

mod any;
mod batch;
mod drops;
pub(super) mod framing;
mod machine;
mod migration;
mod poison;
mod replicated;
mod session_file;
#[cfg(feature = "driver")]
mod slot;

use std::{fmt, io};

pub(crate) use self::any::AnyApplier;
#[cfg(feature = "driver")]
pub(crate) use self::any::History;
use self::machine::Machine;
pub(super) use self::poison::caught;
#[cfg(feature = "driver")]
pub(crate) use self::poison::{panic_text, recorded_poison};
use self::replicated::ApplyState;
#[cfg(feature = "driver")]
pub(crate) use self::slot::{Answers, Slot};
use super::interface::Committed;
use super::tasks::Completion;
use super::{Input, SnapshotReader};
use crate::storage::StorageError;
use crate::types::entry::EntryId;
use crate::types::error::{Misconfiguration, ProposeError};
#[cfg(feature = "driver")]
use crate::types::state_machine::interceptor::Interceptor;
use crate::types::state_machine::{SnapshotWriter, StateMachine};

/// A [`StateMachine`] with its replicated clocks and client sessions. It carries out the engine's outputs for
/// the state machine. It does no I/O of its own, except to store the sessions of a state machine on disk and
/// to record a panic.
pub struct Applier<S: StateMachine>(AnyApplier<Machine<S>>);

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

    /// A failure at one entry of the log.
    fn at(id: EntryId, error: impl fmt::Display) -> Self {
        Self::machine(format!("entry {id}: {error}"))
    }

    pub(crate) fn database(error: io::Error) -> Self {
        Self::corruption(&error).unwrap_or_else(|| Self::machine(error))
    }

    fn corruption(error: &io::Error) -> Option<Self> {
        error
            .get_ref()?
            .downcast_ref::<StorageError>()
            .filter(|error| error.is_corruption())
            .cloned()
            .map(Self::Storage)
    }

    pub(crate) fn corrupt_data(&self) -> Option<&str> {
        if let Self::Storage(error) = self { error.corrupt_data() } else { None }
    }
}

impl<S: StateMachine> Applier<S> {
    /// Wraps a state machine, and loads its checkpoint if it is on disk.
    ///
    /// # Errors
    ///
    /// [`ApplyError::StateMachine`] if the checkpoint cannot be read. Corruption is left to
    /// [`Engine::new`](super::Engine::new).
    pub fn new(machine: S) -> Result<Self, ApplyError> {
        let mut machine = Machine::new(machine);
        let state = ApplyState::load(&mut machine)?;
        Ok(Self(AnyApplier { state, machine }))
    }

    /// The state machine, for reads.
    pub fn machine(&self) -> &S {
        &self.0.machine.inner
    }

    /// The last applied entry.
    pub fn applied(&self) -> EntryId {
        self.0.state.applied()
    }

    /// Whether the state machine is a [`DiskStateMachine`](crate::state_machine::DiskStateMachine), whose calls block.
    pub fn is_on_disk(&self) -> bool {
        self.0.state.facts.is_on_disk
    }

    /// The stored fields that the state machine has dropped since the last call, because its types lack them.
    /// Report them.
    #[inline]
    pub fn take_dropped_fields(&mut self) -> Option<Vec<String>> {
        self.0.state.drops.take_fields()
    }

    /// Carries out [`Output::Apply`](crate::engine::Output::Apply). Returns one answer for each
    /// [`EntryPayload::Command`](crate::types::entry::EntryPayload::Command), in order.
    ///
    /// # Errors
    ///
    /// [`ApplyError::StateMachine`] if a command does not decode or the state machine fails, or
    /// [`ApplyError::Storage`] if the file of idle sessions cannot be read or written.
    pub fn apply(&mut self, batch: Vec<Committed>) -> Result<Vec<Answer<S::Response>>, ApplyError> {
        self.0.machine.apply_batch(&mut self.0.state, batch, Vec::new())
    }

    /// Carries out [`Output::SyncStateMachine`](super::Output::SyncStateMachine), and returns the
    /// input that reports it.
    ///
    /// # Errors
    ///
    /// [`ApplyError::StateMachine`] if the state machine fails.
    pub fn sync(&mut self) -> Result<Input, ApplyError> {
        self.as_any().start_flush()?.wait()
    }

    /// Carries out [`Output::Digest`](super::Output::Digest), and returns the input that reports
    /// it.
    ///
    /// # Errors
    ///
    /// [`ApplyError::StateMachine`] if the state machine fails.
    pub fn digest(&mut self) -> Result<Input, ApplyError> {
        self.as_any().digest()
    }

    /// Carries out [`Output::TryMigration`](super::Output::TryMigration), and returns the input that reports
    /// it. The state stays as it is.
    ///
    /// # Errors
    ///
    /// [`ApplyError::StateMachine`] if the state cannot be saved or restored. A failed migration is no error.
    pub fn try_migration(&mut self) -> Result<Input, ApplyError> {
        Ok(Completion::Tried(self.as_any().try_migration()?).into())
    }

    /// Starts [`Output::TakeSnapshot`](crate::engine::Output::TakeSnapshot). Pass the view to
    /// [`Snapshots::write`](super::Snapshots::write), on any thread.
    ///
    /// # Errors
    ///
    /// [`ApplyError::StateMachine`] if the state machine fails.
    pub fn view(&mut self) -> Result<SnapshotView, ApplyError> {
        self.as_any().view()
    }

    /// Carries out [`Output::Restore`](crate::engine::Output::Restore), with the reader from
    /// [`Snapshots::open`](super::Snapshots::open).
    ///
    /// # Errors
    ///
    /// [`ApplyError`] if the snapshot cannot be read or the state machine fails.
    pub fn restore(&mut self, snapshot: SnapshotReader) -> Result<(), ApplyError> {
        self.as_any().restore(snapshot)
    }

    pub(crate) fn as_any(&mut self) -> &mut AnyApplier {
        &mut self.0
    }

    /// Erases the state machine's type, for a `Node`.
    #[cfg(feature = "driver")]
    pub(crate) fn into_any(mut self, interceptor: Option<Box<dyn Interceptor<S>>>) -> Box<AnyApplier> {
        *self.0.machine.interceptor = interceptor;
        Box::new(self.0)
    }

    #[cfg(feature = "driver")]
    pub(crate) fn into_machine(self) -> S {
        self.0.machine.inner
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
    /// False while the node replays entries of format 1.
    pub(crate) is_framed: bool,
    pub(crate) writer: SnapshotWriter,
}
