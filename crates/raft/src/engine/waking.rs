//! Puts the whole engine to sleep, and wakes it.

use super::Engine;
use super::consensus::membership;
use super::sleep::Wake;
use crate::types::envelope::{Control, Pulse};

impl Engine {
    /// Notes activity. A sleeping node restarts its timers, as if the peers that are up had just been heard
    /// from.
    #[inline]
    pub(super) fn wake(&mut self, wake: Wake) {
        let Self { state, consensus, parts } = self;
        let Some(since) = parts.sleep.wake(state.now) else { return };
        parts.handshake.wake(state, &parts.versions, &parts.clocks);
        if state.is_leader() {
            consensus.election.schedule_quorum_check(state);
            consensus.replication.wake(state, since, |node| parts.sleep.is_up(node));
        } else if let Some(leader) = state.leader() {
            if parts.sleep.is_up(leader) {
                consensus.election.leader_heard(state);
            } else {
                consensus.election.reset_timer(state);
            }
            if wake == Wake::AndTellLeader {
                state.send_control(leader, Control::Wake);
            }
        }
    }

    /// Puts an idle leader to sleep. Returns the mark for the heartbeats that are due.
    pub(super) fn sleep_if_idle(&mut self) -> Pulse {
        let state = &self.state;
        let Some(leadership) = state.leadership() else { return Pulse::None };
        if state.config.sleep_after.is_none() {
            return Pulse::None;
        }
        let is_done = self.has_no_work()
            && !self.consensus.transfer.is_active()
            && !membership::has_work(state)
            && !self.consensus.reads.is_confirming()
            && !self.parts.verification.is_busy(state);
        if is_done && self.parts.sleep.try_as_leader(state, leadership) {
            Pulse::Last
        } else {
            Pulse::Periodic
        }
    }

    /// Whether nothing on this node waits for a timer, the disk or a commit.
    pub(super) fn has_no_work(&self) -> bool {
        let Self { state, consensus, parts } = self;
        let calls = [parts.proposals.deadline(), consensus.reads.deadline(), parts.admin.deadline()];
        calls == [None; 3]
            && self.repair_deadline().is_none()
            && parts.stop_checks.deadline().is_none()
            && !parts.stop_checks.is_reserved(state)
            && !parts.verification.is_starting()
            && !parts.conversion.is_in_progress(state)
            && state.log.commit() == state.log.last()
            && state.log.stable() == state.log.commit()
    }
}
