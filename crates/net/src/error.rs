use std::io;

use quorate_core::{NodeId, Outcome};
use thiserror::Error;

/// An error from starting an endpoint. Nothing is left running.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StartError {
    /// A configuration field is out of range. Its value is logged as an error.
    #[error("invalid endpoint config: {field} must be {range}")]
    Config {
        /// The field's name.
        field: &'static str,
        /// The allowed range.
        range: &'static str,
    },
    /// The peer list contains the local node.
    #[error("node {0} cannot be its own peer; remove it from the peer list")]
    OwnPeer(NodeId),
    /// The listening address could not be bound.
    #[error("cannot listen on {address}: {source}; check that the address is local and its port is free")]
    Bind {
        /// The address.
        address: String,
        /// The underlying error.
        source: io::Error,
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
        source: io::Error,
    },
    /// The advertised address is malformed or a wildcard.
    #[error("invalid advertised address {address:?}: {source}")]
    #[non_exhaustive]
    AdvertisedAddress {
        /// The rejected address.
        address: String,
        /// What is wrong with it.
        source: io::Error,
    },
}

impl StartError {
    /// Always [`Outcome::NotDone`].
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

quorate_core::impl_has_outcome!(StartError, crate::BulkError);
#[cfg(feature = "dns")]
quorate_core::impl_has_outcome!(crate::DnsError);
#[cfg(feature = "quic")]
quorate_core::impl_has_outcome!(crate::QuicError);
#[cfg(feature = "tls")]
quorate_core::impl_has_outcome!(crate::TlsError);
#[cfg(unix)]
quorate_core::impl_has_outcome!(crate::UnixError);
