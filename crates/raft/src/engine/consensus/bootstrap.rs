//! Forms a new cluster.
//!
//! The first election is the bootstrap. A candidate with an empty log needs the vote of every initial
//! member, and a node with any entry refuses it. The winner records their stores in the first entry.

use std::collections::BTreeMap;

use quorate_core::{NodeId, StoreId};

use super::{Hooks, State, membership};
use crate::types::entry::EntryId;
use crate::types::envelope::{Header, LogState};
use crate::types::error::Misconfiguration;
use crate::types::identity::{Identity, Instance};
use crate::types::membership::{Configuration, Goal};

/// Whether this node may take part in forming a cluster: it is empty, has initial members, and has seen no
/// cluster.
pub(crate) fn is_allowed(state: &State) -> bool {
    state.config.bootstrap.is_some() && state.log.last() == 0 && !state.identity().joining
}

/// With a seed: whether this node starts the first election. That needs all votes, so two candidates would
/// both lose. The group's ID chooses among the initial members, which spreads the leaders of several groups.
pub(super) fn is_first_candidate(state: &State) -> bool {
    if state.config.seed.is_none() || state.term() > 0 || !is_allowed(state) {
        return false;
    }
    let members = state.config.initial_members();
    let position = state.config.group.checked_rem(members.len() as u64);
    position.is_some_and(|position| members[position as usize] == state.node())
}

/// An empty node that has seen a durable log never bootstraps.
pub(crate) fn note_existing_cluster(state: &mut State, header: &Header) {
    if state.log.last() == 0 && header.log == LogState::Durable {
        state.set_identity(Identity { joining: true, ..state.identity() });
    }
}

/// The nodes that must all vote to form the cluster, or `None` if it must not form now.
pub(crate) fn electorate(state: &mut State) -> Option<Vec<NodeId>> {
    let ours = state.config.initial_members();
    if state.config.seed.is_some() {
        return ours.iter().all(|node| *node == state.node() || agrees(state, *node)).then_some(ours);
    }
    let hellos: Vec<_> = ours.iter().filter_map(|node| Some((*node, state.recent_hello(*node)?))).collect();
    // One of the initial members knows that the cluster exists.
    if hellos.iter().any(|(_, hello)| hello.joining) {
        return None;
    }
    let rival = hellos.iter().find(|(_, hello)| !hello.bootstrap.is_empty() && hello.bootstrap != ours);
    if let Some((peer, theirs)) = rival.map(|(peer, hello)| (*peer, hello.bootstrap.clone())) {
        state.report_problem(Misconfiguration::BootstrapMismatch { peer, ours, theirs });
        return None;
    }
    let is_missing = |node: &NodeId| *node != state.node() && state.recent_hello(*node).is_none();
    let missing: Vec<_> = ours.iter().copied().filter(is_missing).collect();
    let waited = state.now.since(state.started) >= state.config.bootstrap_wait;
    if missing.is_empty() {
        // A single initial member has no peer to ask, so it listens for a cluster that has grown.
        return (ours.len() > 1 || state.config.grows || waited).then_some(ours);
    }
    // A missing member may hold the only copy of an existing cluster's log.
    if waited {
        state.report_problem(Misconfiguration::InitialMembersMissing { missing });
    }
    None
}

/// With a seed, the lists change while processes start. An empty candidate then needs this node's list.
pub(crate) fn may_vote(state: &State, candidate: NodeId, last: EntryId) -> bool {
    state.config.seed.is_none() || last.index > 0 || (is_allowed(state) && agrees(state, candidate))
}

/// Whether a peer has recently said that it would form the cluster with the same nodes.
fn agrees(state: &State, node: NodeId) -> bool {
    state
        .recent_hello(node)
        .is_some_and(|hello| !hello.joining && hello.bootstrap == state.config.initial_members())
}

/// Appends the first entry, as the winner of the first election. Returns false if the config names no initial
/// members.
pub(super) fn form_cluster(state: &mut State, hooks: &impl Hooks, votes: &BTreeMap<NodeId, StoreId>) -> bool {
    let Some(mut first) = state.config.bootstrap.as_ref().map(Configuration::of_voters) else { return false };
    if let Some(seed) = &state.config.seed {
        // The cluster has `size` voters, including this node. The rest start as learners.
        let others = first.members.iter_mut().filter(|(node, _)| **node != state.node());
        for (node, surplus) in others.skip(seed.size - 1) {
            surplus.goal = Goal::Learner;
            first.voters.remove(*node);
        }
    }

    let instance = Instance::fresh(state.unique());
    let revision = hooks.first_revision(state, votes);
    append_first_configuration(state, Configuration { revision: Some(revision), ..first }, instance, votes);
    true
}

/// Names the cluster, and binds each voter to the store from which it has answered.
fn append_first_configuration(
    state: &mut State,
    mut first: Configuration,
    instance: Instance,
    stores: &BTreeMap<NodeId, StoreId>,
) {
    first.instance = Some(instance);
    for (node, member) in first.members.iter_mut() {
        if let Some(store) = first.voters.get_mut(*node) {
            *store = stores.get(node).copied();
        }
        state.contacts.address(*node).clone_into(&mut member.address);
    }
    state.set_identity(Identity { instance: Some(instance), ..state.identity() });
    membership::append_configuration(state, first);
}
