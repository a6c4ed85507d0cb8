#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod claim;
mod clean;
mod config;
#[cfg(any(unix, windows))]
mod directory;
mod disk;
mod error;
mod format;
mod log;
mod names;
mod prepare;
mod recover;
mod rewrite;
mod scan;
mod sealed;
mod simulated;
mod space;
mod stage;
mod stream;
mod write;

#[doc(no_inline)]
pub use bytes::Bytes;
pub use claim::Claim;
pub use config::Config;
#[cfg(any(unix, windows))]
pub use directory::Directory;
pub use disk::{Disk, File, Open};
pub use error::Error;
pub use log::Log;
pub use quorate_core::{Outcome, StoreId};
pub use sealed::Sealed;
pub use simulated::{Chances, CrashFates, SimulatedDisk, SimulatedFile, Tear};
pub use stream::StreamId;
