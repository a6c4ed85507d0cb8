use std::fmt;

use quorate_core::{ClusterId, NodeId};

use crate::codec::{self, Reader, Writer};
use crate::{Error, PartitionId, PartitionMap, Step};

/// One line of a [`Plan`]. `bytes` is the estimated size of the copy, for throttling and progress; it may be
/// zero.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the variants explain their fields")]
pub enum Operation {
    /// Adds a replica on `to`, then removes the one on `from`.
    Move { partition: PartitionId, from: NodeId, to: NodeId, bytes: u64 },
    /// Adds a replica on `to`.
    AddReplica { partition: PartitionId, to: NodeId, bytes: u64 },
    /// Removes the replica on `from`.
    RemoveReplica { partition: PartitionId, from: NodeId },
    /// Splits a partition at a [position](crate::Scheme).
    Split { partition: PartitionId, at: Vec<u8> },
    /// Merges two adjacent partitions that have the same replicas.
    Merge { left: PartitionId, right: PartitionId },
    /// A move off a dead node. The executor does not limit how many of these leave one node at once.
    Replace { partition: PartitionId, from: NodeId, to: NodeId, bytes: u64 },
    /// Makes `to` the first replica, which is the preferred leader.
    TransferLeadership { partition: PartitionId, to: NodeId },
}

impl Operation {
    /// The estimated number of bytes to copy.
    pub fn bytes(&self) -> u64 {
        match self {
            Self::Move { bytes, .. } | Self::Replace { bytes, .. } | Self::AddReplica { bytes, .. } => *bytes,
            _ => 0,
        }
    }

    /// The node that gains a replica.
    pub fn target(&self) -> Option<NodeId> {
        match self {
            Self::Move { to, .. } | Self::Replace { to, .. } | Self::AddReplica { to, .. } => Some(*to),
            _ => None,
        }
    }

    /// The node that loses a replica.
    pub fn source(&self) -> Option<NodeId> {
        match self {
            Self::Move { from, .. } | Self::Replace { from, .. } | Self::RemoveReplica { from, .. } => {
                Some(*from)
            }
            _ => None,
        }
    }

    pub(crate) fn transfer(
        partition: PartitionId,
        from: Option<NodeId>,
        to: Option<NodeId>,
        bytes: u64,
    ) -> Option<Self> {
        match (from, to) {
            (Some(from), Some(to)) => Some(Self::Move { partition, from, to, bytes }),
            (None, Some(to)) => Some(Self::AddReplica { partition, to, bytes }),
            (Some(from), None) => Some(Self::RemoveReplica { partition, from }),
            (None, None) => None,
        }
    }

    /// The partitions that the operation changes. Both are the same, except in a merge.
    pub fn partitions(&self) -> [PartitionId; 2] {
        match *self {
            Self::Move { partition, .. }
            | Self::Replace { partition, .. }
            | Self::TransferLeadership { partition, .. }
            | Self::AddReplica { partition, .. }
            | Self::RemoveReplica { partition, .. }
            | Self::Split { partition, .. } => [partition; 2],
            Self::Merge { left, right } => [left, right],
        }
    }

    /// Changes the map as a complete execution would.
    pub(crate) fn apply(&self, map: &mut PartitionMap) -> Result<(), Error> {
        let mut next = Some(Step::first(self, map, map.next_id())?);
        while let Some(step) = next {
            map.commit(step.results().cloned());
            next = step.next(self)?;
        }
        Ok(())
    }

    fn write(&self, writer: &mut Writer) {
        match self {
            Self::Move { partition, from, to, bytes } => {
                writer.u8(0).u64(partition.get()).u64(from.get()).u64(to.get()).u64(*bytes)
            }
            Self::AddReplica { partition, to, bytes } => {
                writer.u8(1).u64(partition.get()).u64(to.get()).u64(*bytes)
            }
            Self::RemoveReplica { partition, from } => writer.u8(2).u64(partition.get()).u64(from.get()),
            Self::Split { partition, at } => writer.u8(3).u64(partition.get()).bytes(at),
            Self::Merge { left, right } => writer.u8(4).u64(left.get()).u64(right.get()),
            Self::Replace { partition, from, to, bytes } => {
                writer.extended().u8(5).u64(partition.get()).u64(from.get()).u64(to.get()).u64(*bytes)
            }
            Self::TransferLeadership { partition, to } => {
                writer.extended().u8(6).u64(partition.get()).u64(to.get())
            }
        };
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Error> {
        let kind = reader.u8()?;
        let partition = PartitionId::read(reader)?;
        Ok(match kind {
            0 => Self::Move {
                partition,
                from: reader.u64()?.into(),
                to: reader.u64()?.into(),
                bytes: reader.u64()?,
            },
            1 => Self::AddReplica { partition, to: reader.u64()?.into(), bytes: reader.u64()? },
            2 => Self::RemoveReplica { partition, from: reader.u64()?.into() },
            3 => Self::Split { partition, at: codec::bytes(reader)?.to_vec() },
            4 => Self::Merge { left: partition, right: PartitionId::read(reader)? },
            5 => Self::Replace {
                partition,
                from: reader.u64()?.into(),
                to: reader.u64()?.into(),
                bytes: reader.u64()?,
            },
            6 => Self::TransferLeadership { partition, to: reader.u64()?.into() },
            _ => return Err(codec::invalid("operation")),
        })
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Move { partition, from, to, .. } => {
                write!(f, "move {partition} from node {from} to node {to}")
            }
            Self::AddReplica { partition, to, .. } => write!(f, "add a replica of {partition} on node {to}"),
            Self::RemoveReplica { partition, from } => {
                write!(f, "remove the replica of {partition} on node {from}")
            }
            Self::Split { partition, at } => write!(f, "split {partition} at \"{}\"", at.escape_ascii()),
            Self::Merge { left, right } => write!(f, "merge {right} into {left}"),
            Self::Replace { partition, from, to, .. } => {
                write!(f, "replace the replica of {partition} on dead node {from} with one on node {to}")
            }
            Self::TransferLeadership { partition, to } => write!(f, "let node {to} lead {partition}"),
        }?;
        match self.bytes() {
            0 => Ok(()),
            bytes @ ..1024 => write!(f, " ({bytes} B)"),
            bytes => {
                let power = bytes.ilog(1024);
                let unit = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"][power as usize - 1];
                write!(f, " ({:.1} {unit})", bytes as f64 / 1024_u64.pow(power) as f64)
            }
        }
    }
}

