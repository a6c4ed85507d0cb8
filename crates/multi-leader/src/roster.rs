//! Cluster identity. Sites have no bootstrap step, so a cluster is the set of stores that have met.
//!
//! Two sites belong together if their rosters share a store. Without one, they are strangers if each has met another
//! store under the other's node ID. Otherwise at least one is new to the other, and they merge their rosters.

use std::collections::BTreeMap;

use quorate_core::{NodeId, StoreId};
use quorate_storage::internal::restored::Rename;
use xxhash_rust::xxh3::xxh3_64;

use super::epochs::store_tag;
use super::header::{Header, VALUE_MAX};
use super::io::Event;
use super::node::Node;

/// The stores that this site has met, directly or through other sites.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Roster {
    /// Node IDs by [`store_tag`].
    members: BTreeMap<u64, u64>,
    digest: u64,
}

/// What is known of the site at the other end of a link.
#[derive(Clone, Debug, Default)]
pub(crate) struct Peer {
    /// Whether it passed the last check of its cluster and configuration.
    pub(crate) is_admitted: bool,
    /// Whether the operator allows it to be of another cluster.
    pub(crate) may_merge: bool,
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

    pub(crate) fn members(&self) -> impl ExactSizeIterator<Item = (u64, u64)> + '_ {
        self.members.iter().map(|(store, node)| (*store, *node))
    }

    /// Adapts the roster of a backup that was made under another cluster ID. Each of `nodes` gets a placeholder store,
    /// which only sites restored with this one share. So it does not pass for a new site if it never met its peers.
    pub(crate) fn rename(&mut self, rename: Rename, nodes: impl Iterator<Item = NodeId>) {
        let placeholders = nodes.map(|node| (node.get(), node.get()));
        for (store, node) in std::mem::take(self).members.into_iter().chain(placeholders) {
            self.insert(rename.tag(store), node);
        }
    }

    fn is_stranger(&self, own: NodeId, peer: NodeId, theirs: &[(u64, u64)]) -> bool {
        !theirs.iter().any(|(store, _)| self.members.contains_key(store))
            && theirs.iter().any(|(_, node)| *node == own.get() & VALUE_MAX)
            && self.members.values().any(|node| *node == peer.get() & VALUE_MAX)
    }
}

impl Node {
    /// Returns the fields that each message to `to` carries.
    pub(crate) fn header(&self, to: NodeId) -> Header {
        let roster = &self.identity.roster;
        let is_shared = self.upstreams.get(&to).is_some_and(|link| link.peer.digest == Some(roster.digest));
        Header {
            boot: self.boot.get(),
            wall: self.wall().unwrap_or(0),
            witness: roster.members().next().map_or(0, |(store, _)| store),
            digest: roster.digest,
            roster: if is_shared { Vec::new() } else { roster.members().collect() },
            ..Header::default()
        }
    }

    /// Whether a message is from this cluster. Version 0.1.0 sends no header and cannot be checked.
    pub(crate) fn admit(&mut self, from: NodeId, header: Option<&Header>) -> bool {
        let Some(peer) = self.upstreams.get_mut(&from).map(|link| &mut link.peer) else { return false };
        peer.digest = header.map(|header| header.digest);
        peer.is_admitted = true;
        let Some(header) = header else {
            peer.may_merge = false;
            return true;
        };
        let roster = &mut self.identity.roster;
        if header.roster.is_empty() && !roster.members.contains_key(&header.witness) {
            // The peer sends its roster once it sees that the digests differ.
            peer.is_admitted = false;
            return false;
        }
        let may_merge = std::mem::take(&mut peer.may_merge);
        if !may_merge && roster.is_stranger(self.config.node, from, &header.roster) {
            self.refuse(from, STRANGER);
            return false;
        }
        if header.roster.iter().filter(|(store, node)| roster.insert(*store, *node)).count() > 0 {
            self.write_identity();
        }
        true
    }

    pub(crate) fn refuse(&mut self, from: NodeId, reason: &'static str) {
        self.upstreams.entry(from).and_modify(|link| link.peer.is_admitted = false);
        self.event(Event::Refused { from, reason });
    }
}

const STRANGER: &str = "the sender's storage belongs to another cluster, so nothing is replicated; correct the address \
                        or the storage, or call `merge_with` to combine both data sets";
