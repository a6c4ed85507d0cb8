//! [differences from etcd]: manual::semantics#differences-from-etcd
//! [semantics]: manual::semantics
//! [operations]: manual::operations
//! [design]: manual::design
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

pub mod error;
pub mod handle;
pub mod lock;
pub mod manual;
#[cfg(feature = "sharded")]
#[cfg_attr(docsrs, doc(cfg(feature = "sharded")))]
pub mod sharded;
pub mod txn;

/// Reads the file of a stopped member, for `quorate-admin`.
#[cfg(feature = "redb")]
#[doc(hidden)]
pub mod offline {
    pub use crate::store::disk::offline::{Summary, examine};
}

mod batch;
mod entry;
mod kv;
mod lease;
mod member;
mod message;
mod scan;
mod store;
mod usage;
mod watch;
mod wire;

#[doc(no_inline)]
pub use bytes::Bytes;
pub use entry::{Change, Entry, Revision, encode};
#[doc(inline)]
pub use error::Error;
pub use kv::Kv;
pub use lease::{Lease, LeaseId};
pub use member::Member;
pub use quorate_raft as raft;
#[doc(no_inline)]
pub use quorate_raft::{Config, Handle, Log, Seed, client::ServerConfig, feed::Keys};
pub use scan::Scan;
pub use store::Store;
#[doc(inline)]
pub use txn::{Condition, Op, Txn};
pub use usage::{Limits, Usage};
pub use watch::Watch;
