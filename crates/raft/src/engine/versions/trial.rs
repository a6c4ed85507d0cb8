//! A node tries its migration before it declares a newer application version, because the commit cannot be
//! undone.

use super::{Trial, Versions};
use crate::engine::consensus::State;
use crate::engine::repair::Repairs;
use crate::engine::{Event, Output};
use crate::types::entry::Index;
use crate::types::membership::Configuration;

impl Versions {
    #[inline]
    pub(crate) fn is_trial_pending(&self) -> bool {
        matches!(self.trial, Trial::Due(_) | Trial::Running)
    }

    pub(crate) fn has_failed_migration(&self, state: &State) -> bool {
        self.trial == Trial::Failed && self.is_upgrading(state)
    }

    /// Whether this program's version is newer than the cluster's.
    fn is_upgrading(&self, state: &State) -> bool {
        self.application_version > state.configuration().application_version()
    }

    /// Schedules another trial, because the state may have changed since the last one.
    pub(crate) fn repeat_trial(&mut self, state: &State) {
        if self.is_upgrading(state) && !self.is_trial_pending() {
            self.trial = Trial::Due(None);
        }
    }

    /// On a leader: whether it may commit this configuration. Otherwise it first repeats a trial that has
    /// become stale.
    pub(crate) fn may_commit(&mut self, state: &State, raised: &Configuration) -> bool {
        let is_stale = raised.application_version() > state.configuration().application_version()
            && state.now.since(self.tried_at) > state.config.election_timeout_max;
        if is_stale {
            self.repeat_trial(state);
        }
        !is_stale
    }

    /// Takes the steps that need a state machine that has caught up. `applied` is `None` until it has.
    pub(crate) fn continue_upgrade(&mut self, state: &mut State, repairs: &Repairs, applied: Option<Index>) {
        let is_upgrading = self.is_upgrading(state);
        self.trial = match (self.trial, applied) {
            _ if !is_upgrading => Trial::Passed,
            // A damaged state machine drops its work.
            (Trial::Running, _) if repairs.is_quarantined() => Trial::Due(None),
            (Trial::Due(None), Some(applied)) if applied < state.log.commit() => {
                Trial::Due(Some(state.log.commit()))
            }
            (Trial::Due(index), Some(applied)) if index.is_none_or(|index| index <= applied) => {
                state.outbox.push(Output::TryMigration);
                Trial::Running
            }
            (trial, _) => trial,
        };
    }

    /// `result` is the state's application version, or the reason why its migration has failed.
    pub(crate) fn trial_ended(&mut self, state: &mut State, result: Result<u32, String>) {
        self.tried_at = state.now;
        match result {
            Ok(version) => {
                self.trial = Trial::Passed;
                self.state_version = version;
            }
            Err(reason) => {
                self.trial = Trial::Failed;
                let version = self.application_version;
                state.event(Event::MigrationFailed { version, reason });
            }
        }
    }
}
