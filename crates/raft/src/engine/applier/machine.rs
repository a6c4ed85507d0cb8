//! The one interface through which the applier reaches a state machine. It has an adapter for a state
//! [in memory](super::in_memory) and one for a state [on disk](super::on_disk).

#[cfg(feature = "driver")]
use std::any::Any;
use std::io::{self, Read};
use std::ops::RangeInclusive;
#[cfg(feature = "driver")]
use std::path::PathBuf;

use quorate_core::schema::Dropped;

use super::error::ApplyError;
#[cfg(feature = "driver")]
use super::replicated::ApplyState;
#[cfg(feature = "driver")]
use super::slot::{Answers, Slot};
#[cfg(feature = "driver")]
use crate::engine::interface::Committed;
use crate::types::entry::Index;
use crate::types::state_machine::ledger::Ledger;
use crate::types::state_machine::{
    ApplyContext, Checkpoint, Flush, ResponseCodec, SnapshotWriter, StateMachine,
};

/// A state machine of any type. The methods with a default concern a database, which a state in memory lacks.
pub(crate) trait AnyMachine: Send + Sync {
    /// The user's state machine, for reads.
    #[cfg(feature = "driver")]
    fn state(&self) -> &(dyn Any + Sync);
    /// Applies a batch for a `Node`. `slots` has an item for each command, or is empty if no caller waits on
    /// this node.
    #[cfg(feature = "driver")]
    fn apply_to_slots(
        &mut self,
        state: &mut ApplyState,
        batch: Vec<Committed>,
        slots: Vec<Option<Slot>>,
    ) -> Result<Answers, ApplyError>;
    fn digest(&mut self) -> io::Result<Option<u64>>;
    /// The state at this moment.
    fn snapshot(&mut self) -> io::Result<SnapshotWriter>;
    /// `None` if the state has no history to leave out.
    fn snapshot_without_history(&self) -> Option<io::Result<SnapshotWriter>>;
    /// Replaces the state. A state machine in memory notes the fields that it drops in `dropped`.
    fn restore(&mut self, snapshot: &mut dyn Read, dropped: &mut Dropped) -> Result<(), ApplyError>;
    /// Reports to the interceptor that the state is now the snapshot of this index.
    fn note_restored(&self, _: Index) {}
    fn migrate(&mut self, versions: RangeInclusive<u32>, context: &ApplyContext) -> io::Result<()>;
    /// Tries a migration, and leaves the state as it is. The inner error is why the migration has failed.
    fn try_migrate(
        &mut self,
        versions: RangeInclusive<u32>,
        context: &ApplyContext,
    ) -> Result<Result<(), String>, ApplyError>;
    /// Converts the sessions' stored responses from bincode.
    fn convert_responses(&self, ledger: &mut Ledger);

    fn checkpoint(&mut self) -> io::Result<Option<Checkpoint>> {
        Ok(None)
    }

    fn commit(&mut self, _: &Checkpoint, _sync: bool) -> io::Result<()> {
        Ok(())
    }

    fn start_flush(&mut self, _: &Checkpoint) -> io::Result<Flush> {
        Ok(Flush::done())
    }

    fn buffers_commits(&mut self) -> bool {
        false
    }

    fn size_bytes(&mut self) -> Option<u64> {
        None
    }

    /// Whether the next apply or read may wait for a disk.
    #[cfg(feature = "driver")]
    fn may_block(&mut self) -> bool {
        false
    }

    #[cfg(feature = "driver")]
    fn read_threads(&mut self) -> usize {
        1
    }

    #[cfg(feature = "driver")]
    fn scrub(&mut self, _bytes: usize) -> io::Result<bool> {
        Ok(true)
    }

    #[cfg(feature = "driver")]
    fn check_damage(&mut self) -> io::Result<()> {
        Ok(())
    }

    #[cfg(feature = "driver")]
    fn diverged_backup_path(&mut self, _: Index) -> io::Result<Option<PathBuf>> {
        Ok(None)
    }

    #[cfg(feature = "driver")]
    fn is_at_known_path(&mut self) -> bool {
        false
    }
}

/// The rest of the interface, which names the state machine's types.
pub(super) trait TypedMachine<S: StateMachine> {
    fn as_any(&mut self) -> &mut dyn AnyMachine;
    fn codec(&self) -> Option<&ResponseCodec<S::Response>>;
    fn apply(
        &mut self,
        commands: Vec<S::Command>,
        contexts: &[ApplyContext],
    ) -> Result<Vec<S::Response>, ApplyError>;
}
