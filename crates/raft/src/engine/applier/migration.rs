//! Migrates the state to a newer application version, or tries to.

use std::ops::RangeInclusive;

use super::poison::caught;
use super::{Applier, ApplyError};
use crate::types::entry::Index;
use crate::types::state_machine::StateMachine;

impl<S: StateMachine> Applier<S> {
    pub(super) fn migrate(&mut self, versions: RangeInclusive<u32>, index: Index) -> Result<(), ApplyError> {
        let (context, to) = (self.checkpoint.ledger.context(index), *versions.end());
        let migrated = caught(|| {
            match (self.machine.as_disk(), &*self.interceptor) {
                (Some(disk), _) => return disk.migrate(versions, &context).map_err(ApplyError::database),
                (None, Some(interceptor)) => interceptor.migrate(&mut self.machine, versions, &context),
                (None, None) => self.machine.migrate(versions, &context),
            }
            Ok(())
        });
        migrated.map_err(|panic| {
            ApplyError::machine(format!("{panic}, in the migration to version {to} at entry {index}"))
        })?
    }
}

#[cfg(feature = "driver")]
impl<S: StateMachine> Applier<S> {
    /// Tries the migration to this program's version, and leaves the state as it is. Returns the state's version, or why the
    /// migration has failed.
    pub(crate) fn try_migration(&mut self) -> Result<Result<u32, String>, ApplyError> {
        let current = self.checkpoint.ledger.context(self.applied().index + 1);
        let (from, to) = (current.application_version, self.application_version);
        if from >= to {
            return Ok(Ok(from));
        }
        let (versions, context) = (from + 1..=to, current.with_application_version(to));
        let tried = match caught(|| self.machine.try_migrate(versions.clone(), &context)) {
            Ok(Some(tried)) => tried,
            Err(panic) => Err(panic),
            Ok(None) => {
                let before = self.machine.snapshot_writer().into_bytes().map_err(ApplyError::database)?;
                let tried = caught(|| self.machine.migrate(versions, &context));
                self.machine.restore_from(&mut &before[..]).map_err(ApplyError::machine)?;
                tried
            }
        };
        Ok(tried.map(|()| from))
    }

    /// Takes a backup's state through all that an upgrade does with it. It fails if any field is dropped.
    pub(crate) fn rehearse_upgrade(mut self, index: Index, mut backup: &[u8]) -> Result<S, ApplyError> {
        self.read(&mut backup, true, None)?;
        self.drops
            .take()
            .filter(|it| !it.is_empty())
            .map_or(Ok(()), |dropped| Err(ApplyError::machine(dropped)))?;
        let from = self.checkpoint.ledger.application.replace(self.application_version).unwrap_or(0);
        if from < self.application_version {
            self.migrate(from + 1..=self.application_version, index + 1)?;
        }
        self.commit(true)?;
        let snapshot = self.view()?.writer.into_bytes().map_err(ApplyError::database)?;
        self.read(&mut &snapshot[..], false, None)?;
        self.commit(true)?;
        Ok(self.machine)
    }
}
