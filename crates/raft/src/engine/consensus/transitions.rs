//! Changes of term, leader and role (Raft, figure 4).
//!
//! [`Election`](super::election::Election) decides that a change is due. The change itself concerns all
//! parts, and is made here.

use quorate_core::NodeId;

use super::election::Campaign;
use super::leader_transfer::LeaderTransfer;
use super::replication::Replication;
use super::state::{Leadership, Role};
use super::{Consensus, Hooks, State, bootstrap, membership};
use crate::engine::RoleKind;
use crate::types::entry::{EntryPayload, Index, TERM_MAX, Term};
use crate::types::envelope::Pulse;

impl Consensus {
    /// Acts on the election timer, if it has expired. On a leader, it times the quorum checks.
    pub(crate) fn check_election_deadline(&mut self, state: &mut State, hooks: &mut impl Hooks) {
        if self.election.deadline(state).is_none_or(|deadline| deadline > state.now) {
            return;
        }
        if state.is_leader() {
            self.check_quorum(state, hooks);
        } else {
            self.election_timeout(state, hooks);
        }
    }

    /// Gives up on the leader or on the current election, and starts another election.
    fn election_timeout(&mut self, state: &mut State, hooks: &mut impl Hooks) {
        if !self.election.time_out(state) {
            return;
        }
        // The answer depends on whether a leader was known, so the question comes first.
        let may_campaign = hooks.may_campaign(state);
        self.set_leader(state, hooks, None);
        if may_campaign && self.election.start_pre_vote(state) {
            self.campaign(state, hooks, Campaign::Timeout);
        }
    }

    /// Starts the election that the leader ordered when its log ended at `last` (Ongaro's thesis, section
    /// 3.10).
    pub(crate) fn timeout_now(&mut self, state: &mut State, hooks: &mut impl Hooks, last: Index) {
        // If the log has grown, the order is from a transfer that the leader has given up.
        if last == state.log.last() && state.has_vote_in(state.configuration()) {
            self.election.reset_timer(state);
            self.campaign(state, hooks, Campaign::Transfer);
        }
    }

    /// Becomes a candidate in the next term.
    pub(super) fn campaign(&mut self, state: &mut State, hooks: &mut impl Hooks, campaign: Campaign) {
        if state.term() < TERM_MAX {
            self.enter_term(state, hooks, state.term() + 1);
            self.election.request_votes(state, campaign);
        }
    }

    /// Becomes the leader, after a quorum has voted for this node.
    pub(super) fn lead(&mut self, state: &mut State, hooks: &mut impl Hooks) {
        debug_assert_eq!(state.role(), RoleKind::Candidate, "only a candidate wins an election");
        debug_assert_eq!(state.hard().vote, Some(state.node()), "a candidate has voted for itself");
        if !hooks.may_lead(state) {
            return;
        }
        let last = state.log.last();
        if last == 0 {
            self.election.has_formed_cluster |= bootstrap::form_cluster(state, hooks, self.election.votes());
        }
        state.set_role(Role::Leader(Leadership::new(state, last)));
        self.election.elected(state);
        self.replication.elected(state);
        self.set_leader(state, hooks, Some(state.node()));
        hooks.elected(state);
        // Entries of earlier terms are committed only together with one of this term (Raft, sections 5.4.2
        // and 8).
        state.append_payload(EntryPayload::Blank);
        self.replication.broadcast_heartbeat(state, Pulse::None);
    }

    /// Steps down if the leader can no longer commit (CheckQuorum; Ongaro's thesis, section 6.2).
    fn check_quorum(&mut self, state: &mut State, hooks: &mut impl Hooks) {
        membership::review_peers(state, hooks);
        if self.election.must_step_down(state) {
            self.resign(state, hooks);
        }
    }

    /// Stops leading, and stays in the term. The node has voted in this term, so it cannot lead in it again.
    pub(crate) fn resign(&mut self, state: &mut State, hooks: &mut impl Hooks) {
        self.step_down(state, hooks);
        self.set_leader(state, hooks, None);
    }

    /// Becomes a follower in a newer term, whose leader is not known yet.
    pub(super) fn adopt_term(&mut self, state: &mut State, hooks: &mut impl Hooks, term: Term) {
        self.enter_term(state, hooks, term);
        self.step_down(state, hooks);
    }

    /// Follows the sender of a leader's message in this term. Returns false if the term has another leader.
    pub(super) fn follow(&mut self, state: &mut State, hooks: &mut impl Hooks, leader: NodeId) -> bool {
        // Election Safety rules this out, so the message comes from a faulty or misconfigured peer.
        if state.is_leader() || state.leader().is_some_and(|known| known != leader) {
            state.refuse(leader, "a second leader in one term");
            return false;
        }
        state.set_role(Role::Follower);
        self.set_leader(state, hooks, Some(leader));
        self.election.leader_heard(state);
        true
    }

    fn enter_term(&mut self, state: &mut State, hooks: &mut impl Hooks, term: Term) {
        state.enter_term(term);
        self.election.term_changed();
        self.set_leader(state, hooks, None);
        self.snapshots.term_changed();
        hooks.term_changed(state);
    }

    fn step_down(&mut self, state: &mut State, hooks: &mut impl Hooks) {
        if state.is_leader() {
            self.election.reset_timer(state);
            self.replication = Replication::default();
            self.transfer = LeaderTransfer::default();
            self.reads.stepped_down();
            hooks.stepped_down();
        }
        state.set_role(Role::Follower);
    }

    #[inline]
    fn set_leader(&mut self, state: &mut State, hooks: &mut impl Hooks, leader: Option<NodeId>) {
        let previous = state.leader();
        if state.set_leader(leader) {
            self.reads.leader_changed();
            hooks.leader_changed(state, previous);
        }
    }
}
