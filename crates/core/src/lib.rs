//! Types shared by the quorate crates: node IDs, time, a seeded RNG and the sans-IO [`Core`] trait.
//! The crate is `no_std`. By default it has no dependencies and needs no allocator.
//!
//! Requires Rust 1.85. With `QUORATE` set to the path of a checkout of the repository:
//!
//! ```sh
//! cargo add quorate-core --path "$QUORATE/crates/core"
//! ```
//!
//! | Task | Type |
//! |---|---|
//! | Write a protocol as a sans-IO state machine | [`Core`] |
//! | Represent real or simulated monotonic time | [`Time`] |
//! | Identify a node or cluster | [`NodeId`], [`ClusterId`] |
//! | Identify a process incarnation or its durable state | [`BootId`], [`StoreId`] |
//! | Decide whether a failed request is safe to retry | [`Outcome`] |
//! | Compute exponential backoff with jitter | [`Backoff`], [`Jitter`] |
//! | Generate reproducible random numbers | [`Rng`] |
//! | Hash state identically across runs | [`Fingerprint`] |
//! | Decode untrusted bytes with bounds checks | [`wire::Reader`] |
//! | Accept any failure detector | [`Liveness`] |
//! | Accept any mapping from keys to nodes | `Placement` (feature `alloc`) |
//!
//! IDs implement `FromStr`, std's integer formatting traits and, with the `serde` feature, the serde traits.

#![no_std]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(feature = "alloc")]
extern crate alloc;

mod backoff;
#[cfg(feature = "alloc")]
#[cfg_attr(docsrs, doc(cfg(feature = "alloc")))]
pub mod config;
mod fingerprint;
mod identity;
#[cfg(feature = "serde")]
mod identity_serde;
mod liveness;
mod outcome;
#[cfg(feature = "alloc")]
mod placement;
mod protocol;
mod rng;
#[doc(hidden)]
pub mod text;
mod time;
pub mod wire;

pub use backoff::{Backoff, Jitter};
#[cfg(feature = "alloc")]
#[cfg_attr(docsrs, doc(cfg(feature = "alloc")))]
#[doc(inline)]
pub use config::{CheckConfig, InvalidConfig};
pub use fingerprint::Fingerprint;
// Some rustdoc versions index the aliases of a re-export only, not those of its item.
#[doc(alias("incarnation"))]
pub use identity::BootId;
pub use identity::{ClusterId, NodeId, StoreId};
pub use liveness::{Liveness, Trusting};
pub use outcome::{HasOutcome, Outcome};
#[cfg(feature = "alloc")]
#[cfg_attr(docsrs, doc(cfg(feature = "alloc")))]
pub use placement::Placement;
#[doc(alias("sans-IO"))]
pub use protocol::Core;
pub use rng::Rng;
pub use text::ParseIdError;
pub use time::Time;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
