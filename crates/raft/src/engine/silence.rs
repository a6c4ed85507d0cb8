//! What a node without a leader knows about the cause. Such a node greets all members once in each election
//! timeout.

use quorate_core::NodeId;

use super::Engine;
use crate::types::error::Misconfiguration;

/// The voters that have not answered, if the others are no majority.
pub(crate) struct Silence {
    pub(crate) voters: usize,
    pub(crate) silent: Vec<NodeId>,
}

impl Engine {
    /// The operator's mistake that keeps this node from having a leader.
    pub(crate) fn leader_obstacle(&self) -> Option<Misconfiguration> {
        match self.state.problem()? {
            // This node still reaches the newer of those two processes.
            Misconfiguration::DuplicateNode { node } if node != self.state.node() => None,
            problem => Some(problem),
        }
    }

    pub(crate) fn silent_majority(&self) -> Option<Silence> {
        let state = &self.state;
        let current = state.configuration();
        let is_silent = |node: &NodeId| *node != state.node() && state.recent_hello(*node).is_none();
        // A joint configuration needs both majorities.
        [&current.voters, &current.outgoing].into_iter().find_map(|voters| {
            let silent = Vec::from_iter(voters.keys().copied().filter(is_silent));
            (2 * silent.len() >= voters.len().max(1)).then_some(Silence { voters: voters.len(), silent })
        })
    }

    /// A member that has recently said that it has a leader.
    pub(crate) fn peer_with_leader(&self) -> Option<NodeId> {
        let has_leader = |node: &NodeId| self.state.recent_hello(*node).is_some_and(|hello| hello.has_leader);
        self.state.peers().into_iter().find(has_leader)
    }

    /// Empty if the address is not known.
    pub(crate) fn peer_address(&self, node: NodeId) -> &str {
        self.state.contacts.address(node)
    }
}
