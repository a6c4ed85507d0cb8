//! Two running processes with one node ID. Only the transport can see both, so it reports them.

use std::collections::BTreeMap;

use quorate_core::{NodeId, Time};

use crate::engine::consensus::State;
use crate::types::envelope::Control;
use crate::types::error::Misconfiguration;
use crate::types::membership::Members;

/// When each member was last reported as a duplicate.
#[derive(Clone, Debug, Default)]
pub(crate) struct Duplicates(BTreeMap<NodeId, Time>);

impl Duplicates {
    /// Records this node's own observation, and passes it on: the leader may not reach both processes.
    pub(crate) fn observed(&mut self, state: &mut State, node: NodeId) {
        self.reported(state, node);
        if node != state.node() && self.contains(state, node) && state.identity().instance.is_some() {
            for peer in state.peers() {
                state.send_control(peer, Control::Duplicate(node));
            }
        }
    }

    pub(crate) fn reported(&mut self, state: &mut State, node: NodeId) {
        let mut known = state.peers();
        known.push(state.node());
        self.0.retain(|node, _| known.contains(node));
        if known.contains(&node) {
            self.0.insert(node, state.now);
            state.report_problem(Misconfiguration::DuplicateNode { node });
        }
    }

    pub(crate) fn mark(&self, state: &State, mut members: Members) -> Members {
        for member in &mut members.nodes {
            member.duplicate = self.contains(state, member.id);
        }
        members
    }

    /// Whether a voter's new store may be a second process, beside one that still runs on the old store.
    pub(crate) fn suspects(&self, state: &State, node: NodeId) -> bool {
        let appeared = state.leadership().and_then(|leadership| leadership.peer(node)?.first_heard);
        let is_new = appeared.is_some_and(|at| is_recent(state, at));
        self.contains(state, node) || (is_new && state.bound_store(node).is_some())
    }

    fn contains(&self, state: &State, node: NodeId) -> bool {
        self.0.get(&node).is_some_and(|at| is_recent(state, *at))
    }
}

/// A duplicate is reported, and reported again, within two election timeouts.
fn is_recent(state: &State, at: Time) -> bool {
    state.now.since(at) < state.config.election_timeout_max.saturating_mul(2)
}
