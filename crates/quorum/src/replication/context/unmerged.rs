//! The members whose sets, maps and counters a node of a restored cluster has yet to merge.
//!
//! Backups can differ in age, so another replica may have compacted the generation in which this node would
//! [write](crate::types::crdt). A later merge would drop such an update, even if a quorum had acknowledged
//! it. The node therefore issues no [ticket](crate::replication::replica::Ticket) for a key until it has
//! merged the records of the key's other replicas.
//!
//! Forsaking a member does not end the wait, because that member may still return with its backup.

use bytes::{BufMut, BytesMut};
use quorate_core::NodeId;
use quorate_storage::Key;

use super::Ctx;
use crate::types::fields::put_list;
use crate::types::io::STATE_UNMERGED;

impl Ctx {
    /// Starts the wait for all other members, if there is a keyspace with a data type.
    pub(crate) fn mark_peers_unmerged(&mut self) {
        if self.config.keyspaces.values().any(|keyspace| keyspace.data_type().is_some()) {
            self.unmerged = self.peers();
            self.write_unmerged();
        }
    }

    /// Ends the wait for a member, whose records are durable here.
    pub(crate) fn mark_merged(&mut self, node: NodeId) {
        if self.unmerged.contains(&node) {
            self.unmerged.retain(|other| *other != node);
            self.write_unmerged();
        }
    }

    pub(crate) fn has_unmerged_replica(&self, key: &Key) -> bool {
        !self.unmerged.is_empty()
            && self.owners(key).current.iter().any(|owner| self.unmerged.contains(&owner.node))
    }

    fn write_unmerged(&mut self) {
        let mut value = BytesMut::new();
        put_list(&mut value, &self.unmerged, |node, out| out.put_u64_le(node.get()));
        self.outbox.write_state(STATE_UNMERGED, &value);
    }
}
