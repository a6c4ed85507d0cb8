#![doc = include_str!("../README.md")]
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

pub use bounded::{BoundedClock, BoundedConfig, Interval};
pub use causal::{CausalBuffer, CausalConfig, CausalMessage, Missing, Received, Refused};
pub use dot::Dot;
pub use dotted::DottedSet;
pub use error::Error;
pub use hybrid::{BoundProposal, HybridClock, HybridConfig, HybridStamp};
pub use lamport::{LamportClock, LamportStamp, SharedLamportClock};
pub use quorate_core::{NodeId, Outcome, StoreId, Time};
pub use source::{CachedSource, ManualSource, TimeSource};
#[cfg(feature = "std")]
pub use source::{MonotonicSource, WallSource};
pub use tree::IntervalTreeClock;
pub use vector::{Causality, Retired, VectorClock, VersionVector};
