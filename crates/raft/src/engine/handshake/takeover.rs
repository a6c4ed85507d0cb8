//! Fences a cluster whose backup was restored under an ID that is not one of its members.
//!
//! This code runs in the old cluster. The restored cluster, its *successor*, may be meant to replace it, or
//! may be a rehearsal of a restore. A node of the old cluster stops (is fenced) only if at least two of these
//! three signs hold:
//!
//! * The successor's config lists this node. The successor has then listened for the old cluster, and found
//!   it not working.
//! * This cluster was down, and has only just returned.
//! * A voter of this cluster is missing.
//!
//! The decision is made soon after the first contact, so that a later failure cannot stop a cluster that ran
//! on.

use std::time::Duration;

use quorate_core::{NodeId, Time};

use crate::engine::consensus::State;
use crate::types::entry::Term;
use crate::types::envelope::Hello;
use crate::types::error::Misconfiguration;

#[derive(Clone, Debug, Default)]
pub(super) struct Takeover {
    /// Whether the whole cluster may have been down: this node started with a log, and has not found a leader
    /// that was elected without its vote.
    may_have_returned: bool,
    has_had_leader: bool,
    /// This node's term when it started.
    first_term: Term,
    leaderless_since: Time,
    successor: Option<Successor>,
    /// A node that is not a member, but answers at a voter's address.
    stranger: Option<NodeId>,
}

/// What is known of a working cluster that was restored from this one.
#[derive(Clone, Copy, Debug)]
struct Successor {
    peer: NodeId,
    first_heard: Time,
    /// Whether this node is among the initial members in the successor's config.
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
            let helped_to_elect = state.term() > self.first_term && state.hard().vote == state.leader();
            self.may_have_returned &= helped_to_elect;
        }
    }

    /// The non-members to send a hello to, so that an old cluster and its successor find each other.
    ///
    /// Only two kinds of node look for the other side: the leader of a restored cluster, and a node that has
    /// just returned.
    pub(super) fn listed_strangers(&self, state: &State) -> Vec<NodeId> {
        let is_restored = !state.configuration().predecessors.is_empty() && state.is_leader();
        if !is_restored && !self.had_just_returned(state, state.now) {
            return Vec::new();
        }
        let listed = state.config.addresses.keys().copied().chain(state.config.initial_members());
        listed.chain(self.stranger).filter(|node| *node != state.node() && !state.is_member(*node)).collect()
    }

    /// Notes that `found` has answered at the address of `dialled`. Returns whether `found` could belong to a
    /// successor.
    pub(super) fn note_stranger(&mut self, state: &State, dialled: NodeId, found: NodeId) -> bool {
        let is_relevant = found != state.node()
            && !state.is_member(found)
            && state.configuration().voters.contains(dialled)
            && self.had_just_returned(state, state.now);
        if is_relevant {
            self.stranger = Some(found);
        }
        is_relevant
    }

    /// Handles the hello of a working cluster that was restored from this one.
    pub(super) fn successor_heard(&mut self, state: &mut State, peer: NodeId, hello: &Hello) {
        let first_heard = self.successor.map_or(state.now, |successor| successor.first_heard);
        let lists_this_node = hello.bootstrap.contains(&state.node());
        self.successor = Some(Successor { peer, first_heard, lists_this_node });

        // The leader decides for the cluster. Another node decides only if no leader has been elected in
        // time.
        if let Some(leadership) = state.leadership() {
            let is_silent =
                |node: &NodeId| leadership.peer(*node).is_some_and(|peer| !peer.is_reachable(state));
            // The voters get an election timeout to answer a new leader.
            let lacks_voter = state.now.since(leadership.elected()) > state.config.election_timeout_max
                && state.configuration().voters.keys().any(is_silent);
            self.fence_if_replaced(state, lacks_voter);
        } else if state.leader().is_none() && state.now.since(self.leaderless_since) >= startup_time(state) {
            // A failure to elect a leader counts as a missing voter.
            let lacks_voter = true;
            self.fence_if_replaced(state, lacks_voter);
        }
    }

    /// Decides on a new leader, before it accepts a write. A voter is missing if this node has had no contact
    /// with it.
    pub(super) fn election_won(&self, state: &mut State) {
        let is_missing = |node: &NodeId| *node != state.node() && state.contacts.get(*node).is_none();
        let lacks_voter = state.configuration().voters.keys().any(is_missing);
        self.fence_if_replaced(state, lacks_voter);
    }

    fn fence_if_replaced(&self, state: &mut State, lacks_voter: bool) {
        let Some(Successor { peer, first_heard, lists_this_node }) = self.successor else { return };
        let signs = [lists_this_node, self.had_just_returned(state, first_heard), lacks_voter];
        let has_two_signs = signs.into_iter().filter(|sign| *sign).count() >= 2;
        let is_soon_after_contact = state.now.since(first_heard) <= startup_time(state).saturating_mul(3);
        // A member with a restored copy was added by mistake.
        let is_added_by_mistake = state.is_member(peer);
        if has_two_signs && is_soon_after_contact && !is_added_by_mistake {
            state.fence(Misconfiguration::Fenced);
        }
    }

    /// Whether, at `time`, this cluster had only just returned from being down.
    fn had_just_returned(&self, state: &State, time: Time) -> bool {
        self.may_have_returned && time.since(state.started) <= startup_time(state).saturating_mul(2)
    }
}

/// The time within which running nodes connect and elect a leader.
fn startup_time(state: &State) -> Duration {
    state.config.bootstrap_wait.max(state.config.election_timeout_max.saturating_mul(4))
}
