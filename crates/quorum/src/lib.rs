// The first definition of a label wins, so an item whose feature is off links to the table of features.
#![cfg_attr(not(feature = "analysis"), doc = "[`AnswerTimes`]: #features")]
#![cfg_attr(not(feature = "analysis"), doc = "[`Levels`]: #features")]
#![cfg_attr(not(feature = "backup"), doc = "[`storage::backup`]: #features")]
#![cfg_attr(not(feature = "backup"), doc = "[`Store::backup`]: #features")]
#![cfg_attr(not(all(feature = "backup", feature = "scan")), doc = "[`Store::backup_whole_store`]: #features")]
#![cfg_attr(not(feature = "consensus"), doc = "[`Consensus`]: #features")]
#![cfg_attr(not(feature = "failure-detector"), doc = "[`Builder::failure_detector`]: #features")]
#![cfg_attr(not(feature = "procedures"), doc = "[`Builder::seed`]: #features")]
#![cfg_attr(not(feature = "procedures"), doc = "[`Store::add_node`]: #features")]
#![cfg_attr(not(feature = "procedures"), doc = "[`Store::remove_node`]: #features")]
#![cfg_attr(not(feature = "procedures"), doc = "[`Store::repair`]: #features")]
#![cfg_attr(not(feature = "redb"), doc = "[`Redb`]: #features")]
#![cfg_attr(not(feature = "scan"), doc = "[`LastWriter::scan_range`]: #features")]
#![cfg_attr(not(feature = "typed"), doc = "[`LastWriter::typed`]: #features")]
#![cfg_attr(not(feature = "typed"), doc = "[`Typed`]: #features")]
#![cfg_attr(not(feature = "wal"), doc = "[`HintsOnDisk`]: #features")]
//! [consistency]: manual::consistency
//! [data types]: manual::data_types
//! [design]: manual::design
//! [operations]: manual::operations
//! [start]: manual::operations#start-a-cluster
//! [undetected]: manual::operations#what-cannot-be-detected
//! [`AnswerTimes`]: status::AnswerTimes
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
//! [`Levels`]: level::Levels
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
//! [`Store::change`]: Store::change
//! [`Store::ready`]: Store::ready
//! [`Store::remove_node`]: Store::remove_node
//! [`Store::repair`]: Store::repair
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

// The layers, from the bottom up. Each imports only from those before it.
mod types;

pub mod hints;
mod replication;

mod maintenance;

mod node;

#[cfg(feature = "driver")]
mod store;

#[cfg(all(feature = "backup", feature = "procedures"))]
pub mod admin;
#[cfg(feature = "driver")]
pub mod client;

// Public modules that draw on those layers.
mod api;
pub mod manual;

#[cfg(feature = "procedures")]
pub use api::procedure;
pub use api::{crdt, error, handle, keyspace, protocol, session, status};
pub use types::{config, level, view, wire};

#[doc(inline)]
pub use config::Config;
#[cfg(all(feature = "driver", feature = "procedures"))]
#[doc(inline)]
pub use config::Seed;
#[doc(hidden)]
pub use config::Start;
#[doc(inline)]
pub use keyspace::Keyspace;
// Some rustdoc versions index the aliases of a re-export only, not those of its item.
#[doc(alias = "consistency level")]
#[doc(inline)]
pub use level::Level;
pub use quorate_core::{Checkable, ClusterId, NodeId, Schema};
#[cfg(feature = "driver")]
pub use quorate_driver::Handle;
pub use quorate_storage as storage;
pub use quorate_storage::{KeyspaceId, MemoryStorage};
#[cfg(feature = "driver")]
pub use store::{Builder, Store};
#[cfg(feature = "driver")]
#[doc(hidden)]
pub use store::{KeyspaceConflict, QUORUM_PROTOCOL};
#[doc(hidden)]
pub use view::Member;
#[doc(inline)]
pub use view::View;
