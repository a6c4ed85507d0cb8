// The first definition of a label wins, so an item whose feature is off links to the table of features.
#![cfg_attr(not(feature = "failure-detector"), doc = "[`Builder::failure_detector`]: #features")]
#![cfg_attr(not(feature = "redb"), doc = "[`Redb`]: #features")]
#![cfg_attr(not(feature = "typed"), doc = "[`LastWriter::typed`]: #features")]
#![cfg_attr(not(feature = "typed"), doc = "[`Typed`]: #features")]
#![cfg_attr(not(feature = "wal"), doc = "[`HintsOnDisk`]: #features")]
//! [consistency]: manual::consistency
//! [data types]: manual::data_types
//! [design]: manual::design
//! [operations]: manual::operations
//! [start]: manual::operations#start-a-cluster
//! [undetected]: manual::operations#what-cannot-be-detected
//! [`Builder::failure_detector`]: Builder::failure_detector
//! [`Builder::seed`]: Builder::seed
//! [`client::Client`]: client::Client
//! [`Config`]: Config
//! [`Consensus`]: keyspace::Consensus
//! [`crdt::Counter`]: crdt::Counter
//! [`crdt::Map`]: crdt::Map
//! [`crdt::Set`]: crdt::Set
//! [`Error::Indeterminate`]: error::Error::Indeterminate
//! [`Handle`]: Handle
//! [`HintsOnDisk`]: hints::HintsOnDisk
//! [`keyspace::Causal`]: keyspace::Causal
//! [`keyspace::LastWriter`]: keyspace::LastWriter
//! [`LastWriter::put_with_ttl`]: keyspace::LastWriter::put_with_ttl
//! [`LastWriter::scan_range`]: keyspace::LastWriter::scan_range
//! [`LastWriter::typed`]: keyspace::LastWriter::typed
//! [`Level`]: Level
//! [`level::Sloppy`]: level::Sloppy
//! [`protocol::Node`]: protocol::Node
//! [`Redb`]: storage::Redb
//! [`Register`]: keyspace::Register
//! [`Session`]: session::Session
//! [`storage::backup`]: storage::backup
//! [`storage::Storage`]: storage::Storage
//! [`Store`]: Store
//! [`Store::add_node`]: Store::add_node
//! [`Store::backup`]: Store::backup
//! [`Store::backup_whole_store`]: Store::backup_whole_store
//! [`Store::ready`]: Store::ready
//! [`Store::remove_node`]: Store::remove_node
//! [`Token`]: session::Token
//! [`Typed`]: keyspace::Typed
//! [`View`]: View
//! [`docs/benchmarks.md`]: #repository
//! [`quorate-net`]: #repository
//! [`quorate-single-leader`]: #repository
//! [types]: manual::data_types#change-the-type-of-typed-values
//!
#![cfg_attr(feature = "driver", doc = include_str!("../README.md"))]
#![cfg_attr(
    not(feature = "driver"),
    doc = "Leaderless (Dynamo-style) replication, as a sans-IO state machine."
)]
#![doc = "\n<style>a[href='#repository'] { color: inherit !important; pointer-events: none }</style>"]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

// The tests share their cluster with the integration tests, which name this crate.
#[cfg(test)]
extern crate self as quorate_quorum;

// The layers, from the bottom up. Each imports only from those before it.
mod types;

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
