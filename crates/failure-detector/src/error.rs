//! The crate's error type.

use quorate_core::{InvalidConfig, NodeId, Outcome};

/// A failure detector error. The failed call changed nothing.
#[derive(Clone, PartialEq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A configuration field is out of range.
    #[error(transparent)]
    Config(#[from] InvalidConfig),
    /// [`Config::peers_max`](crate::Config::peers_max) is reached. Raise it, or forget unused peers.
    #[error(
        "cannot watch node {node}: the limit of {max} peers is reached; raise `peers_max` or forget a peer"
    )]
    TooManyPeers {
        /// The node that was not added.
        node: NodeId,
        /// The limit.
        max: usize,
    },
    /// A node tried to watch itself.
    #[error("cannot watch node {0}: it is the local node; leave it out of the peer list")]
    Oneself(NodeId),
    /// The operation needs a watched peer. Call `watch` first.
    #[error("node {0} is not watched; call `watch` first")]
    NotWatched(NodeId),
    /// The transport already has a handler for the heartbeat protocol, or was shut down.
    #[error("failure detector not started: {0}; it needs an open transport with no other heartbeat handler")]
    Transport(String),
    /// The detector or its runtime was shut down, or a custom detector panicked. Drop the handle and start a
    /// new one.
    #[error("the failure detector has stopped after a shutdown or panic; drop it and start a new one")]
    Stopped,
    /// A piggybacked heartbeat has the wrong length or an unknown version.
    #[error(
        "heartbeat ignored: expected 14 bytes of format version 1; pass the output of `piggyback` unchanged"
    )]
    Malformed,
}

impl Error {
    /// Returns [`Outcome::NotDone`]: the failed call had no effect.
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

quorate_core::impl_has_outcome!(Error);
