use std::fmt::Debug;

use quorate_core::{ClusterId, HasOutcome, InvalidConfig, NodeId, Outcome, wire};

use crate::{PartitionId, Scheme};

/// An error from the application's implementation of a trait.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A rejected configuration, change or encoding. The call had no effect.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum Error {
    /// A setting or argument is out of range.
    #[error(transparent)]
    Config(#[from] InvalidConfig),
    /// The map has no such partition.
    #[error("partition {0} is not in the map")]
    UnknownPartition(PartitionId),
    /// The position would leave one half of a split empty, or is not a slot.
    #[error("cannot split {partition} at \"{}\": not a position strictly inside it", at.escape_ascii())]
    SplitPosition { partition: PartitionId, at: Vec<u8> },
    /// The partitions of a merge are not neighbours.
    #[error("cannot merge {left} and {right}: {right} does not start where {left} ends")]
    NotAdjacent { left: PartitionId, right: PartitionId },
    /// The partitions of a merge have different replicas.
    #[error("cannot merge {left} and {right}: their replicas differ; `Plan::merge` moves them first")]
    NotColocated { left: PartitionId, right: PartitionId },
    /// The node cannot gain a replica that it has.
    #[error("node {node} already has a replica of {partition}")]
    AlreadyReplica { partition: PartitionId, node: NodeId },
    /// The node cannot lose a replica that it lacks.
    #[error("node {node} has no replica of {partition}")]
    NotReplica { partition: PartitionId, node: NodeId },
    /// A delta starts after the map's version.
    #[error(
        "the delta needs map version {since}, but the map is at {version}; fetch `delta_since({version})`"
    )]
    DeltaGap { since: u64, version: u64 },
    /// A delta or plan belongs to another cluster.
    #[error("the map belongs to cluster {ours}, but the delta or plan to cluster {theirs}")]
    WrongCluster { ours: ClusterId, theirs: ClusterId },
    /// A delta belongs to a map with another scheme.
    #[error("the map's scheme is {ours:?}, but the delta's is {theirs:?}")]
    WrongScheme { ours: Scheme, theirs: Scheme },
    /// Partitions do not fit together, or a delta does not fit the map.
    #[error("inconsistent map at {partition}: {reason}")]
    Inconsistent { partition: PartitionId, reason: &'static str },
    /// The map has changed since the plan was made.
    #[error("the plan is for map version {planned}, but the map is at {version}; plan again")]
    StalePlan { planned: u64, version: u64 },
    /// Another plan is unfinished, or the plan changes a [stuck](crate::Catalog::stuck) partition.
    #[error("another plan is unfinished; resume or cancel it first")]
    Busy,
    /// A command is a duplicate, or lost a race with another.
    #[error("the command does not apply to the catalog at revision {revision}; load the catalog again")]
    StaleCommand { revision: u64 },
    /// The bytes are truncated, damaged or encode another type.
    #[error("cannot decode: {0}")]
    Decode(wire::Error),
    /// The bytes were written in another format version.
    #[error("cannot decode format version {0}; this release reads versions 1 and 2")]
    FormatVersion(u8),
}

impl From<wire::Error> for Error {
    fn from(error: wire::Error) -> Self {
        Self::Decode(error)
    }
}

impl HasOutcome for Error {
    fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

impl Error {
    pub(crate) fn into_invalid_config(self) -> InvalidConfig {
        let Self::Config(invalid) = self else { unreachable!("not a config error: {self}") };
        invalid
    }

    pub(crate) fn require(
        holds: bool,
        field: &'static str,
        value: impl Debug,
        allowed: &'static str,
    ) -> Result<(), Self> {
        Ok(InvalidConfig::require(holds, field, value, allowed)?)
    }

    pub(crate) fn positive<T: Debug + Default + PartialEq>(
        field: &'static str,
        value: T,
    ) -> Result<(), Self> {
        Self::require(value != T::default(), field, value, "above zero")
    }

    #[cfg(feature = "tokio")]
    pub(crate) fn backoff(min: std::time::Duration, max: std::time::Duration) -> Result<(), Self> {
        Self::positive("backoff_min", min)?;
        Self::require(max >= min, "backoff_max", max, "at least `backoff_min`")
    }
}
