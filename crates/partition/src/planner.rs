//! Plans the moves that repair partitions and balance them over nodes.
//!
//! ```
//! use quorate_partition::planner::{Node, NodeState, Planner};
//! use quorate_partition::{PartitionMap, Slots};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let mut map = PartitionMap::from_slots(&Slots::with_copies(12, 3, [1, 2, 3])?)?;
//! let planner = Planner::new(3).nodes([1, 2, 4]).nodes([Node::new(3).state(NodeState::Dead)]);
//! let proposal = planner.propose(&map)?;
//! assert_eq!(proposal.plan.operations().len(), 12); // the replicas of node 3
//! assert!(proposal.problems.is_empty());
//! proposal.plan.apply(&mut map)?;
//! assert!(planner.propose(&map)?.plan.is_empty());
//! # Ok(())
//! # }
//! ```

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::NodeId;

use crate::{Error, PartitionId, PartitionMap, Plan};

mod balance;
mod layout;
mod leaders;
mod node;
mod order;
mod places;
mod ranking;
mod refine;
mod repair;

use layout::Layout;
pub use node::{Node, NodeState};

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

/// The level of [`Location`](crate::Location) over which a partition's replicas are spread.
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
    #[error("node {node} holds {partition} but is not listed; to empty it, list it as draining or dead")]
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
    /// No node that may hold the replica has room. Packing is greedy, so a nearly full cluster can cause
    /// this.
    #[error("no node in a permitted failure domain has the capacity for {bytes} more bytes of {partition}")]
    NoRoom { partition: PartitionId, bytes: u64 },
    /// A pinned partition would have to change.
    #[error("{partition} is pinned, but {reason}")]
    Pinned { partition: PartitionId, reason: String },
    /// Too few of a partition's replicas answer for it to change.
    #[error(
        "{partition} cannot be repaired: only {live} of its {replicas} replicas answer; restart one of its nodes"
    )]
    NoQuorum { partition: PartitionId, live: usize, replicas: usize },
}

/// The goal of a rebalance: the nodes, the replication factor and the constraints.
///
/// The planner first replaces dead replicas, restores the replication factor, empties draining nodes, and
/// enforces failure domains and capacities. It then evens out the cost per unit of weight. A partition's cost
/// is the sum of its shares of all bytes and all load, plus a little for its existence. One number for both
/// keeps the two goals from undoing each other.
///
/// If all partitions have the same [`Usage`] and no capacity is reached, the result is the best possible
/// balance, in the fewest moves. Otherwise it is a local optimum. In both cases, planning again for the
/// result gives an empty plan.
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
    negligible: Usage,
    skipped: BTreeSet<PartitionId>,
    needs_majority: bool,
    balance_leaders: bool,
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
            negligible: Usage::new(1 << 10, 100),
            skipped: BTreeSet::new(),
            needs_majority: true,
            balance_leaders: false,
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

    /// Limits a partition's replicas in one failure domain. By default the limit is the lowest that the nodes
    /// allow, and a partition with more replicas than there are domains uses each domain.
    #[must_use]
    pub fn replicas_per_domain_max(self, limit: usize) -> Self {
        Self { per_domain_max: Some(limit), ..self }
    }

    /// Sets the relative difference between two nodes that is not worth a move, from 0 to 1. The default is
    /// 0.05.
    ///
    /// It keeps noise in the measurements from causing moves. It is ignored if all partitions have the same
    /// usage.
    #[must_use]
    pub fn tolerance(self, tolerance: f64) -> Self {
        Self { tolerance, ..self }
    }

    /// Sets the differences between two nodes that are too small to matter. A measure counts less as the
    /// cluster's total approaches them, so that a nearly idle or empty cluster is not rebalanced. The default
    /// is 1 KiB and a load of 100, which suits requests a second.
    #[must_use]
    pub fn negligible(self, negligible: Usage) -> Self {
        Self { negligible, ..self }
    }

    /// Leaves these partitions as they are, even if they need a repair. Use it for
    /// [`Catalog::stuck`](crate::Catalog::stuck).
    #[must_use]
    pub fn skip(mut self, partitions: impl IntoIterator<Item = PartitionId>) -> Self {
        self.skipped.extend(partitions);
        self
    }

    /// Sets whether a partition can change only while a majority of its replicas answers, as with Raft.
    /// Otherwise one is enough. The default is `true`.
    #[must_use]
    pub fn needs_majority(self, needs_majority: bool) -> Self {
        Self { needs_majority, ..self }
    }

    /// Sets whether plans end by evening out the first replicas, which are the preferred leaders. It needs
    /// `Cluster::transfer_leadership`. The default is `false`.
    #[must_use]
    pub fn balance_leaders(self, balance_leaders: bool) -> Self {
        Self { balance_leaders, ..self }
    }

    /// Plans all that can be done towards the goal, and lists the constraints that stay unmet. The partitions
    /// with the fewest sound replicas come first. The same inputs give the same result.
    ///
    /// # Errors
    ///
    /// A [`PlanError`] for an invalid setting or list of nodes.
    pub fn propose(&self, map: &PartitionMap) -> Result<Proposal, PlanError> {
        Error::require((1..=16).contains(&self.replicas), "replicas", self.replicas, "1 to 16")?;
        Error::require((0.0..=1.0).contains(&self.tolerance), "tolerance", self.tolerance, "0 to 1")?;
        Error::positive("replicas_per_domain_max", self.per_domain_max.unwrap_or(1))?;
        self.pinned.iter().try_for_each(|id| map.require(*id).map(drop))?;
        let mut layout = Layout::new(self, map)?;
        repair::repair(&mut layout, self.replicas);
        if layout.uniform {
            balance::balance(&mut layout, 0.0);
            refine::refine(&mut layout);
        } else {
            // The floor exceeds rounding errors, so each move is a true gain and the search ends.
            balance::balance(&mut layout, self.tolerance.max(1e-9));
        }
        let shifts = order::shifts(&layout);
        let mut operations = order::operations(&layout, &shifts);
        if self.balance_leaders {
            operations.extend(leaders::transfers(&layout, &shifts));
        }
        Ok(Proposal { plan: Plan::unchecked(map, operations), problems: layout.problems })
    }

    /// Like [`propose`](Self::propose), but makes a plan only if it reaches the goal.
    ///
    /// For repairs, use `propose`, so that one unmet constraint does not hold up the other partitions.
    ///
    /// # Errors
    ///
    /// A [`PlanError`] that names the first unmet constraint.
    pub fn plan(&self, map: &PartitionMap) -> Result<Plan, PlanError> {
        let Proposal { plan, problems } = self.propose(map).map_err(|error| self.first_error(error))?;
        problems.into_iter().next().map_or(Ok(plan), Err)
    }

    /// Too few nodes are reported before the nodes that the list lacks.
    fn first_error(&self, error: PlanError) -> PlanError {
        let nodes = self.nodes.iter().filter(|node| node.weight > 0).count();
        match error {
            PlanError::UnknownNode { .. } if nodes < self.replicas => {
                PlanError::TooFewNodes { replicas: self.replicas, nodes }
            }
            error => error,
        }
    }
}

/// The result of [`Planner::propose`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Proposal {
    /// What can be done.
    pub plan: Plan,
    /// The constraints that are unmet after the plan.
    pub problems: Vec<PlanError>,
}
