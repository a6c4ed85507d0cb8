//! Two running processes with one node ID. Only the transport can see both, so it reports them.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{NodeId, Time};

use super::{Engine, Role};
use crate::envelope::Control;
use crate::error::Misconfiguration;
use crate::membership::Members;

/// When each member was last reported as a duplicate.
#[derive(Clone, Debug, Default)]
pub(super) struct Duplicates(BTreeMap<NodeId, Time>);

impl Engine {
    /// Takes in this node's own observation, and passes it on: the leader may not reach both processes.
    pub(super) fn duplicate_seen(&mut self, node: NodeId) {
        self.duplicate_reported(node);
        if node != self.config.node && self.is_duplicate(node) && self.identity.instance.is_some() {
            self.peers().into_iter().for_each(|peer| self.send_control(peer, Control::Duplicate(node)));
        }
    }

    pub(super) fn duplicate_reported(&mut self, node: NodeId) {
        let mut known = self.peers();
        known.push(self.config.node);
        self.duplicates.0.retain(|node, _| known.contains(node));
        if known.contains(&node) {
            self.duplicates.0.insert(node, self.now);
            self.report_problem(Misconfiguration::DuplicateNode { node });
        }
    }

    pub(super) fn mark_duplicates(&self, mut members: Members) -> Members {
        members.nodes.iter_mut().for_each(|member| member.duplicate = self.is_duplicate(member.id));
        members
    }

    /// Whether a voter's new store may be a second process, beside one that still runs on the old store.
    pub(super) fn may_be_duplicate(&self, node: NodeId) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let appeared = leader.peers.get(&node).and_then(|peer| peer.first_heard);
        let is_new = appeared.is_some_and(|at| self.now.since(at) < self.duplicate_report_time());
        self.is_duplicate(node) || (is_new && self.bound_store(node).is_some())
    }

    fn is_duplicate(&self, node: NodeId) -> bool {
        self.duplicates.0.get(&node).is_some_and(|at| self.now.since(*at) < self.duplicate_report_time())
    }

    /// The time within which a duplicate is reported, and reported again.
    fn duplicate_report_time(&self) -> Duration {
        self.config.election_timeout_max.saturating_mul(2)
    }
}
