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

use super::{Engine, Role};
use crate::entry::Term;
use crate::envelope::Hello;
use crate::error::Misconfiguration;
use crate::storage::HardState;

#[derive(Clone, Debug, Default)]
pub(super) struct Takeover {
    /// The node started with a log, and has not found a leader that was elected without it.
    may_have_returned: bool,
    has_had_leader: bool,
    first_term: Term,
    leaderless_since: Time,
    claim: Option<Claim>,
    /// A node that is no member, but answers at a voter's address.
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
    pub(super) fn new(has_log: bool, first_term: Term, now: Time) -> Self {
        Self { may_have_returned: has_log, first_term, leaderless_since: now, ..Self::default() }
    }

    pub(super) fn leader_changed(&mut self, leader: Option<NodeId>, hard: &HardState, now: Time) {
        if leader.is_none() {
            self.leaderless_since = now;
        } else if !std::mem::replace(&mut self.has_had_leader, true) {
            self.may_have_returned &= hard.term > self.first_term && hard.vote == leader;
        }
    }
}

impl Engine {
    /// The configured nodes that are no members, if one of them could be on the other side of a restore.
    pub(super) fn listed_strangers(&self) -> Vec<NodeId> {
        let current = self.configuration();
        let is_restored = !current.predecessors.is_empty() && self.leader == Some(self.config.node);
        if !is_restored && !self.has_returned_by(self.now) {
            return Vec::new();
        }
        let listed = self.config.addresses.keys().copied().chain(self.config.initial_members());
        listed
            .chain(self.takeover.stranger)
            .filter(|node| *node != self.config.node && !current.members.contains_key(node))
            .collect()
    }

    pub(super) fn stranger_found(&mut self, dialled: NodeId, found: NodeId) {
        let current = self.configuration();
        let is_new = found != self.config.node && !current.members.contains_key(&found);
        if is_new
            && current.voters.contains_key(&dialled)
            && self.has_returned_by(self.now)
            && self.sends_hellos()
        {
            let address = self.contacts.address(dialled).to_owned();
            self.takeover.stranger = Some(found);
            self.set_address(found, 0, &address);
            self.send_hello(found, false);
        }
    }

    /// Takes in the hello of a working cluster that was restored from this one.
    pub(super) fn successor_heard(&mut self, peer: NodeId, hello: &Hello) {
        let first_heard = self.takeover.claim.map_or(self.now, |claim| claim.first_heard);
        let lists_this_node = hello.bootstrap.contains(&self.config.node);
        self.takeover.claim = Some(Claim { peer, first_heard, lists_this_node });
        let mut voters = self.configuration().voters.keys();
        let lacks_voter = match &self.role {
            Role::Leader(leader) => {
                self.now.since(leader.elected) > self.config.election_timeout_max
                    && voters.any(|node| leader.peers.get(node).is_some_and(|peer| !self.is_reachable(peer)))
            }
            _ if self.leader.is_none()
                && self.now.since(self.takeover.leaderless_since) >= self.patience() =>
            {
                true
            }
            // The leader decides.
            _ => return,
        };
        self.fence_if_replaced(lacks_voter);
    }

    /// Called by the winner of an election, before it accepts a write.
    pub(super) fn check_takeover(&mut self) {
        let is_missing = |node: &NodeId| *node != self.config.node && self.contacts.get(*node).is_none();
        self.fence_if_replaced(self.configuration().voters.keys().any(is_missing));
    }

    fn fence_if_replaced(&mut self, lacks_voter: bool) {
        let Some(Claim { peer, first_heard, lists_this_node }) = self.takeover.claim else { return };
        let signs = [lists_this_node, self.has_returned_by(first_heard), lacks_voter];
        let is_open = self.now.since(first_heard) <= self.patience().saturating_mul(3);
        // A member with a restored copy was added by mistake.
        let is_stranger = !self.configuration().members.contains_key(&peer);
        if is_open && is_stranger && signs.into_iter().filter(|sign| *sign).count() >= 2 {
            self.fence(Misconfiguration::Fenced);
        }
    }

    fn has_returned_by(&self, time: Time) -> bool {
        self.takeover.may_have_returned && time.since(self.started) <= self.patience().saturating_mul(2)
    }

    /// The time within which running nodes connect and elect a leader.
    fn patience(&self) -> Duration {
        self.config.bootstrap_wait.max(self.config.election_timeout_max.saturating_mul(4))
    }
}
