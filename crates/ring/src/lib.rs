#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]
// The README links to items of these features.
#![cfg_attr(not(feature = "compat"), allow(rustdoc::broken_intra_doc_links))]

mod anchor;
mod bounded;
#[cfg(feature = "compat")]
#[cfg_attr(docsrs, doc(cfg(feature = "compat")))]
pub mod compat;
mod distinct;
mod encoding;
mod error;
mod fixed;
mod hash;
mod hash_ring;
mod jump;
mod maglev;
pub mod manual;
mod node;
mod rendezvous;
mod replicas;
mod ring;
#[cfg(feature = "serde")]
mod serial;
mod slots;
mod sync;
mod topology;

/// Key hashes, and the version of the hash functions.
pub mod hashing {
    pub use crate::hash::{KeyHash, PlacementId};
}

/// Guards that count a request towards a node's load in [`Bounded`].
pub mod load {
    pub use crate::bounded::{Held, HeldOwned};
}

/// The key ranges and slots that move when the members change.
pub mod movement {
    pub use crate::ring::{Diff, Moved, ReplicaMove, diff, diff_owners};
    pub use crate::slots::{SlotMove, SlotPlan};
}

pub use anchor::Anchor;
pub use bounded::Bounded;
pub use error::Error;
pub use hash_ring::HashRing;
pub use jump::{Jump, jump};
pub use maglev::Maglev;
pub use node::{Change, Node};
/// During a [`Slots`] migration, leaving nodes still count and are returned for the slots that they hold.
#[doc(inline)]
pub use quorate_core::Placement;
pub use quorate_core::{NodeId, Outcome};
pub use rendezvous::Rendezvous;
pub use replicas::Replicas;
// Some rustdoc versions index the aliases of a re-export only, not those of its item.
#[doc(alias("consistent hashing", "hash ring"))]
pub use ring::Ring;
pub use ring::{RingConfig, Walk};
pub use slots::Slots;
pub use topology::Location;

/// The maximum number of nodes in a placement: 2²⁴. Some types have a lower limit.
pub const NODES_MAX: usize = 1 << 24;

/// The maximum number of virtual nodes in a ring: 2²⁵, at 15 to 16 bytes each.
pub const POINTS_MAX: u64 = 1 << 25;