/// An ordered list of operations for one version of a map. `Display` prints it for review.
///
/// A [`Planner`](crate::planner::Planner) makes the plans that rebalance a cluster.
///
/// ```
/// use quorate_partition::{PartitionMap, Plan};
/// # fn main() -> Result<(), quorate_partition::Error> {
/// let mut map = PartitionMap::ranges([1, 2, 3])?;
/// let plan = Plan::split(&map, map.lookup(b"m").id(), b"m")?;
/// assert_eq!(plan.to_string(), "plan for map version 1:\n1. split p1 at \"m\"\n");
/// plan.apply(&mut map)?;
/// assert_eq!(map.len(), 2);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Plan {
    cluster: ClusterId,
    map_version: u64,
    operations: Vec<Operation>,
}

impl Plan {
    /// Creates a plan after trying the operations on a copy of the map.
    ///
    /// # Errors
    ///
    /// The error of the first operation that does not apply.
    pub fn new(map: &PartitionMap, operations: impl IntoIterator<Item = Operation>) -> Result<Self, Error> {
        let plan = Self::unchecked(map, operations.into_iter().collect());
        plan.applied_to(map).map(|_| plan)
    }

    /// Plans one split at the [position](crate::Scheme) `at`.
    ///
    /// # Errors
    ///
    /// [`Error::UnknownPartition`] or [`Error::SplitPosition`].
    pub fn split(map: &PartitionMap, partition: PartitionId, at: &[u8]) -> Result<Self, Error> {
        Self::new(map, [Operation::Split { partition, at: at.to_vec() }])
    }

    /// Plans a merge, after moving the replicas of `right` to the nodes of `left`. It does not check
    /// capacities.
    ///
    /// # Errors
    ///
    /// [`Error::UnknownPartition`] or [`Error::NotAdjacent`].
    pub fn merge(map: &PartitionMap, left: PartitionId, right: PartitionId) -> Result<Self, Error> {
        let stays = map.require(left)?;
        let moves = map.require(right)?;
        let mut sources = moves.absent_from(stays);
        let mut targets = stays.absent_from(moves);
        let colocate = std::iter::from_fn(|| Operation::transfer(right, sources.next(), targets.next(), 0));
        Self::new(map, colocate.chain([Operation::Merge { left, right }]))
    }

    /// The version of the map that the plan was made for.
    pub fn map_version(&self) -> u64 {
        self.map_version
    }

    /// The operations, in the order in which they start.
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }

    /// Whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        self.operations.is_empty()
    }

    /// Changes the map as a complete execution would, without moving data. Use it to preview the result.
    ///
    /// # Errors
    ///
    /// [`Error::StalePlan`], [`Error::WrongCluster`], or the error of an operation that does not apply.
    pub fn apply(&self, map: &mut PartitionMap) -> Result<(), Error> {
        self.applied_to(map).map(|after| *map = after)
    }

    pub(crate) fn unchecked(map: &PartitionMap, operations: Vec<Operation>) -> Self {
        Self { cluster: map.cluster(), map_version: map.version(), operations }
    }

    pub(crate) fn followed_by(&self, more: impl IntoIterator<Item = Operation>) -> Self {
        Self { operations: self.operations.iter().cloned().chain(more).collect(), ..*self }
    }

    /// Whether this is the first `len` operations of `other`.
    #[cfg(feature = "tokio")]
    pub(crate) fn is_prefix_of(&self, other: &Self, len: usize) -> bool {
        (self.cluster, self.map_version) == (other.cluster, other.map_version)
            && self.operations == other.operations[..len]
    }

    pub(crate) fn applied_to(&self, map: &PartitionMap) -> Result<PartitionMap, Error> {
        map.require_cluster(self.cluster)?;
        if self.map_version != map.version() {
            return Err(Error::StalePlan { planned: self.map_version, version: map.version() });
        }
        let mut after = map.clone();
        self.operations.iter().try_for_each(|operation| operation.apply(&mut after))?;
        Ok(after)
    }

    pub(crate) fn write(&self, writer: &mut Writer) {
        writer.u64(self.cluster.get()).u64(self.map_version).count(self.operations.len());
        self.operations.iter().for_each(|operation| operation.write(writer));
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, Error> {
        Ok(Self {
            cluster: reader.u64()?.into(),
            map_version: reader.u64()?,
            operations: reader.list(Operation::read)?,
        })
    }
}

codec::encoding!(Plan, b'L');

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "plan for map version {}:{}",
            self.map_version,
            if self.is_empty() { " nothing to do" } else { "" }
        )?;
        self.operations.iter().zip(1..).try_for_each(|(operation, line)| writeln!(f, "{line}. {operation}"))
    }
}
