//! A `Node` tries its migration before it declares a newer application version, because the commit cannot be undone.

use super::state::State;
use super::tasks::Task;
use super::{Engine, Event};
use crate::types::entry::Index;
use crate::types::identity::Identity;
use crate::types::membership::Configuration;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Trial {
    /// Also if none is needed.
    #[default]
    Passed,
    /// It starts once this index is applied. There is none while the log catches up.
    Due(Option<Index>),
    Running,
    Failed,
}

impl Trial {
    #[inline]
    pub(super) fn is_pending(self) -> bool {
        matches!(self, Self::Due(_) | Self::Running)
    }
}

/// Whether this program's version is newer than the cluster's.
pub(super) fn is_upgrading(state: &State) -> bool {
    state.attachment.application_version > Some(state.configuration().application_version())
}

/// The state may have changed since the last trial.
pub(super) fn repeat(state: &mut State) {
    if state.attachment.tries_migrations && is_upgrading(state) && !state.attachment.trial.is_pending() {
        state.attachment.trial = Trial::Due(None);
    }
}

/// On a leader: whether it may commit this configuration. Otherwise it first repeats a trial that has become stale.
pub(super) fn allows(state: &mut State, raised: &Configuration) -> bool {
    let is_stale = state.attachment.tries_migrations
        && raised.application_version() > state.configuration().application_version()
        && state.now.since(state.attachment.tried_at) > state.config.election_timeout_max;
    if is_stale {
        repeat(state);
    }
    !is_stale
}

impl Engine {
    /// Takes the steps that need a state machine that has caught up.
    #[cold]
    pub(super) fn flush_upgrade(&mut self) {
        let state = &mut self.state;
        let applied = self.applying.applied();
        let is_current = state.leader().is_some()
            && state.attachment.replaying.is_none()
            && applied > 0
            && self.applying.is_restored()
            && !self.readiness.is_catching_up(state, self.snapshots.download_progress());
        state.attachment.trial = match state.attachment.trial {
            _ if !is_upgrading(state) => Trial::Passed,
            // A damaged state machine drops its work.
            Trial::Running if state.is_quarantined() => Trial::Due(None),
            Trial::Due(None) if is_current && applied < state.log.commit() => {
                Trial::Due(Some(state.log.commit()))
            }
            Trial::Due(index) if is_current && Some(applied) >= index => {
                state.outbox.push(Task::TryMigration);
                Trial::Running
            }
            trial => trial,
        };
        let has_read_data = is_current && !is_upgrading(state);
        if let Some(program) = state.attachment.unrecorded_program.take_if(|_| has_read_data) {
            state.set_identity(Identity { program, ..state.identity() });
            state.outbox.push_after_sync(Task::NoteDataRead.into());
        }
    }

    pub(super) fn trial_ended(&mut self, result: Result<u32, String>) {
        let state = &mut self.state;
        state.attachment.tried_at = state.now;
        match result {
            Ok(version) => {
                (state.attachment.trial, state.attachment.state_version) = (Trial::Passed, version)
            }
            Err(reason) => {
                state.attachment.trial = Trial::Failed;
                let version = state.attachment.application_version.unwrap_or(0);
                state.event(Event::MigrationFailed { version, reason });
            }
        }
        self.wake(true);
        self.handshake.announce_version(&mut self.state, &self.admin);
    }
}
