// The first definition of a label wins, so an item whose feature is off links to the table of features.
#![cfg_attr(not(feature = "redb"), doc = "[`Store::open`]: #features")]
#![cfg_attr(not(feature = "redb"), doc = "[`Store::open_healing`]: #features")]
#![cfg_attr(not(feature = "sharded"), doc = "[`sharded`]: #features")]
//! [differences from etcd]: manual::semantics#differences-from-etcd
//! [semantics]: manual::semantics
//! [operations]: manual::operations
//! [design]: manual::design
//! [`Condition`]: Condition
//! [`error::Size`]: error::Size
//! [`Handle`]: Handle
//! [`handle::Replicated`]: handle::Replicated
//! [`Keys`]: Keys
//! [`Kv`]: Kv
//! [`Kv::campaign`]: Kv::campaign
//! [`Kv::count`]: Kv::count
//! [`Kv::get_typed`]: Kv::get_typed
//! [`Kv::grant`]: Kv::grant
//! [`Kv::lock`]: Kv::lock
//! [`Kv::mirror`]: Kv::mirror
//! [`Kv::put_typed`]: Kv::put_typed
//! [`Kv::set_limits`]: Kv::set_limits
//! [`Kv::update`]: Kv::update
//! [`Kv::with_consistency`]: Kv::with_consistency
//! [`Lease`]: Lease
//! [`Lease::lost`]: Lease::lost
//! [`lock`]: lock
//! [`lock::job::Job`]: lock::job::Job
//! [`Log::open_healing`]: Log::open_healing
//! [`Member`]: Member
//! [`Member::start_with`]: Member::start_with
//! [`Op`]: Op
//! [`Scan`]: Scan
//! [`sharded`]: sharded
//! [`Store`]: Store
//! [`Store::open`]: Store::open
//! [`Store::open_healing`]: Store::open_healing
//! [`Txn`]: Txn
//! [`Watch`]: Watch
//! [`docs/benchmarks.md`]: #repository
//! [`quorate`]: #repository
//! [`quorate-admin`]: #repository
//! [`quorate-quorum`]: #repository
//! [`quorate-sharded`]: #repository
//! [`quorate::Cluster`]: #repository
//!
#![doc = include_str!("../README.md")]
#![doc = "\n<style>a[href='#repository'] { color: inherit !important; pointer-events: none }</style>"]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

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
pub use types::entry::{Change, Entry, Revision, encode};
pub use types::lease_id::LeaseId;
pub use types::usage::{Limits, Usage};
