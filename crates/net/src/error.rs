//! The errors of starting an endpoint and of bulk streams.

use std::io;

use quorate_core::{InvalidConfig, NodeId, Outcome};
use quorate_transport::error::Reason;
use quorate_transport::{Status, StatusCode};
use thiserror::Error;

/// An error from starting an endpoint. Nothing is left running.
// `r#source` keeps thiserror from returning a cause that the text already gives.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StartError {
    /// A configuration field is out of range.
    #[error(transparent)]
    Config(#[from] InvalidConfig),
    /// The peer list contains the local node.
    #[error("node {0} cannot be its own peer; remove it from the peer list")]
    OwnPeer(NodeId),
    /// The listening address could not be bound.
    #[error("cannot listen on {address}: {source}; check that the address is local and its port is free")]
    Bind {
        /// The address.
        address: String,
        /// The underlying error.
        r#source: io::Error,
    },
    /// The listening address or a peer's address is not a loopback address, and the endpoint has no secret
    /// or certificates. See [`Tcp`](crate::Tcp#loopback-only).
    #[error(
        "endpoint not started: {address} is not a loopback address, and without a secret or certificates any host could \
         read and change the cluster's data; use TLS, as `bind_tls` does, or choose `allow_insecure_plaintext` if you trust \
         each host on the network"
    )]
    #[non_exhaustive]
    NotLoopback {
        /// The refused address.
        address: String,
    },
    /// The operating system's random number generator failed.
    #[error("cannot get system randomness for the boot ID and seed: {0}")]
    Random(io::Error),
    /// There is no current Tokio runtime.
    #[error("no Tokio runtime is running; start the endpoint inside one")]
    NoRuntime,
    /// The address of a peer is malformed.
    #[error("invalid address {address:?} for peer {node}: {source}")]
    #[non_exhaustive]
    PeerAddress {
        /// The peer.
        node: NodeId,
        /// The rejected address.
        address: String,
        /// What is wrong with it.
        r#source: io::Error,
    },
    /// The advertised address is malformed or a wildcard.
    #[error("invalid advertised address {address:?}: {source}")]
    #[non_exhaustive]
    AdvertisedAddress {
        /// The rejected address.
        address: String,
        /// What is wrong with it.
        r#source: io::Error,
    },
}

impl StartError {
    /// Always [`Outcome::NotDone`].
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

/// An error from a bulk stream.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[non_exhaustive]
pub enum BulkError {
    /// The stream was not offered to the peer.
    ///
    /// [`Reason::Full`] means that too many streams are open. [`Reason::Disconnected`] means that the peer is
    /// unreachable, or that the offer was still queued after
    /// [`bulk_idle_max`](crate::EndpointConfig::bulk_idle_max).
    #[error("bulk stream not opened: {0}")]
    NotSent(Reason),
    /// The metadata exceeds [`BulkOpen::HEAD_MAX`](crate::bulk::BulkOpen::HEAD_MAX). Nothing was sent.
    #[error("bulk stream not opened: head of {len} bytes exceeds the limit of {max}; send the rest as data")]
    TooLarge {
        /// The head's length in bytes.
        len: usize,
        /// The limit in bytes.
        max: usize,
    },
    /// The connection closed. Reopen the stream to resume it.
    ///
    /// This also happens when an [authenticated](crate::stream::Stream::proven) connection is renewed and the stream
    /// outlasts [`connection_age_grace`](crate::EndpointConfig::connection_age_grace).
    #[error("bulk stream interrupted, outcome unknown: {0}; reopen it to resume")]
    Lost(Reason),
    /// The receiver rejected the stream or failed while handling it.
    #[error("bulk stream receiver returned an error: {0}")]
    Refused(Status),
    /// The sender cancelled the stream. Only receivers see this.
    #[error("bulk stream is incomplete: the sender cancelled it; discard the data or wait for it to resume")]
    Abandoned,
    /// The stream made no progress for [`bulk_idle_max`](crate::EndpointConfig::bulk_idle_max).
    #[error("bulk stream made no progress within `bulk_idle_max`, outcome unknown; reopen it to resume")]
    Idle,
}

impl BulkError {
    /// Returns whether the stream may have taken effect at the receiver.
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::NotSent(_) | Self::TooLarge { .. } => Outcome::NotDone,
            Self::Refused(status) => status.outcome(),
            Self::Lost(_) | Self::Abandoned | Self::Idle => Outcome::Unknown,
        }
    }
}

/// Lets a [`BulkHandler`](crate::bulk::BulkHandler) propagate stream errors with `?`.
impl From<BulkError> for Status {
    fn from(error: BulkError) -> Self {
        match error {
            BulkError::Refused(status) => status,
            other => Self::new(StatusCode::Failed, other.to_string()),
        }
    }
}

quorate_core::impl_has_outcome!(StartError, BulkError);
