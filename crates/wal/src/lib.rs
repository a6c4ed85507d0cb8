#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

pub mod disk;
pub mod manual;
pub mod simulated;

mod claim;
mod clean;
mod config;
#[cfg(any(unix, windows))]
mod directory;
mod error;
mod format;
mod log;
mod names;
mod newest;
#[doc(hidden)]
pub mod overlay;
mod prepare;
mod recover;
mod rewrite;
mod salvage;
mod scan;
mod scrub;
mod sealed;
mod space;
mod stage;
mod stream;
mod write;

#[doc(no_inline)]
pub use bytes::Bytes;
pub use config::Config;
pub use error::Error;
// Some rustdoc versions index the aliases of a re-export only, not those of its item.
#[doc(alias("write-ahead", "write-ahead log"))]
pub use log::Log;
pub use quorate_core::{Outcome, StoreId};
pub use salvage::{Damage, Salvage};
pub use scrub::Scrub;
#[doc(alias("atomic file", "snapshot", "checkpoint"))]
pub use sealed::Sealed;
pub use simulated::SimulatedDisk;
pub use stream::StreamId;
