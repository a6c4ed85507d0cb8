//! Fences a cluster whose backup was restored under an ID that is not one of its members.
//!
//! Such a node may have replaced the cluster, or may be a rehearsal. The old cluster stops only on two of these signs:
//!
//! * The restored node lists this one in its config, so it listened for it and found no working cluster.
//! * This cluster was down, and has only just returned.
//! * A voter of this cluster is missing.
//!
//! The decision is made soon after the first contact, so that a later failure cannot stop a cluster that ran on.

use std::time::Duration;

use quorate_core::{NodeId, Time};

use crate::engine::consensus::State;
use crate::types::entry::Term;
use crate::types::envelope::Hello;
use crate::types::error::Misconfiguration;

#[derive(Clone, Debug, Default)]
pub(super) struct Takeover {
    /// The node started with a log, and has not found a leader that was elected without it.
    may_have_returned: bool,
    has_had_leader: bool,
    first_term: Term,
    leaderless_since: Time,
    claim: Option<Claim>,
    /// A node that is not a member, but answers at a voter's address.
    stranger: Option<NodeId>,
}

/// What is known of a working cluster that was restored from this one.
#[derive(Clone, Copy, Debug)]
struct Claim {
    peer: NodeId,
    first_heard: Time,
    lists_this_node: bool,
}

impl Takeover {
    pub(super) fn new(state: &State, has_log: bool) -> Self {
        Self {
            may_have_returned: has_log,
            first_term: state.term(),
            leaderless_since: state.now,
            ..Self::default()
        }
    }

    pub(super) fn leader_changed(&mut self, state: &State) {
        if state.leader().is_none() {
            self.leaderless_since = state.now;
        } else if !self.has_had_leader {
            self.has_had_leader = true;
            // A leader that was elected without this node shows that the cluster has run on.
            self.may_have_returned &= state.term() > self.first_term && state.hard().vote == state.leader();
        }
    }

    /// The configured nodes that are not members, if one of them could be on the other side of a restore.
    pub(super) fn listed_strangers(&self, state: &State) -> Vec<NodeId> {
        let is_restored = !state.configuration().predecessors.is_empty() && state.is_leader();
        if !is_restored && !self.has_returned_by(state, state.now) {
            return Vec::new();
        }
        let listed = state.config.addresses.keys().copied().chain(state.config.initial_members());
        listed.chain(self.stranger).filter(|node| *node != state.node() && !state.is_member(*node)).collect()
    }

    /// Returns whether the node that answered for `dialled` could be a successor.
    pub(super) fn note_stranger(&mut self, state: &State, dialled: NodeId, found: NodeId) -> bool {
        let is_relevant = found != state.node()
            && !state.is_member(found)
            && state.configuration().voters.contains(dialled)
            && self.has_returned_by(state, state.now);
        if is_relevant {
            self.stranger = Some(found);
        }
        is_relevant
    }

    /// Handles the hello of a working cluster that was restored from this one.
    pub(super) fn successor_heard(&mut self, state: &mut State, peer: NodeId, hello: &Hello) {
        let first_heard = self.claim.map_or(state.now, |claim| claim.first_heard);
        self.claim =
            Some(Claim { peer, first_heard, lists_this_node: hello.bootstrap.contains(&state.node()) });
        let lacks_voter = match state.leadership() {
            Some(leadership) => {
                let is_silent =
                    |node: &NodeId| leadership.peer(*node).is_some_and(|peer| !peer.is_reachable(state));
                state.now.since(leadership.elected()) > state.config.election_timeout_max
                    && state.configuration().voters.keys().any(is_silent)
            }
            None if state.leader().is_none()
                && state.now.since(self.leaderless_since) >= startup_time(state) =>
            {
                true
            }
            // The leader decides.
            None => return,
        };
        self.fence_if_replaced(state, lacks_voter);
    }

    pub(super) fn election_won(&self, state: &mut State) {
        let is_missing = |node: &NodeId| *node != state.node() && state.contacts.get(*node).is_none();
        let lacks_voter = state.configuration().voters.keys().any(is_missing);
        self.fence_if_replaced(state, lacks_voter);
    }

    fn fence_if_replaced(&self, state: &mut State, lacks_voter: bool) {
        let Some(Claim { peer, first_heard, lists_this_node }) = self.claim else { return };
        let signs = [lists_this_node, self.has_returned_by(state, first_heard), lacks_voter];
        let is_open = state.now.since(first_heard) <= startup_time(state).saturating_mul(3);
        // A member with a restored copy was added by mistake.
        if is_open && !state.is_member(peer) && signs.into_iter().filter(|sign| *sign).count() >= 2 {
            state.fence(Misconfiguration::Fenced);
        }
    }

    fn has_returned_by(&self, state: &State, time: Time) -> bool {
        self.may_have_returned && time.since(state.started) <= startup_time(state).saturating_mul(2)
    }
}

/// The time within which running nodes connect and elect a leader.
fn startup_time(state: &State) -> Duration {
    state.config.bootstrap_wait.max(state.config.election_timeout_max.saturating_mul(4))
}
