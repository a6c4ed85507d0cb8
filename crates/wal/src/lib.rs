//! A checksummed write-ahead log with group commit. Many streams of records share one set of files and one sync.
//!
//! - [`Log`] appends, reads and removes records. Its calls block.
//! - [`Sealed`] stores atomically replaced files, such as snapshots.
//! - [`SimulatedDisk`] injects power failures and disk faults in tests.
//!
//! Requires Rust 1.85. With `QUORATE` set to the path of a checkout of the repository:
//!
//! ```sh
//! cargo add quorate-wal --path "$QUORATE/crates/wal"
//! ```
//!
//! ```
//! use quorate_wal::{Log, StreamId};
//! # let directory = tempfile::tempdir()?;
//! # let path = directory.path();
//!
//! let queue = StreamId::new(1);
//! let mut log = Log::open(path)?;
//! log.append(queue, 1, b"first")?;
//! log.append(queue, 2, b"second")?;
//! log.commit()?; // One write and one sync make both records durable.
//! log.close()?;
//!
//! let log = Log::open(path)?;
//! assert_eq!(log.read(queue, 1, 3, 1 << 20)?, [(1, "first".into()), (2, "second".into())]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! The feature `serde` derives `Serialize` and `Deserialize` for the IDs. The crate's `README.md` lists guarantees and
//! limits; see also `docs/operations.md`, `docs/design.md` and `FORMAT.md`.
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
mod newest;
mod prepare;
mod recover;
mod rewrite;
mod salvage;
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
// Some rustdoc versions index the aliases of a re-export only, not those of its item.
#[doc(alias("write-ahead", "write-ahead log"))]
pub use log::Log;
pub use quorate_core::{Outcome, StoreId};
pub use salvage::{Damage, Salvage};
#[doc(alias("atomic file", "snapshot", "checkpoint"))]
pub use sealed::Sealed;
pub use simulated::{Chances, CrashFates, SimulatedDisk, SimulatedFile, Tear};
pub use stream::StreamId;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
