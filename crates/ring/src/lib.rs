//! Consistent hashing for sharding, replica placement and load balancing.
//!
//! Requires Rust 1.85. With `QUORATE` set to the path of a checkout of the repository:
//!
//! ```sh
//! cargo add quorate-ring --path "$QUORATE/crates/ring"
//! ```
//!
//! ```
//! use quorate_ring::HashRing;
//!
//! fn main() -> Result<(), quorate_ring::Error> {
//!     let mut ring = HashRing::new(["cache-a", "cache-b"])?; // or String, SocketAddr, any Display type
//!     ring.add("cache-c")?; // keys move only to the new node
//!     let replicas: Vec<_> = ring.replicas("user:42").take(2).collect(); // primary first
//!     assert_eq!(ring.get("user:42"), Some(replicas[0]));
//!     Ok(())
//! }
//! ```
//!
//! | Task | Type |
//! |---|---|
//! | Hash ring over names, addresses or your own node type | [`HashRing`] |
//! | Hash ring over node IDs, with range handoff | [`Ring`] |
//! | Zone- and rack-aware replicas | [`Replicas`] |
//! | Limit the load from hot keys | [`Bounded`] |
//! | Stateful data with tracked migration | [`Slots`] |
//! | Cache or router with up to about 200 nodes | [`Rendezvous`] |
//! | Many equal nodes, with one order of changes | [`Anchor`] |
//! | Numbered shards | [`Jump`] |
//! | Load balancing that tolerates remapping | [`Maglev`] |
//!
//! Except in `HashRing`, nodes are 64-bit IDs and keys are bytes. Placement is stable across releases and platforms; see
//! [`PlacementId`].
//!
//! # Features
//!
//! - `compat`: placements that match ketama, nginx, pingora, Envoy, Redis Cluster, Cassandra and Guava.
//! - `serde`: serialization of [`HashRing`], [`RingConfig`], [`Node`], [`Location`] and the IDs.
//!
//! The crate's `README.md` lists limits and guarantees, and `docs/design.md` explains the design.

#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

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
mod node;
mod rendezvous;
mod replicas;
mod ring;
#[cfg(feature = "serde")]
mod serial;
mod slots;
mod sync;
mod topology;

pub use anchor::Anchor;
pub use bounded::{Bounded, Held, HeldOwned};
pub use error::Error;
pub use hash::{KeyHash, PlacementId};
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
pub use ring::{Diff, Moved, ReplicaMove, RingConfig, Walk, diff, diff_owners};
pub use slots::{SlotMove, SlotPlan, Slots};
pub use topology::Location;

/// The maximum number of nodes in a placement: 2²⁴. Some types have a lower limit.
pub const NODES_MAX: usize = 1 << 24;

/// The maximum number of virtual nodes in a ring: 2²⁵, at 15 to 16 bytes each.
pub const POINTS_MAX: u64 = 1 << 25;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
