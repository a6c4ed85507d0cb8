//! Changes of term, leader and role (Raft, figure 4), and sleep. Each concerns several parts, in the order given here.

use quorate_core::NodeId;

use super::membership::{self, bootstrap};
use super::replication::{Leadership, Replication};
use super::state::Role;
use super::{Engine, TERM_MAX};
use crate::types::entry::{EntryPayload, Index, Term};
use crate::types::envelope::{Control, Pulse};

impl Engine {
    pub(super) fn election_timeout(&mut self) {
        if self.election.time_out(&mut self.state) {
            let may_campaign = self.quarantine_allows_campaign();
            self.set_leader(None);
            if may_campaign && self.election.start(&mut self.state) {
                self.campaign(false);
            }
        }
    }

    /// Starts the election that the leader ordered when its log ended at `last`.
    pub(super) fn timeout_now(&mut self, last: Index) {
        if self.state.is_quarantined() {
            return;
        }
        if last == self.state.log.last() && self.state.has_vote_in(self.state.configuration()) {
            self.election.reset_timer(&mut self.state);
            self.campaign(true);
        }
    }

    pub(super) fn campaign(&mut self, transfer: bool) {
        if self.state.term() < TERM_MAX {
            self.enter_term(self.state.term() + 1);
            self.election.request_votes(&mut self.state, transfer);
        }
    }

    pub(super) fn lead(&mut self) {
        let state = &mut self.state;
        self.handshake.check_takeover(state);
        if state.is_stopped() {
            return;
        }
        let last = state.log.last();
        if last == 0 {
            bootstrap::form_cluster(state, self.election.votes());
        }
        state.set_role(Role::Leader(Leadership::new(state, last)));
        self.election.elected(state);
        self.replication.elected(state);
        self.set_leader(Some(self.state.node()));
        let state = &mut self.state;
        state.start_stamping();
        self.handshake.poll_profiles(state);
        state.append_payload(EntryPayload::Blank);
        self.replication.broadcast_heartbeat(state, Pulse::None);
    }

    pub(super) fn check_quorum(&mut self) {
        self.membership.review_peers(&mut self.state);
        if self.election.check_quorum(&self.state) {
            self.step_down();
            self.set_leader(None);
        }
    }

    /// Becomes a follower in a newer term, whose leader is not known yet.
    pub(super) fn adopt_term(&mut self, term: Term) {
        self.enter_term(term);
        self.step_down();
    }

    /// Follows the sender of a leader's message in this term. Returns false if the term has another leader.
    pub(super) fn follow(&mut self, leader: NodeId) -> bool {
        if self.state.is_leader() || self.state.leader().is_some_and(|known| known != leader) {
            self.state.refuse(leader, "a second leader in one term");
            return false;
        }
        self.state.set_role(Role::Follower);
        self.set_leader(Some(leader));
        self.election.leader_heard(&mut self.state);
        true
    }

    fn enter_term(&mut self, term: Term) {
        self.state.enter_term(term);
        self.election.term_changed();
        self.set_leader(None);
        self.snapshots.term_changed();
        self.proposals.term_changed(&mut self.state);
    }

    pub(super) fn step_down(&mut self) {
        if self.state.is_leader() {
            self.election.reset_timer(&mut self.state);
            self.replication = Replication::default();
            self.membership.stepped_down();
            self.proposals.stepped_down();
            self.reads.stepped_down();
        }
        self.state.set_role(Role::Follower);
    }

    pub(super) fn set_leader(&mut self, leader: Option<NodeId>) {
        if self.state.set_leader(leader) {
            self.handshake.leader_changed(&self.state);
            self.admin.poll_at(self.state.now);
            self.reads.leader_changed();
            self.readiness.leader_changed(leader);
        }
    }

    /// Notes activity. A sleeping node restarts its timers, as if the peers that are up had just been heard from.
    #[inline]
    pub(super) fn wake(&mut self, tell_leader: bool) {
        let Some(since) = self.sleep.wake(self.state.now) else { return };
        let state = &mut self.state;
        self.handshake.wake(state);
        if state.is_leader() {
            self.election.schedule_quorum_check(state);
            self.replication.wake(state, since, |node| self.sleep.is_up(node));
        } else if let Some(leader) = state.leader() {
            if self.sleep.is_up(leader) {
                self.election.leader_heard(state);
            } else {
                self.election.reset_timer(state);
            }
            if tell_leader {
                state.send_control(leader, Control::Wake);
            }
        }
    }

    /// Puts an idle leader to sleep. Returns the mark for the heartbeats that are due.
    pub(super) fn sleep_if_idle(&mut self) -> Pulse {
        let state = &self.state;
        let Some(leadership) = state.leadership().filter(|_| state.config.sleep_after.is_some()) else {
            return Pulse::None;
        };
        let is_done = self.has_no_work()
            && !self.membership.transfer.is_active()
            && !membership::has_work(state, leadership)
            && !self.reads.is_confirming()
            && !self.verification.is_busy(state);
        if is_done && self.sleep.try_as_leader(state, leadership) { Pulse::Last } else { Pulse::Periodic }
    }

    pub(super) fn has_no_work(&self) -> bool {
        let log = &self.state.log;
        let calls = [self.proposals.deadline(), self.reads.deadline(), self.admin.deadline()];
        calls == [None; 3]
            && self.repair_deadline().or(self.stop_checks.deadline()).is_none()
            && !self.verification.is_starting()
            && !self.snapshots.is_converting(&self.state)
            && log.commit() == log.last()
            && log.stable() == log.commit()
            && self.state.reserved_until <= self.state.now
    }
}
