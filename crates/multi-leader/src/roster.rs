//! Cluster identity. Sites have no bootstrap step, so a cluster is the set of stores that have met.
//!
//! Two sites belong together if their rosters share a store. Without one, they are of different clusters if
//! each has met another store under the other's node ID. Otherwise at least one is new to the other, and they
//! merge their rosters.

use std::collections::BTreeMap;

use quorate_core::{NodeId, StoreId};
use quorate_storage::internal::restored::Rename;
use xxhash_rust::xxh3::xxh3_64;

use super::epochs::store_tag;
use super::message::{Header, VALUE_MAX};

/// The stores that this site has met, directly or through other sites.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Roster {
    /// Node IDs by [`store_tag`].
    members: BTreeMap<u64, u64>,
    digest: u64,
}

/// Decides which linked sites belong to this cluster.
#[derive(Clone, Debug)]
pub(crate) struct Peers(BTreeMap<NodeId, Peer>);

/// The result of checking a message's header.
pub(crate) enum Admission {
    Admitted {
        has_new_members: bool,
    },
    /// The header has no roster, and its witness is unknown. The peer sends its roster once it sees that the
    /// digests differ. An outdated peer also stays undecided, until it pulls after its upgrade.
    Undecided,
    OtherCluster,
}

#[derive(Clone, Debug, Default)]
struct Peer {
    /// Whether it passed the last check of its cluster and configuration.
    is_admitted: bool,
    /// Whether the operator allows it to be of another cluster.
    may_merge: bool,
    /// Whether its last pull was from a release that is too old. Its replies may not show that.
    is_outdated: bool,
    /// The digest of its roster.
    digest: Option<u64>,
}

impl Roster {
    /// Returns whether the store is new.
    pub(crate) fn add(&mut self, store: StoreId, node: NodeId) -> bool {
        self.insert(store_tag(store), node.get())
    }

    pub(crate) fn insert(&mut self, store: u64, node: u64) -> bool {
        let is_new = !self.members.contains_key(&store);
        if is_new {
            self.members.insert(store, node & VALUE_MAX);
            self.digest ^= xxh3_64(&store.to_le_bytes()) & VALUE_MAX;
        }
        is_new
    }

    pub(crate) const fn digest(&self) -> u64 {
        self.digest
    }

    pub(crate) fn members(&self) -> impl ExactSizeIterator<Item = (u64, u64)> + '_ {
        self.members.iter().map(|(store, node)| (*store, *node))
    }

    /// Adapts the roster of a backup that was made under another cluster ID. Each of `nodes` gets a
    /// placeholder store, which only sites restored with this one share. So it does not pass for a new site
    /// if it never met its peers.
    pub(crate) fn rename(&mut self, rename: Rename, nodes: impl Iterator<Item = NodeId>) {
        let placeholders = nodes.map(|node| (node.get(), node.get()));
        for (store, node) in std::mem::take(self).members.into_iter().chain(placeholders) {
            self.insert(rename.tag(store), node);
        }
    }

    fn is_other_cluster(&self, own: NodeId, peer: NodeId, theirs: &[(u64, u64)]) -> bool {
        !theirs.iter().any(|(store, _)| self.members.contains_key(store))
            && theirs.iter().any(|(_, node)| *node == own.get() & VALUE_MAX)
            && self.members.values().any(|node| *node == peer.get() & VALUE_MAX)
    }
}

impl Peers {
    pub(crate) fn new(nodes: impl Iterator<Item = NodeId>) -> Self {
        Self(nodes.map(|node| (node, Peer::default())).collect())
    }

    pub(crate) fn is_admitted(&self, node: NodeId) -> bool {
        self.0.get(&node).is_some_and(|peer| peer.is_admitted)
    }

    /// Whether `node` is known to have this roster.
    pub(crate) fn shares(&self, node: NodeId, roster: &Roster) -> bool {
        self.0.get(&node).is_some_and(|peer| peer.digest == Some(roster.digest))
    }

    /// Returns `None` if `node` is not linked.
    pub(crate) fn allow_merge(&mut self, node: NodeId) -> Option<()> {
        self.0.get_mut(&node).map(|peer| peer.may_merge = true)
    }

    pub(crate) fn set_outdated(&mut self, node: NodeId, is_outdated: bool) {
        self.0.entry(node).and_modify(|peer| peer.is_outdated = is_outdated);
    }

    pub(crate) fn expel(&mut self, node: NodeId) {
        self.0.entry(node).and_modify(|peer| peer.is_admitted = false);
    }

    /// Checks a sender, and merges its roster if it is admitted.
    pub(crate) fn admit(
        &mut self,
        roster: &mut Roster,
        own: NodeId,
        from: NodeId,
        header: &Header,
    ) -> Admission {
        let Some(peer) = self.0.get_mut(&from) else { return Admission::Undecided };
        peer.digest = Some(header.digest);
        peer.is_admitted = false;
        if peer.is_outdated || header.roster.is_empty() && !roster.members.contains_key(&header.witness) {
            return Admission::Undecided;
        }
        let theirs = &header.roster;
        if !std::mem::take(&mut peer.may_merge) && roster.is_other_cluster(own, from, theirs) {
            return Admission::OtherCluster;
        }
        peer.is_admitted = true;
        let added = theirs.iter().filter(|(store, node)| roster.insert(*store, *node)).count();
        Admission::Admitted { has_new_members: added > 0 }
    }
}
