use std::time::Duration;

use quorate_core::{NodeId, StoreId};

use super::entry::{Epoch, Mark};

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
    /// Whether the node durably holds all that it ever acknowledged, and needs no rollback or state transfer.
    /// It may still lag behind the leader.
    ///
    /// After a restart, this is false until the node has checked with its reachable peers that the storage is
    /// not an older copy, and has the entries that they reported.
    #[doc(alias = "caught up")]
    pub is_full: bool,
    /// On a follower: its lag at the last contact with the leader.
    pub lag: Lag,
    /// On the leader: the lag of each follower that has contacted it. A forced failover to that follower
    /// would lose this much.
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
    /// On a follower: the time since it was last known to be caught up, or [`Duration::MAX`] before it hears
    /// from the leader. It grows between heartbeats even without writes.
    ///
    /// On the leader: the approximate age of the oldest entry that the follower has not acknowledged.
    pub time: Duration,
}
