//! Logical clocks for ordering events and detecting concurrent writes.
//!
//! Requires Rust 1.85. With `QUORATE` set to the path of a checkout of the repository:
//!
//! ```sh
//! cargo add quorate-clocks --path "$QUORATE/crates/clocks"
//! ```
//!
//! ```
//! use quorate_clocks::{Causality, HybridClock, HybridConfig, StoreId, VectorClock, WallSource};
//!
//! fn main() -> Result<(), quorate_clocks::Error> {
//!     // Hybrid timestamps respect causality and stay close to wall-clock time.
//!     let sender = HybridClock::new(WallSource::new(), HybridConfig::default());
//!     let receiver = HybridClock::new(WallSource::new(), HybridConfig::default());
//!     let sent = sender.now()?;
//!     assert!(receiver.receive(sent)? > sent);
//!
//!     // Vector clocks also detect concurrency. Use a new StoreId for each new or wiped store.
//!     let (mut a, mut b) = (VectorClock::new(StoreId::new(1)), VectorClock::new(StoreId::new(2)));
//!     a.tick()?;
//!     b.tick()?;
//!     assert_eq!(b.compare(a.stamp()), Causality::Concurrent);
//!     b.receive(a.stamp())?;
//!     assert_eq!(b.compare(a.stamp()), Causality::After);
//!     Ok(())
//! }
//! ```
//!
//! | Task | Type |
//! |---|---|
//! | Totally order events | [`LamportClock`], [`SharedLamportClock`] |
//! | Order events close to wall-clock time | [`HybridClock`] |
//! | Make hybrid timestamps unique across nodes | [`UniqueStamp`] |
//! | Detect concurrent events or versions | [`VectorClock`], [`VersionVector`], [`IntervalTreeClock`] |
//! | Keep a key's concurrent values (siblings) | [`DottedSet`] |
//! | Deliver broadcasts in causal order | [`CausalBuffer`] |
//! | Wait until a timestamp has definitely passed | [`BoundedClock`] |
//! | Test clock skew and backward steps | [`ManualSource`] |
//!
//! The [`guide`] compares Lamport and vector clocks. The caller stores and sends timestamps, and peers must be trusted.
//!
//! # Features
//!
//! - `std` (default): system time sources and `SystemTime` conversions. Without it the crate is `no_std` with `alloc`.
//! - `serde`: serialization of IDs, timestamps, vectors, sets, messages and configs.
//!
//! The crate's `README.md` lists limits and guarantees, and `docs/design.md` explains the design.

#![no_std]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

extern crate alloc;
#[cfg(feature = "std")]
extern crate std;

mod bounded;
mod causal;
mod dot;
mod dotted;
mod error;
pub mod guide;
mod hybrid;
mod lamport;
#[cfg(feature = "serde")]
mod serial;
mod source;
mod sync;
mod tree;
mod vector;
mod wire;

// Some rustdoc versions index the aliases of a re-export only, not those of its item.
#[doc(alias("TrueTime", "clock uncertainty"))]
pub use bounded::BoundedClock;
pub use bounded::{BoundedConfig, Interval};
#[doc(alias("causal broadcast", "causal delivery", "CBCAST"))]
pub use causal::CausalBuffer;
pub use causal::{CausalConfig, CausalMessage, Missing, Received, Refused};
pub use dot::Dot;
#[doc(alias("DVV", "DVVSet", "dotted version vector", "siblings", "multi-value register"))]
pub use dotted::DottedSet;
pub use error::Error;
#[doc(alias("HLC", "hybrid logical clock"))]
pub use hybrid::HybridClock;
pub use hybrid::{BoundProposal, HybridConfig, HybridStamp, UniqueStamp};
pub use lamport::{LamportClock, LamportStamp, SharedLamportClock};
pub use quorate_core::{NodeId, Outcome, StoreId, Time};
pub use source::{CachedSource, ManualSource, TimeSource};
#[cfg(feature = "std")]
pub use source::{MonotonicSource, WallSource};
pub use tree::IntervalTreeClock;
pub use vector::{Causality, Retired, VectorClock, VersionVector};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
