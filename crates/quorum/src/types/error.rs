//! Why an operation fails, and why a replica rejects a request.

use std::time::Duration;

use quorate_core::{NodeId, Outcome};
use thiserror::Error;

use crate::types::keyspace::Manner;

/// Why a leaderless operation failed. [`outcome`](Self::outcome) tells whether it may have taken effect.
///
/// In the counts below, replicas on one host count once while the consistency level needs more hosts.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Error {
    /// Too few replicas are alive to meet the consistency level. For a sloppy write, fallback nodes count
    /// too. Nothing was sent.
    #[error("not enough replicas: {alive} of {needed} required are alive; nothing was sent, so retry later")]
    Unavailable {
        /// Replicas not suspected of failure.
        alive: usize,
        /// Replicas required by the consistency level.
        needed: usize,
    },
    /// Too few replicas acknowledged in time. The write is not rolled back: it may have taken effect, or
    /// repair may spread it later. Read before retrying.
    #[doc(alias = "write timeout")]
    #[error(
        "write outcome unknown: {acked} of {needed} required replicas acknowledged; it may still take effect, so \
         read before retrying"
    )]
    Indeterminate {
        /// Replicas known to hold the write.
        acked: usize,
        /// Replicas required by the consistency level.
        needed: usize,
    },
    /// Too few replicas answered a read, or the first phase of a write, in time. The operation had no effect.
    #[doc(alias = "read timeout")]
    #[error(
        "only {answered} of {needed} required replicas answered in time; the operation had no effect and can be \
         retried"
    )]
    Unanswered {
        /// Replicas that answered.
        answered: usize,
        /// Replicas required by the consistency level.
        needed: usize,
    },
    /// The request was rejected. Nothing was changed.
    #[error("request rejected with no effect: {0}")]
    Refused(Refusal),
    /// The request is invalid. Nothing was sent.
    #[error("request rejected: invalid {field}: {reason}")]
    Invalid {
        /// The invalid part of the request.
        field: &'static str,
        /// Why it is invalid.
        reason: &'static str,
    },
    /// Too many operations are in flight. This one was not started.
    #[error(
        "operation not started: {limit} are already in flight; retry later or raise `Config::operations_max`"
    )]
    Overloaded {
        /// The configured limit.
        limit: usize,
    },
    /// No replica returned in time a version as new as the session has seen. Nothing was changed.
    #[error(
        "no replica that answered has caught up with this session; the operation had no effect, so retry later"
    )]
    Behind,
    /// The deadline passed before the operation started. Nothing was sent.
    #[error("operation not started: its deadline had already passed; retry with a longer timeout")]
    TooLate,
    /// The session has seen a version that it can no longer guarantee. No replica holds it, because it was
    /// lost or was deleted and purged, or a strict session's token has overflowed. The session no longer
    /// requires the version, so a retry can return an older value. Nothing was changed.
    #[error(
        "the session has seen a version that no replica holds any more, or more unreplicated versions than it can \
         track; the operation had no effect, and a retry may see an older value"
    )]
    SessionExpired,
    /// A required peer is configured differently, belongs to another cluster, or runs a release that is too old.
    #[error(
        "request rejected: this node and node {peer} disagree on `{field}`; {}",
        remedy_for_mismatch(field)
    )]
    Mismatch {
        /// The peer.
        peer: NodeId,
        /// As in [`Event::Mismatch`](crate::status::Event::Mismatch).
        field: &'static str,
    },
    /// Too few replicas acknowledged a last-writer-wins write, because the coordinator's clock is more than
    /// [`Config::drift_max`](crate::Config::drift_max) ahead of theirs. As after
    /// [`Indeterminate`](Self::Indeterminate), the write may still take effect.
    #[doc(alias = "clock skew")]
    #[error(
        "write outcome unknown: {acked} of {needed} required replicas acknowledged, because the coordinator's clock is \
         {ahead:.1?} ahead of the others, which exceeds `Config::drift_max`; synchronize the clocks, and read before retrying"
    )]
    Drift {
        /// Replicas known to hold the write.
        acked: usize,
        /// Replicas required by the consistency level.
        needed: usize,
        /// The difference between the clocks, at their last comparison.
        ahead: Duration,
    },
    /// A last-writer-wins write cannot exceed the stored timestamp, because the
    /// coordinator's clock is more than [`Config::drift_max`](crate::Config::drift_max) behind most members'
    /// clocks. Some replicas may have stored the write.
    #[error(
        "write outcome unknown: {acked} of {needed} required replicas acknowledged, because the coordinator's clock is \
         {behind:.1?} behind the others, which exceeds `Config::drift_max`; synchronize the clocks, or write through another node"
    )]
    #[non_exhaustive]
    ClockBehind {
        /// Replicas known to hold the write.
        acked: usize,
        /// Replicas required by the consistency level.
        needed: usize,
        /// The difference between the clocks, at their last comparison.
        behind: Duration,
    },
    /// The coordinator has refused a last-writer-wins write, because its clock differs from most members'
    /// clocks by more than [`Config::drift_max`](crate::Config::drift_max). Nothing was stored. A remote
    /// client tries the other nodes, and reports this error as [`Refusal::Drift`].
    #[error(
        "write refused with no effect: the coordinator's clock is {drift:.1?} {} the others, which exceeds \
         `Config::drift_max`; synchronize the clocks, or write through another node",
        if *.is_ahead { "ahead of" } else { "behind" }
    )]
    #[non_exhaustive]
    WrongClock {
        /// The difference between the clocks, at their last comparison.
        drift: Duration,
        /// Whether the coordinator's clock is the later one.
        is_ahead: bool,
    },
}

