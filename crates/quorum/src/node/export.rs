//! What the node does for a backup of the whole store.

use quorate_core::Time;
use quorate_storage::Key;

use super::Node;
use super::catalog::Catalog;
use crate::types::operation::OperationId;

/// What a backup that begins now contains.
pub(crate) struct Contents {
    pub(crate) catalog: Catalog,
    /// The wall clock, if it is known.
    pub(crate) time: Option<Time>,
}

impl Node {
    /// The configured keyspaces, except those that so many members lack that a key could have no quorum. Such
    /// a keyspace is being added or retired, and cannot be used.
    pub(crate) fn backup_contents(&self) -> Contents {
        let members = &self.cx.view.members;
        let replicas = members.len().min(self.cx.view.replicas.into());
        let mut catalog = Catalog::of(&self.cx.config);
        catalog.0.retain(|listed| {
            let lacking =
                members.iter().filter(|member| self.peers.lacks_keyspace(member.node, listed.keyspace));
            lacking.count() <= (replicas - 1) / 2
        });
        Contents { catalog, time: self.cx.clock.time(self.cx.now) }
    }

    /// Starts a read of a key's whole record. Its result is an
    /// [`Output::Reply`](crate::types::io::Output::Reply).
    pub(crate) fn export(&mut self, now: Time, id: OperationId, key: Key) {
        self.cx.now = self.cx.now.max(now);
        self.dirty = true;
        self.coordinator.export(&mut self.cx, &mut self.peers, id, key);
        self.settle();
    }
}
