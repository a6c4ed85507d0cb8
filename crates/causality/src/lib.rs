#![doc = include_str!("../README.md")]
#![no_std]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

extern crate alloc;
#[cfg(feature = "std")]
extern crate std;

mod dot;
mod dotted;
mod error;
mod source;
mod stamp;
mod vector;

// These modules and the hidden methods serve `quorate-clocks`, which pins this crate's version. Any release
// may change them.
#[cfg(feature = "serde")]
#[doc(hidden)]
pub mod serial;
#[doc(hidden)]
pub mod wire;

pub use dot::Dot;
pub use dotted::DottedSet;
pub use error::Error;
pub use quorate_core::{StoreId, Time};
pub use source::TimeSource;
#[cfg(feature = "std")]
pub use source::WallSource;
pub use stamp::HybridStamp;
pub use vector::{Causality, Retired, VectorClock, VersionVector};
