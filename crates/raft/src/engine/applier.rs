//! Applies committed entries to a state machine, with the clocks and client sessions.
//!
//! Generic code is compiled again for each state machine type, in the user's crate. So only three small parts
//! know the type: [`Applier`], which is a shell, the two adapters of [`machine`], and the loop over commands in
//! [`batch`]. Everything else is in [`AnyApplier`], and is compiled once.

mod any;
mod batch;
mod checkpoint;
mod drops;
mod error;
mod facts;
pub(super) mod framing;
mod in_memory;
mod machine;
mod migration;
mod on_disk;
mod poison;
mod replicated;
mod results;
mod session_file;
#[cfg(feature = "driver")]
mod slot;

use std::fmt;
use std::panic::AssertUnwindSafe;

pub(crate) use self::any::AnyApplier;
#[cfg(feature = "driver")]
pub(crate) use self::any::History;
pub use self::error::ApplyError;
use self::facts::Facts;
use self::in_memory::InMemory;
use self::machine::TypedMachine;
use self::on_disk::InDatabase;
#[cfg(feature = "driver")]
pub(crate) use self::poison::recorded_poison;
use self::replicated::ApplyState;
pub use self::results::{Answer, SnapshotView};
#[cfg(feature = "driver")]
pub(crate) use self::slot::{Answers, Slot};
use super::interface::Committed;
use super::tasks::Completion;
use super::{Input, SnapshotReader};
use crate::types::entry::EntryId;
use crate::types::state_machine::StateMachine;
#[cfg(feature = "driver")]
use crate::types::state_machine::interceptor::Interceptor;

/// A [`StateMachine`] with its replicated clocks and client sessions. It carries out the engine's outputs for
/// the state machine. It does no I/O of its own, except to store the sessions of a state machine on disk and
/// to record a panic.
pub struct Applier<S: StateMachine>(Adapted<S>);

enum Adapted<S: StateMachine> {
    InMemory(AnyApplier<InMemory<S>>),
    OnDisk(AnyApplier<InDatabase<S>>),
}

impl<S: StateMachine> Applier<S> {
    /// Wraps a state machine, and loads its checkpoint if it is on disk.
    ///
    /// # Errors
    ///
    /// [`ApplyError::StateMachine`] if the checkpoint cannot be read. Corruption is left to
    /// [`Engine::new`](super::Engine::new).
    pub fn new(mut machine: S) -> Result<Self, ApplyError> {
        let codec = machine.response_codec();
        let facts = Facts::of(&mut machine, codec.is_some());
        Ok(Self(if facts.is_on_disk {
            let mut machine = InDatabase { inner: machine, codec };
            Adapted::OnDisk(AnyApplier { state: ApplyState::load(&mut machine, facts)?, machine })
        } else {
            let mut machine = InMemory { inner: machine, codec, interceptor: AssertUnwindSafe(None) };
            Adapted::InMemory(AnyApplier { state: ApplyState::load(&mut machine, facts)?, machine })
        }))
    }

    /// The state machine, for reads.
    pub fn machine(&self) -> &S {
        match &self.0 {
            Adapted::InMemory(applier) => &applier.machine.inner,
            Adapted::OnDisk(applier) => &applier.machine.inner,
        }
    }

    /// The last applied entry.
    pub fn applied(&self) -> EntryId {
        match &self.0 {
            Adapted::InMemory(applier) => applier.state.applied(),
            Adapted::OnDisk(applier) => applier.state.applied(),
        }
    }

    /// Whether the state machine is a [`DiskStateMachine`](crate::state_machine::DiskStateMachine), whose calls block.
    pub fn is_on_disk(&self) -> bool {
        matches!(self.0, Adapted::OnDisk(_))
    }

    /// The stored fields that the state machine has dropped since the last call, because its types lack them.
    /// Report them.
    #[inline]
    pub fn take_dropped_fields(&mut self) -> Option<Vec<String>> {
        self.as_any().state.drops.take_fields()
    }

    /// Carries out [`Output::Apply`](crate::engine::Output::Apply). Returns one answer for each
    /// [`EntryPayload::Command`](crate::types::entry::EntryPayload::Command), in order.
    ///
    /// # Errors
    ///
    /// [`ApplyError::StateMachine`] if a command does not decode or the state machine fails, or
    /// [`ApplyError::Storage`] if the file of idle sessions cannot be read or written.
    pub fn apply(&mut self, batch: Vec<Committed>) -> Result<Vec<Answer<S::Response>>, ApplyError> {
        let (machine, state): (&mut dyn TypedMachine<S>, _) = match &mut self.0 {
            Adapted::InMemory(applier) => (&mut applier.machine, &mut applier.state),
            Adapted::OnDisk(applier) => (&mut applier.machine, &mut applier.state),
        };
        batch::apply(machine, state, batch, Vec::new())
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
        match &mut self.0 {
            Adapted::InMemory(applier) => applier,
            Adapted::OnDisk(applier) => applier,
        }
    }

    /// Erases the state machine's type, for a `Node`.
    #[cfg(feature = "driver")]
    pub(crate) fn into_any(self, interceptor: Option<Box<dyn Interceptor<S>>>) -> Box<AnyApplier> {
        match self.0 {
            Adapted::InMemory(mut applier) => {
                *applier.machine.interceptor = interceptor;
                Box::new(applier)
            }
            Adapted::OnDisk(applier) => Box::new(applier),
        }
    }

    #[cfg(feature = "driver")]
    pub(crate) fn into_machine(self) -> S {
        match self.0 {
            Adapted::InMemory(applier) => applier.machine.inner,
            Adapted::OnDisk(applier) => applier.machine.inner,
        }
    }
}

impl<S: StateMachine> fmt::Debug for Applier<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Applier").field("applied", &self.applied()).finish_non_exhaustive()
    }
}
