//! The digests that a leader has collected at one index.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{NodeId, Time};

use crate::engine::consensus::State;
use crate::types::entry::{Index, Term};

/// A [tag](digest_tag) and a hash of the state, as messages carry them. Equal states may have different
/// hashes under different tags.
pub(crate) type Digest = (u32, u64);

/// The application version or, for a serde state, 24 bits of a hash of its types and 8 bits of that version.
pub(crate) fn digest_tag(version: u32, type_layout: Option<u64>) -> u32 {
    type_layout.map_or(version, |layout| (layout as u32) << 8 | version & 0xFF)
}

/// How long to wait for a node that may never answer. A call that is held meanwhile can still succeed.
pub(super) fn patience(state: &State) -> Duration {
    state.config.read_timeout.min(state.config.proposal_timeout) / 2
}

fn tag((tag, _): Digest) -> u32 {
    tag
}

pub(super) fn have_same_hash((_, one): Digest, (_, other): Digest) -> bool {
    one == other
}

/// Whether two digests differ although the states have the same types, as far as that is known.
pub(super) fn is_unexplained(has_type_layout: bool, one: Digest, other: Digest) -> bool {
    !have_same_hash(one, other) && (!has_type_layout || tag(one) >> 8 == tag(other) >> 8)
}

#[derive(Clone, Debug)]
pub(super) struct Round {
    pub(super) term: Term,
    pub(super) index: Index,
    pub(super) began: Time,
    /// How long the leader's own digest took.
    pub(super) took: Option<Duration>,
    pub(super) digests: BTreeMap<NodeId, Option<Digest>>,
    /// Whether the tags of the digests tell the state's types apart.
    pub(super) has_type_layout: bool,
}

/// What a round means for a node that holds its calls.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// No quorum contradicts the node, and another round would not change that.
    Serve,
    /// A quorum has this digest. The node compares its own, because the one in the round may be from its
    /// previous process.
    Compare(Digest),
    /// A voter that could decide may still be starting.
    Wait,
    /// Another round could decide.
    Repeat,
}

impl Round {
    pub(super) fn verdict(&self, state: &State, node: NodeId) -> Verdict {
        let has_digest = |node| self.digests.get(&node).is_some_and(Option::is_some);
        let Some(leadership) = state.leadership() else {
            return Verdict::Repeat;
        };
        if !has_digest(node) {
            return Verdict::Repeat;
        }
        let could_decide = |voter: &NodeId| {
            !has_digest(*voter)
                && leadership
                    .peer(*voter)
                    .is_some_and(|peer| peer.is_reachable(state) && !peer.receives_snapshot())
        };
        let is_in_doubt = !self.outliers(state.node()).is_empty() || self.is_unmatched(state, node);
        match self.agreed(state) {
            Some(agreed) => Verdict::Compare(agreed),
            None if self.digests().count() > 1 && !is_in_doubt => Verdict::Serve,
            None if state.configuration().voters.keys().any(could_decide) => Verdict::Repeat,
            None if state.now.since(leadership.elected()) < patience(state) => Verdict::Wait,
            None => Verdict::Serve,
        }
    }

    /// Whether all other digests differ from this node's and are of other versions, so that only a quorum
    /// could decide.
    pub(super) fn is_unmatched(&self, state: &State, node: NodeId) -> bool {
        let Some(Some(own)) = self.digests.get(&node) else { return false };
        self.digests().count() > 1
            && self.digests().all(|(from, other)| {
                from == node || (tag(other) != tag(*own) && is_unexplained(self.has_type_layout, other, *own))
            })
            && self.agreed(state).is_none()
    }

    /// An unmatched node sends no snapshot, so it must not wait for a long interval.
    pub(super) fn needs_repeat(&self, state: &State) -> bool {
        state.now.since(self.began) >= state.config.proposal_timeout
            && self.digests().any(|(node, _)| self.is_unmatched(state, node))
    }

    pub(super) fn awaits_voter(&self, state: &State) -> bool {
        let is_down = |node| {
            state.leadership().and_then(|it| it.peer(node)).is_some_and(|peer| !peer.is_reachable(state))
        };
        state.configuration().voters.keys().any(|voter| !self.digests.contains_key(voter) && !is_down(*voter))
    }

    /// The digest that a quorum of voters has.
    pub(super) fn agreed(&self, state: &State) -> Option<Digest> {
        let store = |node| {
            if node == state.node() { Some(state.store()) } else { state.leadership()?.peer(node)?.store }
        };
        let has_quorum = |digest: &Digest| {
            let agrees = |node| self.digest_of(node).is_some_and(|given| have_same_hash(given, *digest));
            state.configuration().has_quorum(|node| if agrees(node) { store(node) } else { None })
        };
        self.digests().map(|(_, digest)| digest).find(has_quorum)
    }

    /// The nodes whose hash differs from the reference, although a node with their tag has that hash.
    pub(super) fn differing_from(&self, reference: Digest) -> impl Iterator<Item = NodeId> {
        let is_comparable = move |digest| {
            self.digests().any(|(_, other)| tag(other) == tag(digest) && have_same_hash(other, reference))
        };
        self.digests()
            .filter(move |(_, digest)| !have_same_hash(*digest, reference) && is_comparable(*digest))
            .map(|(node, _)| node)
    }

    pub(super) fn digest_of(&self, node: NodeId) -> Option<Digest> {
        self.digests.get(&node).copied().flatten()
    }

    pub(super) fn digests(&self) -> impl Iterator<Item = (NodeId, Digest)> {
        self.digests.iter().filter_map(|(node, digest)| Some((*node, (*digest)?)))
    }

    /// The nodes that differ from the most common digest of their version. A tie goes to the leader.
    pub(super) fn outliers(&self, leader: NodeId) -> Vec<NodeId> {
        let digests = || self.digests();
        let support = |of: Digest| digests().filter(|(_, digest)| have_same_hash(*digest, of)).count();
        let reference = |version: u32| {
            let comparable = digests().filter(|(_, digest)| tag(*digest) == version);
            comparable
                .max_by_key(|(node, digest)| (support(*digest), *node == leader))
                .map(|(_, digest)| digest)
        };
        digests()
            .filter(|(_, digest)| reference(tag(*digest)) != Some(*digest))
            .map(|(node, _)| node)
            .collect()
    }
}
