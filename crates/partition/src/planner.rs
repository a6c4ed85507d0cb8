//! Plans the moves that balance partitions over nodes.
//!
//! ```
//! use quorate_partition::planner::{Node, Planner};
//! use quorate_partition::{PartitionMap, Slots};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let mut map = PartitionMap::from_slots(&Slots::with_copies(12, 2, [1, 2, 3])?)?;
//! let planner = Planner::new(2).nodes([Node::new(1), Node::new(2), Node::new(3).drain(), Node::new(4)]);
//! let plan = planner.plan(&map)?;
//! assert_eq!(plan.operations().len(), 8); // the replicas of node 3
//! plan.apply(&mut map)?;
//! assert!(planner.plan(&map)?.is_empty());
//! # Ok(())
//! # }
//! ```

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::NodeId;
use quorate_ring::Location;

use crate::{Error, PartitionId, PartitionMap, Plan};

mod balance;
mod layout;
mod order;
mod places;
mod ranking;
mod refine;
mod repair;

use layout::Layout;

/// A node that can hold replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Node {
    id: NodeId,
    weight: u32,
    capacity: u64,
    location: Option<Location>,
}

impl Node {
    /// Creates a node with weight 1, no capacity limit and no location.
    pub fn new(id: impl Into<NodeId>) -> Self {
        Self { id: id.into(), weight: 1, capacity: u64::MAX, location: None }
    }

    /// Sets the node's relative share of the size and load.
    #[must_use]
    pub fn weight(self, weight: u32) -> Self {
        Self { weight, ..self }
    }

    /// Sets the weight to zero, which moves all replicas away. Use it for a dead node too.
    #[must_use]
    pub fn drain(self) -> Self {
        self.weight(0)
    }

    /// Limits the total size of the node's replicas, in bytes.
    #[must_use]
    pub fn capacity(self, bytes: u64) -> Self {
        Self { capacity: bytes, ..self }
    }

    /// Sets the node's zone and rack. If one node has a location, each node with a positive weight needs one.
    #[must_use]
    pub fn location(self, location: Location) -> Self {
        Self { location: Some(location), ..self }
    }

    /// Sets the node's zone, with an unnamed rack.
    #[must_use]
    pub fn zone(self, zone: impl Into<String>) -> Self {
        self.location(Location::new(zone, ""))
    }
}

impl From<NodeId> for Node {
    fn from(id: NodeId) -> Self {
        Self::new(id)
    }
}

impl From<u64> for Node {
    fn from(id: u64) -> Self {
        Self::new(id)
    }
}

impl From<quorate_ring::Node> for Node {
    fn from(node: quorate_ring::Node) -> Self {
        Self::new(node.id).weight(node.weight)
    }
}

/// What one replica of a partition costs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Usage {
    /// The size in bytes.
    pub bytes: u64,
    /// The load, in any unit that all partitions share, such as requests a second.
    pub load: u64,
}

impl Usage {
    /// Creates a usage.
    pub const fn new(bytes: u64, load: u64) -> Self {
        Self { bytes, load }
    }
}

/// The level of [`Location`] over which a partition's replicas are spread.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum FailureDomain {
    /// Zones.
    #[default]
    Zone,
    /// Racks, whichever zones they are in.
    Rack,
}

/// A constraint that cannot be met.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum PlanError {
    /// A setting is out of range, or a pinned partition does not exist.
    #[error(transparent)]
    Invalid(#[from] Error),
    /// A node was given twice.
    #[error("node {0} is listed twice")]
    DuplicateNode(NodeId),
    /// The map names a node that the planner was not given.
    #[error("node {node} holds {partition} but is not listed; to empty it, list it with `Node::drain`")]
    UnknownNode { partition: PartitionId, node: NodeId },
    /// Only some nodes have a location.
    #[error("node {0} has no location, but other nodes have one")]
    NoLocation(NodeId),
    /// There are fewer nodes than replicas.
    #[error("{replicas} replicas need as many nodes, but only {nodes} have a positive weight")]
    TooFewNodes { replicas: usize, nodes: usize },
    /// There are too few zones or racks.
    #[error("{replicas} replicas do not fit in the failure domains {domains:?} with at most {limit} in each")]
    TooFewDomains { replicas: usize, limit: usize, domains: Vec<String> },
    /// The data is larger than the cluster.
    #[error("the replicas need {needed} bytes, but the nodes' capacity is {capacity}")]
    Capacity { needed: u128, capacity: u128 },
    /// No node that may hold the replica has room. Packing is greedy, so a nearly full cluster can cause this.
    #[error("no node in a permitted failure domain has the capacity for {bytes} more bytes of {partition}")]
    NoRoom { partition: PartitionId, bytes: u64 },
    /// A pinned partition would have to change.
    #[error("{partition} is pinned, but {reason}")]
    Pinned { partition: PartitionId, reason: String },
}

