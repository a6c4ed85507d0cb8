use std::fmt;

use quorate_core::NodeId;

use crate::{Error, Operation, Partition, PartitionId, PartitionMap};

/// One idempotent change to the data, with the descriptors that result from it. A move has two steps.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the variants explain their fields")]
pub enum Step {
    /// Adds `node`. `partition` is the descriptor afterwards.
    AddReplica { partition: Partition, node: NodeId },
    /// Removes `node`. `partition` is the descriptor afterwards.
    RemoveReplica { partition: Partition, node: NodeId },
    /// Splits the partition with the ID of `left` into `left` and `right`.
    Split { left: Partition, right: Partition },
    /// Merges `right` into the partition with the ID of `merged`. `right` is its last descriptor.
    Merge { merged: Partition, right: Partition },
    /// Makes `node` the leader. `partition` is the descriptor afterwards, which lists it first.
    TransferLeadership { partition: Partition, node: NodeId },
}

impl Step {
    pub(crate) fn first(
        operation: &Operation,
        map: &PartitionMap,
        new_id: PartitionId,
    ) -> Result<Self, Error> {
        let partition = map.require(operation.partitions()[0])?;
        Ok(match *operation {
            Operation::Move { from, .. } | Operation::Replace { from, .. }
                if !partition.replicas.contains(&from) =>
            {
                return Err(Error::NotReplica { partition: partition.id, node: from });
            }
            Operation::Move { to, .. } | Operation::Replace { to, .. } | Operation::AddReplica { to, .. } => {
                Self::AddReplica { partition: partition.with(to)?, node: to }
            }
            Operation::RemoveReplica { from, .. } => Self::remove(partition, from)?,
            Operation::TransferLeadership { to, .. } => {
                Self::TransferLeadership { partition: partition.led_by(to)?, node: to }
            }
            Operation::Split { ref at, .. } => {
                let [left, right] = partition.split(at, new_id)?;
                Self::Split { left, right }
            }
            Operation::Merge { right, .. } => {
                let right = map.require(right)?;
                Self::Merge { merged: partition.merge(right)?, right: right.clone() }
            }
        })
    }

    /// The step of `operation` that follows this one.
    pub(crate) fn next(&self, operation: &Operation) -> Result<Option<Self>, Error> {
        match (self, operation.source()) {
            (Self::AddReplica { partition, .. }, Some(from)) => Self::remove(partition, from).map(Some),
            _ => Ok(None),
        }
    }

    /// The step that undoes an addition. Its higher epoch fences the addition, which may still be in flight.
    pub(crate) fn rollback(&self) -> Option<Self> {
        let Self::AddReplica { partition, node } = self else { return None };
        Self::remove(partition, *node).ok()
    }

    /// The descriptors that the map gets when the step is done.
    pub(crate) fn results(&self) -> impl Iterator<Item = &Partition> {
        let (first, second) = match self {
            Self::AddReplica { partition, .. }
            | Self::RemoveReplica { partition, .. }
            | Self::TransferLeadership { partition, .. } => (partition, None),
            Self::Split { left, right } => (left, Some(right)),
            Self::Merge { merged, .. } => (merged, None),
        };
        std::iter::once(first).chain(second)
    }

    fn remove(partition: &Partition, node: NodeId) -> Result<Self, Error> {
        Ok(Self::RemoveReplica { partition: partition.without(node)?, node })
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AddReplica { partition, node } => write!(f, "add node {node} to {}", partition.id),
            Self::RemoveReplica { partition, node } => write!(f, "remove node {node} from {}", partition.id),
            Self::Split { left, right } => write!(f, "split {} off {}", right.id, left.id),
            Self::Merge { merged, right } => write!(f, "merge {} into {}", right.id, merged.id),
            Self::TransferLeadership { partition, node } => {
                write!(f, "let node {node} lead {}", partition.id)
            }
        }
    }
}
