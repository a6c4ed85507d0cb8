//! What the node does for a backup of the whole store.

use std::collections::BTreeSet;

use quorate_core::{NodeId, Time};
use quorate_storage::{Key, KeyspaceId};

use super::Node;
use super::catalog::Catalog;
use crate::replication::scan::agreed::Agreed;
use crate::types::operation::OperationId;

/// What a backup that begins now contains.
pub(crate) struct Contents {
    pub(crate) catalog: Catalog,
    /// A keyspace that may have acknowledged writes, and that this node cannot read because it lacks the
    /// keyspace.
    pub(crate) unreadable: Option<KeyspaceId>,
    /// The wall clock, if it is known.
    pub(crate) time: Option<Time>,
}

impl Node {
    /// The keyspaces of all members, except those in which no key can have a quorum. Such a keyspace is being
    /// added or retired, and takes no write at a quorum.
    pub(crate) fn backup_contents(&self) -> Contents {
        let mut catalog = Catalog::of(&self.cx.config);
        catalog.0.retain(|listed| self.may_have_quorum(listed.keyspace));
        let lists = self.cx.view.members.iter().filter_map(|member| self.peers.keyspaces(member.node));
        let of_peers = BTreeSet::from_iter(lists.flatten().copied());
        let unreadable = of_peers.into_iter().find(|keyspace| {
            !self.cx.config.keyspaces.contains_key(keyspace) && self.may_have_quorum(*keyspace)
        });
        Contents { catalog, unreadable, time: self.cx.clock.time(self.cx.now) }
    }

    fn may_have_quorum(&self, keyspace: KeyspaceId) -> bool {
        let members = &self.cx.view.members;
        let replicas = members.len().min(self.cx.view.replicas.into());
        members.iter().filter(|member| self.may_have(member.node, keyspace)).count() > replicas / 2
    }

    fn may_have(&self, node: NodeId, keyspace: KeyspaceId) -> bool {
        if node == self.cx.config.node {
            return self.cx.config.keyspaces.contains_key(&keyspace);
        }
        // A peer that does not answer may have restarted with another program since its last hello.
        let is_silent = self.cx.is_unreachable(node) || self.cx.suspected.contains(&node);
        is_silent || self.peers.keyspaces(node).is_none_or(|listed| listed.contains(&keyspace))
    }

    /// Starts a read of a key's whole record. Its result is an
    /// [`Output::Reply`](crate::types::io::Output::Reply).
    pub(crate) fn export(&mut self, now: Time, id: OperationId, key: Key, agreed: Option<Box<Agreed>>) {
        self.cx.now = self.cx.now.max(now);
        self.dirty = true;
        self.coordinator.export(&mut self.cx, &mut self.peers, id, key, agreed);
        self.settle();
    }
}
