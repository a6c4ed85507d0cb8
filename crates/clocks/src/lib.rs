// The first definition of a label wins, so an item whose feature is off links to the table of features.
#![cfg_attr(not(feature = "std"), doc = "[`quorate_core::Checkable`]: #features")]
#![cfg_attr(not(feature = "std"), doc = "[`HybridClock::open`]: #features")]
//! [guide]: guide
//! [design]: manual::design
//! [`BoundedClock`]: BoundedClock
//! [`CausalBuffer`]: CausalBuffer
//! [`CausalBuffer::delivered`]: CausalBuffer::delivered
//! [`docs/space-time.svg`]: guide
//! [`DottedSet`]: DottedSet
//! [`DottedSet::put`]: DottedSet::put
//! [`HybridClock`]: HybridClock
//! [`HybridClock::bound`]: HybridClock::bound
//! [`HybridClock::now`]: HybridClock::now
//! [`HybridClock::open`]: HybridClock::open
//! [`HybridClock::receive`]: HybridClock::receive
//! [`HybridConfig::drift_max`]: HybridConfig::drift_max
//! [`HybridStamp`]: hybrid::HybridStamp
//! [`HybridStamp::parse_rfc3339`]: hybrid::HybridStamp::parse_rfc3339
//! [`HybridStamp::to_rfc3339`]: hybrid::HybridStamp::to_rfc3339
//! [`IntervalTreeClock`]: IntervalTreeClock
//! [`lamport::SharedLamportClock`]: lamport::SharedLamportClock
//! [`LamportClock`]: LamportClock
//! [`NodeId`]: NodeId
//! [`quorate_core::Checkable`]: quorate_core::Checkable
//! [`Retired`]: vector::Retired
//! [`source::ManualSource`]: source::ManualSource
//! [`UniqueStamp`]: hybrid::UniqueStamp
//! [`UniqueStamp::new`]: hybrid::UniqueStamp::new
//! [`VectorClock`]: VectorClock
//! [`VersionVector`]: VersionVector
//! [`docs/benchmarks.md`]: #repository
//!
#![doc = include_str!("../README.md")]
#![no_std]
#![doc = "\n<style>a[href='#repository'] { color: inherit !important; pointer-events: none }</style>"]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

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
