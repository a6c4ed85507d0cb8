#![cfg_attr(feature = "driver", doc = include_str!("../README.md"))]
#![cfg_attr(
    not(feature = "driver"),
    doc = "Leaderless (Dynamo-style) replication, as a sans-IO state machine."
)]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]
// The README links to items of these features.
#![cfg_attr(
    not(all(feature = "failure-detector", feature = "redb", feature = "typed", feature = "wal")),
    allow(rustdoc::broken_intra_doc_links)
)]

// The tests share their cluster with the integration tests, which name this crate.
#[cfg(test)]
extern crate self as quorate_quorum;

// The layers, from the bottom up. Each imports only from those before it.
mod types;

mod upgrade;

pub mod hints;
mod replication;

mod maintenance;

mod node;

#[cfg(feature = "driver")]
mod store;

#[cfg(feature = "driver")]
pub mod admin;
#[cfg(feature = "driver")]
pub mod client;

// Public modules that draw on those layers.
mod api;
pub mod manual;

pub use api::procedure;
pub use api::{crdt, error, handle, keyspace, protocol, session, status};
pub use types::{config, level, view};

#[doc(inline)]
pub use config::Config;
#[cfg(feature = "driver")]
#[doc(inline)]
pub use config::Seed;
#[doc(inline)]
pub use keyspace::Keyspace;
// Some rustdoc versions index the aliases of a re-export only, not those of its item.
#[doc(alias = "consistency level")]
#[doc(inline)]
pub use level::Level;
pub use quorate_core::{Checkable, ClusterId, NodeId, Schema};
#[cfg(feature = "driver")]
pub use quorate_driver::Handle;
#[cfg(feature = "driver")]
#[doc(inline)]
pub use quorate_driver::init::{InitError, Initialized, init};
pub use quorate_storage as storage;
pub use quorate_storage::{KeyspaceId, MemoryStorage};
#[cfg(feature = "driver")]
// For `quorate`.
#[doc(hidden)]
pub use store::KeyspaceConflict;
#[cfg(feature = "driver")]
pub use store::{Builder, Store};
#[doc(inline)]
pub use view::View;
