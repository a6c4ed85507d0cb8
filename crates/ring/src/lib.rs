#![doc = include_str!("../README.md")]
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
mod jump;
mod maglev;
mod node;
mod rendezvous;
mod replicas;
mod ring;
mod slots;
mod sync;
mod topology;

pub use anchor::Anchor;
pub use bounded::{Bounded, Held, HeldOwned};
pub use error::Error;
pub use hash::{KeyHash, PlacementId};
pub use jump::{Jump, jump};
pub use maglev::Maglev;
pub use node::{Change, Node};
/// While a plan of [`Slots`] is under way, nodes that leave count, and are named for the slots that they hold still.
#[doc(inline)]
pub use quorate_core::Placement;
pub use quorate_core::{NodeId, Outcome};
pub use rendezvous::Rendezvous;
pub use replicas::Replicas;
pub use ring::{Diff, Moved, ReplicaMove, Ring, RingConfig, Walk, diff, diff_owners};
pub use slots::{SlotMove, SlotPlan, Slots};
pub use topology::Location;

/// The most nodes that any placement holds, unless its type says less: 2²⁴.
pub const NODES_MAX: usize = 1 << 24;

/// The most points that a ring holds: 2²⁵, of 15 to 16 bytes each. Weights that ask for more are an error.
pub const POINTS_MAX: u64 = 1 << 25;
