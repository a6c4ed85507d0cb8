#![cfg_attr(feature = "testing", doc = include_str!("../README.md"))]
#![cfg_attr(
    not(feature = "testing"),
    doc = "Storage, backups and set reconciliation for quorate's replication crates."
)]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(feature = "driver")]
pub mod backup;
#[cfg(feature = "testing")]
pub mod conformance;
pub mod error;
#[doc(hidden)]
pub mod internal;
pub mod io;
mod key;
mod merge;
#[cfg(feature = "reconcile")]
pub mod reconcile;
mod storage;
mod work;

pub use key::{Key, KeyspaceId};
pub use merge::MergeFn;
pub use quorate_core::{Outcome, StoreId};
#[cfg(feature = "testing")]
pub use storage::SimulatedStorage;
pub use storage::{MemoryStorage, Recovered, Scanned, StateName, Storage, StorageError, Tenant, Write};
#[cfg(feature = "redb")]
pub use storage::{Redb, RedbOptions};
