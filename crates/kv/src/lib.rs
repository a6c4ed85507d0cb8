#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]
// The README links to items of these features.
#![cfg_attr(not(all(feature = "redb", feature = "sharded")), allow(rustdoc::broken_intra_doc_links))]

// The layers, from the bottom. Each imports only those before it.
mod types;

mod store;

mod client;

mod member;

// Public modules that draw on those layers.
pub mod handle;
pub mod manual;
#[cfg(feature = "sharded")]
#[cfg_attr(docsrs, doc(cfg(feature = "sharded")))]
pub mod sharded;

/// Reads the file of a stopped member, for `quorate-admin`.
#[cfg(feature = "redb")]
#[doc(hidden)]
pub mod offline {
    pub use crate::store::disk::offline::{Summary, examine};
}

pub use client::lock;
pub use types::{error, txn};

#[doc(no_inline)]
pub use bytes::Bytes;
pub use client::kv::Kv;
pub use client::lease::Lease;
pub use client::scan::Scan;
pub use client::watch::Watch;
#[doc(inline)]
pub use error::Error;
pub use member::Member;
pub use quorate_raft as raft;
#[doc(no_inline)]
pub use quorate_raft::{Config, Handle, Log, Seed, client::ServerConfig, feed::Keys, init};
pub use store::Store;
#[doc(inline)]
pub use txn::{Condition, Op, Txn};
pub use types::entry::{Change, Entry, encode};
pub use types::lease_id::LeaseId;
pub use types::revision::Revision;
pub use types::usage::{Limits, Usage};
