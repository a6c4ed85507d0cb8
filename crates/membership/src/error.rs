use std::sync::Arc;
use std::time::Duration;

use quorate_core::{HasOutcome, InvalidConfig, NodeId, Outcome};
use quorate_transport::CallError;
use quorate_transport::error::{AddressError, RegisterError};

use crate::METADATA_MAX;
use crate::swim::DecodeError;

/// An error from [`Membership`](crate::Membership) or [`Config`](crate::Config).
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A setting is invalid.
    #[error(transparent)]
    Config(#[from] InvalidConfig),
    /// The metadata exceeds [`METADATA_MAX`]. The previous metadata stays in use.
    #[error("metadata not set: {len} bytes exceed the limit of {METADATA_MAX}")]
    #[non_exhaustive]
    MetadataTooLarge {
        /// Its size in bytes.
        len: usize,
    },
    /// The transport is shut down, or already runs a `Membership`.
    #[error("membership not started: {0}")]
    Register(RegisterError),
    /// No seed has answered yet. The node keeps trying.
    #[error("not joined after {timeout:?}, still trying{}", list(seeds))]
    #[non_exhaustive]
    NotJoined {
        /// How long the caller waited.
        timeout: Duration,
        /// Each seed's address and latest failure.
        seeds: Vec<(String, SeedError)>,
    },
    /// The node has stopped, but other members may not know. They will report it as failed.
    #[error("leave outcome unknown: no member acknowledged it, so this node may be reported as failed")]
    LeaveUnacknowledged,
    /// The node has stopped, or too many requests are queued. The call had no effect.
    #[error(transparent)]
    NotQueued(quorate_driver::Error),
    /// A [`join`](crate::Membership::join) failed.
    #[error("cannot join through {address}: {cause}")]
    #[non_exhaustive]
    Join {
        /// The address that was tried.
        address: String,
        /// Why it failed.
        cause: SeedError,
    },
    /// The node is this one, or is neither a member nor remembered as failed.
    #[error(
        "not removed: node {0} is not another member or a failed one; a node removes itself with `leave`"
    )]
    UnknownNode(NodeId),
    /// The metadata key has an owner on this node.
    #[error(
        "metadata key {0:?} not claimed: it has an owner on this node; use that `MetadataKey` or drop it"
    )]
    KeyTaken(String),
    /// No member answered within [`leave_timeout`](crate::Config::leave_timeout). The change still spreads by
    /// gossip while this node runs.
    #[error("outcome unknown: no member acknowledged the change; it spreads if this node reaches one later")]
    Unacknowledged,
}

impl Error {
    /// Whether the failed call took effect. A join that has timed out is unknown, because the node keeps
    /// trying.
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::Config(_) | Self::MetadataTooLarge { .. } | Self::Register(_) => Outcome::NotDone,
            Self::UnknownNode(_) | Self::KeyTaken(_) => Outcome::NotDone,
            Self::Join { cause: SeedError::Dial(_), .. } => Outcome::NotDone,
            Self::NotJoined { .. } | Self::LeaveUnacknowledged => Outcome::Unknown,
            Self::Join { .. } | Self::Unacknowledged => Outcome::Unknown,
            Self::NotQueued(error) => error.outcome(),
        }
    }
}

quorate_core::impl_has_outcome!(Error);

/// Why a node could not sync with a seed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SeedError {
    /// The seed has not answered.
    #[error("no answer")]
    NoAnswer,
    /// The address is malformed or unreachable, or the handshake failed, as it does with another cluster.
    #[error(transparent)]
    Dial(Arc<AddressError>),
    /// The seed was reached, but the request failed, as it does if the seed runs no `Membership`.
    #[error("membership request failed: {0}")]
    Call(CallError),
    /// The response was invalid.
    #[error(transparent)]
    Response(DecodeError),
}

/// The outcome of the latest attempt.
impl HasOutcome for SeedError {
    fn outcome(&self) -> Outcome {
        match self {
            Self::Dial(error) => error.outcome(),
            Self::Call(error) => error.outcome(),
            Self::NoAnswer | Self::Response(_) => Outcome::Unknown,
        }
    }
}

fn list(seeds: &[(String, SeedError)]) -> String {
    seeds.iter().map(|(address, error)| format!("; seed {address}: {error}")).collect()
}