impl From<Refusal> for Error {
    fn from(error: Refusal) -> Self {
        Self::Refused(error)
    }
}

impl Error {
    /// Whether the operation may have taken effect.
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::Indeterminate { .. } | Self::Drift { .. } | Self::ClockBehind { .. } => Outcome::Unknown,
            Self::Unavailable { .. }
            | Self::Unanswered { .. }
            | Self::Refused(_)
            | Self::Invalid { .. }
            | Self::Overloaded { .. }
            | Self::Behind
            | Self::SessionExpired
            | Self::Mismatch { .. }
            | Self::WrongClock { .. }
            | Self::TooLate => Outcome::NotDone,
        }
    }
}

quorate_core::impl_has_outcome!(Error);

/// The `field` of a mismatch with a peer whose release is too old.
pub(crate) const OUTDATED: &str = "release";

pub(crate) fn remedy_for_mismatch(field: &str) -> &'static str {
    match field {
        OUTDATED => {
            "that node runs a release before 0.1.5, so upgrade all nodes to 0.1.5 first, and then to this release"
        }
        _ => "check their configurations and storage",
    }
}

/// Why a replica rejected a request. The replica changed nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Error)]
#[non_exhaustive]
pub enum Refusal {
    /// The coordinator's view is older than the replica's. The replica sends it the newer one.
    #[error("the coordinator's membership view is out of date; retry")]
    StaleView,
    /// The replica's view is older than the coordinator's.
    #[error("the replica's membership view is out of date; retry")]
    OwnerBehind,
    /// The two nodes disagree on a node's store ID. The replica sends its roster.
    #[error("the coordinator and the replica disagree on a node's store ID; retry")]
    StaleRoster,
    /// The replica is new or lost its storage, and is waiting for state transfer. If all replicas of a new
    /// cluster report this, bootstrap it with `Builder::seed` or
    /// [`Start::Found`](crate::config::Start::Found).
    #[error(
        "the replica is waiting for state transfer; retry later, or bootstrap the cluster if it is new \
         (`Start::Found`, on empty storage only)"
    )]
    Filling,
    /// The node is not a replica of the key.
    #[error("the node is not a replica of the key; check that all nodes use the same `Config::strategy`")]
    NotOwner,
    /// The replica keeps the keyspace in this other consistency mode.
    #[error("the replica keeps this keyspace in {0} mode; use the same `Config::keyspaces` on all nodes")]
    Manner(Manner),
    /// The keyspace is not configured on the replica.
    #[error("the replica does not have this keyspace; use the same `Config::keyspaces` on all nodes")]
    Keyspace,
    /// The replica's queue is full.
    #[error("the replica is overloaded; retry later")]
    Overloaded,
    /// A timestamp is more than [`Config::drift_max`](crate::Config::drift_max) in the future, or the
    /// coordinator's clock is wrong by more than that, or too few peers have confirmed it. A read fails with
    /// it if the value has expired by half of the known clocks, and not by the other half.
    #[error(
        "a timestamp or clock is off by more than `Config::drift_max`, or too few peers have confirmed the clock; \
         synchronize the nodes' clocks, and check that the node reaches a peer"
    )]
    Drift,
    /// The record would have too many siblings or bytes.
    #[error(
        "the record would exceed `Config::record_bytes_max` or `Config::siblings_max`; write a smaller value, remove \
         entries from the set or map, or replace the siblings by writing with the context of a read"
    )]
    TooLarge,
    /// The request or its record cannot be decoded, or contradicts the stored record.
    #[error("the request cannot be decoded or contradicts the stored record")]
    Malformed,
    /// The replica's copy of the record is corrupt.
    #[error("the replica's copy of the record is corrupt; retry, and call `repair` if this persists")]
    Damaged,
    /// The causal context refers to writes that this replica never made.
    #[error("the context refers to writes that the replica never made; read the key to get a new context")]
    Context,
    /// The replica lacks one of the session's writes to this key.
    #[error("the replica has not caught up with this session; retry later")]
    Behind,
    /// The record changed during the operation.
    #[error("the record changed during the operation; retry")]
    Changed,
    /// The cluster was restored, and the replica has yet to merge the sets, maps and counters of another
    /// replica of the key. An update could be lost until then.
    #[error(
        "the replica was restored from a backup, and is waiting to merge the other replicas' sets, maps and counters; retry later, \
         and start or remove any member that is down"
    )]
    Restored,
}
