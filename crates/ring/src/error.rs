//! The crate's error type.

use quorate_core::{InvalidConfig, NodeId, Outcome};
use thiserror::Error;

/// An error from building, updating, querying or decoding a placement. The failed call changed nothing.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[non_exhaustive]
pub enum Error {
    /// A node ID appears twice in the input, or is already a member.
    #[error("duplicate node {0}: nothing changed; list or add each node ID once")]
    DuplicateNode(NodeId),
    /// A node to remove is not a member, or a node to receive a slot is not a member with a positive weight.
    #[error(
        "change rejected: node {0} is not a member, or has weight 0 and cannot take a slot; check the node list"
    )]
    UnknownNode(NodeId),
    /// Zone-aware placement needs a zone for each member, and this one has none.
    #[error("placement not built: node {0} has no zone; assign a zone to each member")]
    NoZone(NodeId),
    /// The node count exceeds the placement type's limit.
    #[error("cannot place {nodes} nodes: the limit is {max}; use fewer nodes, or a larger capacity or table")]
    TooManyNodes {
        /// The requested number.
        nodes: usize,
        /// The limit.
        max: usize,
    },
    /// The weights need more virtual nodes than [`POINTS_MAX`](crate::POINTS_MAX) or the decoding limit
    /// allows. Lower the weights or [`RingConfig::points_per_weight`](crate::RingConfig::points_per_weight),
    /// or use [`Ring::decode_within`](crate::Ring::decode_within).
    #[error(
        "ring not built: {points} virtual nodes exceed the limit of {max}; \
         lower the weights or `points_per_weight` (for encoded rings, see `Ring::decode_within`)"
    )]
    TooManyPoints {
        /// The requested number.
        points: u64,
        /// The limit.
        max: u64,
    },
    /// A setting or argument is invalid.
    #[error(transparent)]
    Config(#[from] InvalidConfig),
    /// The bytes are corrupt, encode another type, or use an unknown format version.
    #[error("cannot read the encoding at byte {offset}: {reason}; check its source, type and release")]
    Encoding {
        /// The byte offset at which decoding failed.
        offset: usize,
        /// The defect found.
        reason: &'static str,
    },
    /// The plan was made for a different table state, even if the epochs match. Plan again.
    #[error(
        "plan not applied: it is for another table state (plan epoch {planned}, table epoch {epoch}); plan again"
    )]
    StalePlan {
        /// The epoch that the plan was made for.
        planned: u64,
        /// The table's current epoch.
        epoch: u64,
    },
    /// The slot's replicas differ from the move's `before` list. The move was already applied or belongs to
    /// another table.
    #[error(
        "slot {slot} not moved: its replicas {holders:?} differ from the move's `before` list; plan again"
    )]
    SlotElsewhere {
        /// The slot number.
        slot: u32,
        /// Its current replicas, primary first.
        holders: Vec<NodeId>,
    },
    /// The ring has no node with a positive weight.
    #[error("request not placed: the ring has no node with a positive weight; add one")]
    NoNode,
    /// Two nodes of a [`HashRing`](crate::HashRing) have the same name, or names with the same 64-bit hash.
    #[error("duplicate node name {0:?}: nothing changed; give each node its own `Display` text")]
    DuplicateName(String),
}

impl Error {
    /// Returns [`Outcome::NotDone`]: the failed call had no effect.
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

quorate_core::impl_has_outcome!(Error);
