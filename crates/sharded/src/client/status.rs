//! What servers and clients report about a cluster.

use quorate_core::NodeId;
use quorate_partition::{Partition, PartitionId, Plan, Progress, Step};

use crate::Keys;
use crate::state::metadata::{Health, Metadata, State};

/// The nodes, the ranges and the current plan.
#[derive(Clone, PartialEq, Debug, Default)]
#[non_exhaustive]
pub struct Status {
    /// Each node that has ever joined, in order of ID. A `quorate::Cluster` leaves out a node that it has
    /// removed.
    pub nodes: Vec<NodeStatus>,
    /// The ranges in key order. There are none until [`replicas`](crate::Config::replicas) nodes have joined.
    pub ranges: Vec<RangeStatus>,
    /// The latest plan, finished or not.
    pub plan: Option<Plan>,
    /// How far it has got.
    pub progress: Progress,
    /// Its steps that are running or stuck.
    pub steps: Vec<Step>,
    /// Whether it has ended, and no step is stuck.
    pub is_idle: bool,
    /// How many more nodes can fail before some range could lose its majority. A silent node counts until it
    /// is [down](NodeState::Down).
    pub fault_tolerance: usize,
    /// Whether the server knows no leader of the metadata group. The other fields are then as it last saw
    /// them, so a node that is `Up` may be dead. [`Client::status`](crate::Client::status) fails instead, and
    /// [`Client::last_known_status`](crate::Client::last_known_status) sets it.
    pub is_stale: bool,
}

/// One node of the cluster.
#[derive(Clone, PartialEq, Debug)]
#[non_exhaustive]
pub struct NodeStatus {
    /// Its ID.
    pub id: NodeId,
    /// Where it listens.
    pub address: String,
    /// Its zone, or empty.
    pub zone: String,
    /// Its state.
    pub state: NodeState,
    /// How many replicas it holds.
    pub replicas: usize,
}

/// Whether a node answers, and whether it may hold replicas.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum NodeState {
    /// It gets its share of the replicas.
    Up,
    /// It has an older [application version](crate::Shard::APPLICATION_VERSION) than some range, so it gets
    /// no new replicas.
    Outdated,
    /// It has been silent for [`down_after`](crate::Config::down_after), and keeps its replicas.
    Down,
    /// It has been silent for [`dead_after`](crate::Config::dead_after), or is silent while it is drained.
    /// Its replicas are replaced. It may still return. In a `quorate::Cluster` with a spare, a node is dead
    /// after about 10 s.
    Dead,
    /// Its replicas are moving away.
    Draining,
    /// It was drained, and its ID cannot return.
    Removed,
}

/// One range of keys.
#[derive(Clone, PartialEq, Debug)]
#[non_exhaustive]
pub struct RangeStatus {
    /// Its ID, keys and nodes.
    pub partition: Partition,
    /// Whether a majority of its replicas answers and has its votes. Otherwise it neither serves nor can be
    /// repaired.
    pub has_majority: bool,
    /// Whether one of its steps has failed and is set aside. The step is retried.
    pub is_stuck: bool,
    /// Its leader, if that answered. Only [`Client::status`](crate::Client::status) asks.
    pub leader: Option<NodeId>,
    /// Its [size](crate::Shard::bytes), as its leader last measured it.
    pub bytes: Option<u64>,
    /// Whether its replicas differ and no majority has the same state, as its leader last reported. The range
    /// then refuses calls. Only [`Client::status`](crate::Client::status) asks.
    /// [`Client::keep_replica`](crate::Client::keep_replica) ends the dispute.
    pub is_disputed: bool,
}

/// What a server has observed.
#[derive(Clone, PartialEq, Debug)]
#[non_exhaustive]
pub enum Event {
    /// A node has joined, or has another state.
    NodeChanged(NodeId, NodeState),
    /// A range has lost its [majority](RangeStatus::has_majority).
    RangeUnavailable(Partition),
    /// It has a majority again.
    RangeAvailable(Partition),
    /// A range that this server leads is too hot or too large, but no split helps.
    #[non_exhaustive]
    Unsplittable {
        /// The range.
        range: PartitionId,
        /// The hot or large key, or the latest of keys that ascend.
        key: Vec<u8>,
    },
    /// A range that this server leads cannot split or merge, because the [`Shard`](crate::Shard) would lose a
    /// key or has panicked. The range goes on serving. The event repeats while a split is due.
    #[non_exhaustive]
    SplitRefused {
        /// The range.
        range: PartitionId,
        /// The method, and what it did.
        cause: String,
    },
    /// A replica on this server has stopped because the [`Shard`](crate::Shard) panicked. It starts again
    /// with the server.
    #[non_exhaustive]
    ReplicaFailed {
        /// The replica's range.
        range: PartitionId,
        /// The panic's message, and the log entry.
        cause: String,
    },
    /// A Raft node on this server has found or repaired damage, has diverged or is disputed, has dropped
    /// stored fields, or has failed a snapshot or the trial of a migration.
    #[non_exhaustive]
    Raft {
        /// The replica's range, or `None` for the metadata.
        range: Option<PartitionId>,
        /// Raft's own event.
        event: quorate_raft::status::Event,
    },
    /// A replica on this server has applied a split or a merge. A restarted server repeats those in its log.
    #[non_exhaustive]
    KeysChanged {
        /// The replica's range.
        range: PartitionId,
        /// The epoch of the split or merge.
        epoch: u64,
        /// The keys that it serves now, if any.
        keys: Option<Keys>,
    },
}

