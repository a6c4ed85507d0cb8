#![doc = include_str!("../README.md")]
#![no_std]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]
// The README links to items of these features.
#![cfg_attr(not(feature = "std"), allow(rustdoc::broken_intra_doc_links))]

extern crate alloc;
#[cfg(feature = "std")]
extern crate std;

pub mod bounded;
mod causal;
mod config;
mod dot;
mod dotted;
mod error;
pub mod guide;
pub mod hybrid;
pub mod lamport;
pub mod manual;
#[cfg(feature = "serde")]
mod serial;
pub mod source;
mod sync;
mod tree;
pub mod vector;
mod wire;

/// Causal broadcast: messages, limits and the results of receiving.
pub mod delivery {
    pub use crate::causal::{CausalConfig, CausalMessage, Missing, Received, Refused};
}

// Some rustdoc versions index the aliases of a re-export only, not those of its item.
#[doc(inline, alias("TrueTime", "clock uncertainty"))]
pub use bounded::BoundedClock;
#[doc(alias("causal broadcast", "causal delivery", "CBCAST"))]
pub use causal::CausalBuffer;
pub use dot::Dot;
#[doc(alias("DVV", "DVVSet", "dotted version vector", "siblings", "multi-value register"))]
pub use dotted::DottedSet;
pub use error::Error;
#[doc(inline, alias("HLC", "hybrid logical clock"))]
pub use hybrid::HybridClock;
pub use quorate_core::{NodeId, Outcome, StoreId, Time};
#[cfg(feature = "std")]
#[doc(inline)]
pub use source::WallSource;
pub use tree::IntervalTreeClock;
#[doc(inline)]
pub use {
    hybrid::HybridConfig,
    lamport::LamportClock,
    vector::{Causality, VectorClock, VersionVector},
};
