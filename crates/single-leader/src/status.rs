use std::time::Duration;

use quorate_core::{NodeId, StoreId};

use super::entry::{Epoch, Mark};
use super::node::{Node, Role};

/// A snapshot of a node's state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    /// The node ID.
    pub node: NodeId,
    /// The store ID.
    pub store: StoreId,
    /// The latest known epoch.
    pub epoch: Epoch,
    /// That epoch's leader, if known.
    pub leader: Option<NodeId>,
    /// Whether this node is the leader.
    pub leads: bool,
    /// The last entry of its log.
    pub last: Mark,
    /// Whether the node durably holds all that it ever acknowledged, and needs no rollback or state transfer. It may
    /// still lag behind the leader.
    ///
    /// After a restart, this is false until the node has checked with its reachable peers that the storage is not an
    /// older copy, and has the entries that they reported.
    #[doc(alias = "caught up")]
    pub is_full: bool,
    /// On a follower: its lag at the last contact with the leader.
    pub lag: Lag,
    /// On the leader: the lag of each follower that has contacted it. A forced failover to that follower would lose
    /// this much.
    pub replicas: Vec<(NodeId, Lag)>,
    /// On the leader: the number of entries that no follower holds.
    pub exposed: u64,
}

/// A follower's replication lag.
#[doc(alias = "replication lag")]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Lag {
    /// The number of missing log entries.
    pub entries: u64,
    /// Their size in bytes.
    pub bytes: u64,
    /// On a follower: the time since it was last known to be caught up, or [`Duration::MAX`] before it hears from the
    /// leader. It grows between heartbeats even without writes.
    ///
    /// On the leader: the approximate age of the oldest entry that the follower has not acknowledged.
    pub time: Duration,
}

impl Node {
    /// Returns the node's current status.
    pub fn status(&self) -> Status {
        let (last, leads) = (self.last(), self.role == Role::Leader);
        let (leader_last, leader_offset) = self.pulling.leader_at;
        let own = Lag {
            entries: leader_last.saturating_sub(last.index),
            bytes: leader_offset.saturating_sub(self.log.offset_at(last.index)),
            time: self.staleness(),
        };
        let behind = |matched: u64| Lag {
            entries: last.index.saturating_sub(matched),
            bytes: self.log.offset_at(last.index) - self.log.offset_at(matched),
            time: self.writes.written_after(matched).map_or(Duration::ZERO, |at| self.now.since(at)),
        };
        let replicas = self.peers.iter().map(|(node, peer)| (*node, behind(peer.matched)));
        Status {
            node: self.config.node,
            store: self.store,
            epoch: self.epoch,
            leader: self.leader,
            leads,
            last,
            is_full: self.is_ready(),
            lag: if leads { Lag::default() } else { own },
            replicas: if leads { replicas.collect() } else { Vec::new() },
            exposed: if leads { self.exposed() } else { 0 },
        }
    }
}
