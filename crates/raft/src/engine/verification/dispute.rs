//! A leader sends a snapshot only after a later comparison has left its state undisputed. A
//! copy of a wrong state would count as a second witness for it, and could outvote the correct replica.

use quorate_core::{NodeId, StoreId, Time};

use super::Verification;
use crate::engine::consensus::State;
use crate::engine::consensus::replication;
use crate::engine::consensus::state::{Leadership, Progress};
use crate::engine::repair::Repairs;

impl Verification {
    /// The node has been elected or has taken a snapshot, so it sends no snapshot until the next comparison.
    pub(crate) fn require_comparison(&mut self, now: Time) {
        self.uncompared_since = Some(now);
    }

    /// The leader has found that this node's state differs from its own.
    pub(crate) fn note_dissent(&mut self, leader: NodeId, store: StoreId) {
        self.dissent.insert(leader, store);
    }

    /// A leader's snapshot has replaced the state that others differed from.
    pub(crate) fn forget_dissent(&mut self) {
        self.dissent.clear();
    }

    pub(crate) fn may_send_snapshot(&self, state: &State) -> bool {
        let Some(leadership) = state.leadership() else { return false };
        // A comparison needs a committed entry.
        let is_compared = (self.uncompared_since.is_none() && !state.identity().disputed)
            || leadership.quorum_needs_snapshot(state);
        !self.compares_replicas(state)
            || (is_compared && !self.is_dispute_open(state) && !self.is_unmatched(state))
    }

    /// Whether this node has restarted with a state that no other replica confirms. Of two voters, neither
    /// can be outvoted.
    pub(crate) fn is_unmatched(&self, state: &State) -> bool {
        self.has_no_match && state.configuration().voters.len() > 2
    }

    /// On a leader: whether a member's state differs from its own, with no quorum known on either side.
    pub(super) fn is_dispute_open(&self, state: &State) -> bool {
        let Some(leadership) = state.leadership() else { return false };
        let still_differs = |(node, store): (&NodeId, &StoreId)| {
            leadership
                .peer(*node)
                .is_some_and(|peer| peer.store.is_none_or(|now| now == *store) && !peer.is_being_rebuilt())
        };
        self.dissent.iter().any(still_differs)
    }

    /// On a leader: whether a peer needs a snapshot that only another leader could send. That one may be
    /// unmatched too, hence the pause.
    pub(crate) fn needs_other_leader(&self, state: &State) -> bool {
        let Some(leadership) = state.leadership() else { return false };
        self.is_unmatched(state)
            && state.now.since(leadership.elected()) >= state.config.proposal_timeout
            && awaits_snapshot(state, leadership)
    }

    /// Whether a peer waits for the next comparison.
    pub(super) fn holds_back_snapshot(&self, state: &State, leadership: &Leadership) -> bool {
        self.uncompared_since.is_some() && awaits_snapshot(state, leadership)
    }

    /// A round that began at this time has heard from the replicas that could object.
    pub(super) fn state_compared(&mut self, state: &mut State, repairs: &Repairs, began: Time) {
        let has_quorum = state.leadership().is_some_and(|leadership| leadership.reaches_quorum(state));
        if !has_quorum || self.uncompared_since.is_none_or(|since| since > began) {
            return;
        }
        self.uncompared_since = None;
        if repairs.is_snapshot_usable() && self.may_send_snapshot(state) {
            replication::resume_snapshots(state);
        }
    }
}

fn awaits_snapshot(state: &State, leadership: &Leadership) -> bool {
    let waits =
        |peer: &Progress| (peer.receives_snapshot() || peer.is_being_rebuilt()) && peer.is_reachable(state);
    leadership.peers().values().any(waits)
}
