//! Migrates the state to a newer application version, or tries to.

use std::ops::RangeInclusive;

use super::any::AnyApplier;
use super::error::ApplyError;
use super::machine::AnyMachine;
use super::replicated::ApplyState;
use crate::engine::panics::caught;
use crate::types::entry::Index;

impl ApplyState {
    pub(super) fn migrate(
        &self,
        machine: &mut dyn AnyMachine,
        versions: RangeInclusive<u32>,
        index: Index,
    ) -> Result<(), ApplyError> {
        let context = self.checkpoint.ledger.context(index);
        let to = *versions.end();
        match caught(|| machine.migrate(versions, &context)) {
            Ok(migrated) => migrated.map_err(ApplyError::database),
            Err(panic) => Err(ApplyError::machine(format!(
                "{panic}, in the migration to version {to} at entry {index}"
            ))),
        }
    }
}

impl AnyApplier {
    /// The application version to which the state has been migrated.
    #[cfg(feature = "driver")]
    #[inline]
    pub(crate) fn state_version(&self) -> u32 {
        self.state.checkpoint.ledger.application.unwrap_or(0)
    }

    /// Tries the migration to this program's version, and leaves the state as it is. Returns the state's
    /// version, or why the migration has failed.
    pub(crate) fn try_migration(&mut self) -> Result<Result<u32, String>, ApplyError> {
        let current = self.state.checkpoint.ledger.context(self.applied().index + 1);
        let from = current.application_version;
        let to = self.state.facts.application_version;
        if from >= to {
            return Ok(Ok(from));
        }
        let context = current.with_application_version(to);
        let tried = self.machine.try_migrate(from + 1..=to, &context)?;
        Ok(tried.map(|()| from))
    }

    /// Takes a backup's state through all that an upgrade does with it. It fails if any field is dropped.
    #[cfg(feature = "driver")]
    pub(crate) fn rehearse_upgrade(&mut self, index: Index, mut backup: &[u8]) -> Result<(), ApplyError> {
        self.read(&mut backup, true, None)?;
        if let Some(dropped) = self.state.drops.take().filter(|dropped| !dropped.is_empty()) {
            return Err(ApplyError::machine(dropped));
        }
        let to = self.state.facts.application_version;
        let from = self.state.checkpoint.ledger.application.replace(to).unwrap_or(0);
        if from < to {
            self.state.migrate(&mut self.machine, from + 1..=to, index + 1)?;
        }
        self.commit_durably()?;
        let snapshot = self.view()?.writer.into_bytes().map_err(ApplyError::database)?;
        self.read(&mut &snapshot[..], false, None)?;
        self.commit_durably()
    }
}