/// The goal of a rebalance: the nodes, the replication factor and the constraints.
///
/// The planner first restores the replication factor, empties drained nodes, and enforces failure domains and
/// capacities. It then evens out the cost per unit of weight. A partition's cost is the sum of its shares of all bytes
/// and all load, plus a little for its existence. One number for both keeps the two goals from undoing each other.
///
/// If all partitions have the same [`Usage`] and no capacity is reached, the result is the best possible balance, in the
/// fewest moves. Otherwise it is a local optimum. In both cases, planning again for the result gives an empty plan.
#[doc(alias("rebalance", "allocator", "placement"))]
#[derive(Clone, Debug)]
pub struct Planner {
    replicas: usize,
    nodes: Vec<Node>,
    usage: BTreeMap<PartitionId, Usage>,
    pinned: BTreeSet<PartitionId>,
    domain: FailureDomain,
    per_domain_max: Option<usize>,
    tolerance: f64,
}

impl Planner {
    /// Creates a planner for the replication factor `replicas`, from 1 to 16.
    pub fn new(replicas: usize) -> Self {
        Self {
            replicas,
            nodes: Vec::new(),
            usage: BTreeMap::new(),
            pinned: BTreeSet::new(),
            domain: FailureDomain::Zone,
            per_domain_max: None,
            tolerance: 0.05,
        }
    }

    /// Adds nodes, in any order. Each node that the map names must be added.
    #[must_use]
    pub fn nodes(mut self, nodes: impl IntoIterator<Item = impl Into<Node>>) -> Self {
        self.nodes.extend(nodes.into_iter().map(Into::into));
        self
    }

    /// Sets the usage of partitions. Others count as empty and idle. IDs that are not in the map are ignored.
    #[must_use]
    pub fn usage(mut self, usage: impl IntoIterator<Item = (PartitionId, Usage)>) -> Self {
        self.usage.extend(usage);
        self
    }

    /// Keeps a partition's replicas where they are.
    #[must_use]
    pub fn pin(mut self, partition: PartitionId) -> Self {
        self.pinned.insert(partition);
        self
    }

    /// Chooses whether replicas are spread over zones, which is the default, or racks.
    #[must_use]
    pub fn failure_domain(self, domain: FailureDomain) -> Self {
        Self { domain, ..self }
    }

    /// Limits a partition's replicas in one failure domain. The default is the lowest limit that the nodes allow.
    #[must_use]
    pub fn replicas_per_domain_max(self, limit: usize) -> Self {
        Self { per_domain_max: Some(limit), ..self }
    }

    /// Sets the relative difference between two nodes that is not worth a move, from 0 to 1. The default is 0.05.
    ///
    /// It keeps noise in the measurements from causing moves. It is ignored if all partitions have the same usage.
    #[must_use]
    pub fn tolerance(self, tolerance: f64) -> Self {
        Self { tolerance, ..self }
    }

    /// Plans the operations that take `map` to the goal. The same inputs give the same plan.
    ///
    /// # Errors
    ///
    /// A [`PlanError`] that names the constraint.
    pub fn plan(&self, map: &PartitionMap) -> Result<Plan, PlanError> {
        Error::require((1..=16).contains(&self.replicas), "replicas", self.replicas, "must be 1 to 16")?;
        Error::require((0.0..=1.0).contains(&self.tolerance), "tolerance", self.tolerance, "must be 0 to 1")?;
        Error::positive("replicas_per_domain_max", self.per_domain_max.unwrap_or(1))?;
        self.pinned.iter().try_for_each(|id| map.require(*id).map(drop))?;
        let mut layout = Layout::new(self, map)?;
        repair::repair(&mut layout, self.replicas)?;
        if layout.uniform {
            balance::balance(&mut layout, 0.0);
            refine::refine(&mut layout);
        } else {
            // The floor exceeds rounding errors, so each move is a true gain and the search ends.
            balance::balance(&mut layout, self.tolerance.max(1e-9));
        }
        Ok(Plan::unchecked(map, order::operations(&layout)))
    }
}
