//! The adapter for a state machine on disk. It calls only the fallible methods of the database.

use std::io::{self, Read};
use std::ops::RangeInclusive;

use quorate_core::schema::Dropped;

use super::error::ApplyError;
use super::machine::{AnyMachine, TypedMachine};
#[cfg(feature = "driver")]
use super::replicated::ApplyState;
#[cfg(feature = "driver")]
use super::slot::{Answers, Slot};
use crate::engine::compat::bincode::convert_responses;
#[cfg(feature = "driver")]
use crate::engine::interface::Committed;
use crate::engine::panics::caught;
use crate::types::state_machine::hooks::Database;
use crate::types::state_machine::ledger::Ledger;
use crate::types::state_machine::{
    ApplyContext, Checkpoint, Flush, ResponseCodec, RestoreError, SnapshotWriter, StateMachine,
};

pub(super) struct InDatabase<S: StateMachine> {
    pub(super) inner: S,
    pub(super) codec: Option<ResponseCodec<S::Response>>,
}

impl<S: StateMachine> InDatabase<S> {
    fn database(&mut self) -> &mut Database<S> {
        (S::hooks().database)(&mut self.inner)
            .expect("a state machine that had a database at its start keeps it")
    }
}

impl<S: StateMachine> TypedMachine<S> for InDatabase<S> {
    fn as_any(&mut self) -> &mut dyn AnyMachine {
        self
    }

    fn codec(&self) -> Option<&ResponseCodec<S::Response>> {
        self.codec.as_ref()
    }

    fn apply(
        &mut self,
        commands: Vec<S::Command>,
        contexts: &[ApplyContext],
    ) -> Result<Vec<S::Response>, ApplyError> {
        self.database().apply(commands, contexts).map_err(ApplyError::database)
    }
}

impl<S: StateMachine> AnyMachine for InDatabase<S> {
    #[cfg(feature = "driver")]
    fn state(&self) -> &(dyn std::any::Any + Sync) {
        &self.inner
    }

    #[cfg(feature = "driver")]
    fn apply_to_slots(
        &mut self,
        state: &mut ApplyState,
        batch: Vec<Committed>,
        slots: Vec<Option<Slot>>,
    ) -> Result<Answers, ApplyError> {
        super::batch::apply_to_slots(self, state, batch, slots)
    }

    fn snapshot_without_history(&self) -> Option<io::Result<SnapshotWriter>> {
        (S::hooks().snapshot_without_history)(&self.inner)
    }

    fn convert_responses(&self, ledger: &mut Ledger) {
        convert_responses(self.codec.as_ref(), ledger);
    }

    fn digest(&mut self) -> io::Result<Option<u64>> {
        self.database().state_digest()
    }

    fn snapshot(&mut self) -> io::Result<SnapshotWriter> {
        self.database().snapshot()
    }

    fn restore(&mut self, snapshot: &mut dyn Read, _: &mut Dropped) -> Result<(), ApplyError> {
        self.database().restore(snapshot).map_err(not_restored)
    }

    fn migrate(&mut self, versions: RangeInclusive<u32>, context: &ApplyContext) -> io::Result<()> {
        self.database().migrate(versions, context)
    }

    fn try_migrate(
        &mut self,
        versions: RangeInclusive<u32>,
        context: &ApplyContext,
    ) -> Result<Result<(), String>, ApplyError> {
        let tried = caught(|| self.database().try_migrate(versions, context));
        Ok(tried.and_then(|tried| tried.map_err(|error| error.to_string())))
    }

    fn checkpoint(&mut self) -> io::Result<Option<Checkpoint>> {
        self.database().checkpoint()
    }

    fn commit(&mut self, checkpoint: &Checkpoint, sync: bool) -> io::Result<()> {
        self.database().commit(checkpoint, sync)
    }

    fn start_flush(&mut self, checkpoint: &Checkpoint) -> io::Result<Flush> {
        self.database().start_flush(checkpoint)
    }

    fn buffers_commits(&mut self) -> bool {
        self.database().buffers_commits()
    }

    fn size_bytes(&mut self) -> Option<u64> {
        self.database().size_bytes()
    }

    #[cfg(feature = "driver")]
    fn may_block(&mut self) -> bool {
        let database = self.database();
        // Otherwise a commit may write the file of idle sessions.
        database.may_block() || !database.buffers_commits()
    }

    #[cfg(feature = "driver")]
    fn read_threads(&mut self) -> usize {
        self.database().read_threads()
    }

    #[cfg(feature = "driver")]
    fn scrub(&mut self, bytes: usize) -> io::Result<bool> {
        self.database().scrub(bytes)
    }

    #[cfg(feature = "driver")]
    fn check_damage(&mut self) -> io::Result<()> {
        self.database().check_damage()
    }

    #[cfg(feature = "driver")]
    fn diverged_backup_path(&mut self, index: u64) -> io::Result<Option<std::path::PathBuf>> {
        self.database().diverged_backup_path(index)
    }

    #[cfg(feature = "driver")]
    fn is_at_known_path(&mut self) -> bool {
        self.database().is_at_known_path()
    }
}

fn not_restored(error: io::Error) -> ApplyError {
    ApplyError::corruption(&error).unwrap_or_else(|| ApplyError::machine(RestoreError::from(error)))
}