impl Status {
    /// Looks a node up.
    pub fn node(&self, id: impl Into<NodeId>) -> Option<&NodeStatus> {
        let id = id.into();
        self.nodes.iter().find(|node| node.id == id)
    }

    pub(crate) fn of(metadata: &Metadata) -> Self {
        let listed = metadata.nodes.iter().filter(|(node, _)| !metadata.is_forgotten(**node));
        let nodes = listed.map(|(&id, member)| NodeStatus {
            id: id.into(),
            address: member.address.clone(),
            zone: member.zone.clone(),
            state: match (member.state, member.health) {
                (State::Removed, _) => NodeState::Removed,
                (State::Draining, Health::Up) => NodeState::Draining,
                (State::Active, Health::Up) if metadata.is_outdated(id) => NodeState::Outdated,
                (State::Active, Health::Up) => NodeState::Up,
                (State::Active, Health::Down) => NodeState::Down,
                _ => NodeState::Dead,
            },
            replicas: metadata.replicas_on(id),
        });
        let mut status = Self { nodes: nodes.collect(), ..Self::default() };
        let Some(catalog) = &metadata.catalog else { return status };
        let stuck = Vec::from_iter(catalog.stuck());
        status.ranges.extend(catalog.map().iter().map(|partition| RangeStatus {
            partition: partition.clone(),
            has_majority: metadata.has_majority(partition),
            is_stuck: stuck.contains(&partition.id()),
            leader: None,
            bytes: None,
            is_disputed: false,
        }));
        status.fault_tolerance =
            catalog.map().iter().map(|it| metadata.spare_votes(it)).min().flatten().unwrap_or(0);
        let plan = Some(catalog.plan().clone());
        let steps = metadata.steps().cloned().collect();
        Self { plan, progress: catalog.progress(), steps, is_idle: catalog.is_idle(), ..status }
    }

    /// The events that lead from `earlier` to this status.
    pub(crate) fn changes_since(&self, earlier: &Self) -> Vec<Event> {
        let changed =
            self.nodes.iter().filter(|node| earlier.node(node.id).is_none_or(|old| old.state != node.state));
        let lost = earlier.ranges.iter().filter(|range| !range.has_majority);
        let lost = std::collections::BTreeSet::from_iter(lost.map(|range| range.partition.id()));
        let ranges = self.ranges.iter().filter_map(|range| {
            match (range.has_majority, lost.contains(&range.partition.id())) {
                (false, false) => Some(Event::RangeUnavailable(range.partition.clone())),
                (true, true) => Some(Event::RangeAvailable(range.partition.clone())),
                _ => None,
            }
        });
        changed.map(|node| Event::NodeChanged(node.id, node.state)).chain(ranges).collect()
    }

    #[cfg(feature = "metrics")]
    pub(crate) fn record(&self, node: u64) {
        use NodeState::{Dead, Down, Draining, Outdated, Up};
        for (state, name) in
            [(Up, "up"), (Outdated, "outdated"), (Down, "down"), (Dead, "dead"), (Draining, "draining")]
        {
            let count = self.nodes.iter().filter(|node| node.state == state).count();
            metrics::gauge!("quorate_sharded_nodes", "node" => node.to_string(), "state" => name)
                .set(count as f64);
        }
        let lost = self.ranges.iter().filter(|range| !range.has_majority).count();
        metrics::gauge!("quorate_sharded_ranges", "node" => node.to_string()).set(self.ranges.len() as f64);
        metrics::gauge!("quorate_sharded_unavailable_ranges", "node" => node.to_string()).set(lost as f64);
        metrics::gauge!("quorate_sharded_fault_tolerance", "node" => node.to_string())
            .set(self.fault_tolerance as f64);
    }
}
