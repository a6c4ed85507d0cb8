//! Handles the operator's calls, and the messages of a resolution.

use std::time::Duration;

use quorate_core::NodeId;

use super::{RequestedBackup, Resolution};
use crate::engine::admin::answer;
use crate::engine::interface::CALLS_MAX;
use crate::engine::repair::record_quarantine;
use crate::engine::tasks::Task;
use crate::engine::verification::effects::broadcast;
use crate::engine::{Engine, Event};
use crate::types::envelope::{Control, Dispute};
use crate::types::error::AdminError;

impl Engine {
    /// Starts a resolution, or joins the running one.
    #[cold]
    pub(in crate::engine) fn keep_replica(&mut self, id: u64) {
        self.finish_resolution();
        let state = &mut self.state;
        let calls =
            self.parts.verification.resolution.as_ref().map_or(0, |resolution| resolution.calls.len());
        let refusal = if !self.parts.verification.compares_replicas(state) {
            Some(AdminError::NotCompared)
        } else if self.parts.repairs.is_quarantined() {
            Some(AdminError::Quarantined)
        } else if !state.is_leader() || self.consensus.transfer.is_active() {
            Some(AdminError::CannotLead(state.node()))
        } else if calls >= CALLS_MAX {
            Some(AdminError::Overloaded)
        } else {
            None
        };
        if let Some(error) = refusal {
            return answer(state, id, Err(error));
        }
        let resolution =
            self.parts.verification.resolution.get_or_insert_with(|| Box::new(Resolution::new(state)));
        resolution.calls.push(id);
        resolution.deadline = state.now + state.config.change_timeout.max(TIMEOUT_MIN);
        self.consensus.transfer.is_held = true;
    }

    /// Answers the calls if the resolution has ended. A leader's heartbeats drive it, so it needs no timer.
    #[inline]
    pub(in crate::engine) fn finish_resolution(&mut self) {
        let Some(resolution) = &self.parts.verification.resolution else { return };
        if let Some(result) = resolution.outcome(&self.state, &self.parts.repairs) {
            self.answer_resolution(&result);
        }
    }

    #[cold]
    fn answer_resolution(&mut self, result: &Result<(), AdminError>) {
        let Some(resolution) = self.parts.verification.resolution.take() else { return };
        self.consensus.transfer.is_held = false;
        if result.is_ok() {
            broadcast(&mut self.state, &Control::Dispute(Dispute::Resolved));
            self.dispute_resolved(self.state.node());
        }
        for id in resolution.calls {
            let members = self.members();
            answer(&mut self.state, id, result.clone().map(|()| members));
        }
    }

    fn dispute_resolved(&mut self, kept: NodeId) {
        self.parts.verification.end_dispute(&mut self.state);
        self.state.event(Event::ReplicaKept { node: kept });
    }

    /// On a leader: a quarantined peer waits for a snapshot.
    pub(in crate::engine) fn peer_awaits_rebuild(&mut self, node: NodeId) {
        if let Some(resolution) = &mut self.parts.verification.resolution {
            resolution.quarantined.entry(node).or_insert(self.state.now);
        }
    }

    /// Handles a message of the current term.
    #[cold]
    pub(in crate::engine) fn dispute_received(&mut self, from: NodeId, message: Dispute) {
        let from_leader = self.state.leader() == Some(from);
        match message {
            Dispute::BackedUp(number) => {
                if let Some(resolution) = self.resolution_numbered(number) {
                    resolution.backed_up.insert(from);
                }
            }
            Dispute::BackupFailed(number) => {
                if let Some(resolution) = self.resolution_numbered(number) {
                    resolution.backup_failed(from);
                }
            }
            _ if !from_leader => {}
            Dispute::Open => {
                self.parts.repairs.activate();
                self.parts.verification.dispute_reported(&mut self.state);
            }
            Dispute::Resolved => self.dispute_resolved(from),
            Dispute::BackUp(number) => self.backup_requested(number),
            // A rebuild forgets the digest, so a late copy of this message has no effect.
            Dispute::Rebuild(index) if self.parts.verification.gave_digest_at(index) => {
                self.quarantine(format!("an operator has kept the state of node {from}"));
                record_quarantine(&mut self.state, true);
            }
            Dispute::Rebuild(_) => {}
        }
    }

    fn resolution_numbered(&mut self, number: u64) -> Option<&mut Resolution> {
        self.parts.verification.resolution.as_deref_mut().filter(|resolution| resolution.number == number)
    }

    fn backup_requested(&mut self, number: u64) {
        match self.parts.verification.backup {
            _ if self.parts.repairs.is_quarantined() => {}
            // One backup is written at a time.
            Some(RequestedBackup { has_succeeded: None, .. }) => {}
            Some(backup) if backup.number == number => self.report_backup(),
            // A node that has applied no entry has no state to lose.
            _ if self.consensus.applying.dispatched() == 0 => {
                self.parts.verification.backup = Some(RequestedBackup { number, has_succeeded: Some(true) });
                self.report_backup();
            }
            _ => {
                self.parts.verification.backup = Some(RequestedBackup { number, has_succeeded: None });
                self.state.outbox.push(Task::BackUpState);
            }
        }
    }

    /// The driver has carried out [`Task::BackUpState`].
    pub(in crate::engine) fn backup_ended(&mut self, has_succeeded: bool) {
        if let Some(backup) = &mut self.parts.verification.backup {
            backup.has_succeeded = Some(has_succeeded);
        }
        self.report_backup();
    }

    fn report_backup(&mut self) {
        let Some(backup) = self.parts.verification.backup else { return };
        let Some(leader) = self.state.leader().filter(|leader| *leader != self.state.node()) else { return };
        let message = match backup.has_succeeded {
            Some(true) => Dispute::BackedUp(backup.number),
            Some(false) => Dispute::BackupFailed(backup.number),
            None => return,
        };
        self.state.send_control(leader, Control::Dispute(message));
    }
}

/// A membership change goes on after its timeout, which may therefore be short. A resolution would begin
/// again with new backups.
const TIMEOUT_MIN: Duration = Duration::from_secs(60);
