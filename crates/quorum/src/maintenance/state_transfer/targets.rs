//! Finds the nodes to which a change moves any of this node's keys. Most members gain none, and one pass over
//! the storage shows that for all of them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_storage::{Key, KeyspaceId};

use crate::types::view::{Member, Owners};

/// What the pages and writes of the current view have shown.
#[derive(Clone, Debug, Default)]
pub(super) struct TransferTargets {
    nodes: BTreeSet<NodeId>,
    /// The first key of each keyspace that no page has covered; `None` after the last.
    unseen: BTreeMap<KeyspaceId, Option<Bytes>>,
}

impl TransferTargets {
    /// Notes a key that a page has, or that is written.
    pub(super) fn note(&mut self, owners: &Owners) {
        let next = owners.next.iter().flatten().map(|member| member.node);
        self.nodes.extend(next.filter(|node| gains(owners, *node)));
    }

    /// Notes a page whose keys were all noted.
    pub(super) fn covered(&mut self, from: &Key, next: Option<&Bytes>) {
        let unseen = self.unseen.entry(from.keyspace).or_insert(Some(Bytes::new()));
        if unseen.as_ref().is_some_and(|unseen| from.bytes <= unseen && next.is_none_or(|next| next > unseen))
        {
            *unseen = next.cloned();
        }
    }

    pub(super) fn may_gain(&self, node: NodeId, keyspace: KeyspaceId) -> bool {
        self.nodes.contains(&node) || self.unseen.get(&keyspace) != Some(&None)
    }
}

/// Whether a change needs a node to fetch a key. A replica that stays need not: the new ones get all writes,
/// so no more replicas lack a write than before. That is enough for the same quorums, unless they get
/// smaller, also in its zone.
pub(super) fn gains(owners: &Owners, node: NodeId) -> bool {
    let Some(next) = &owners.next else { return false };
    next.iter().find(|member| member.node == node).is_some_and(|member| {
        let in_zone = |set: &[Member]| set.iter().filter(|other| other.zone == member.zone).count();
        !owners.current.contains(member)
            || next.len() < owners.current.len()
            || in_zone(next) < in_zone(&owners.current)
    })
}
