//! [changing the state machine]: manual::changing_the_state_machine
//! [replace a disk]: manual::operations#replace-a-disk
//! [reads]: manual::reads
//! [sessions]: manual::sessions
//! [clients]: manual::clients
//! [change feed]: manual::change_feed
//! [large state]: manual::large_state
//! [locks]: manual::locks
//! [groups]: manual::groups
//! [deployment]: manual::deployment
//! [operations]: manual::operations
//! [repair]: manual::repair
//! [design]: manual::design
//! [testing]: manual::testing
//! [`client`]: client
//! [`client::Admin`]: client::Admin
//! [`client::Client`]: client::Client
//! [`client::Server`]: client::Server
//! [`Config`]: Config
//! [`Config::lease_drift_ppm`]: Config::lease_drift_ppm
//! [`Config::piggyback_commits`]: Config::piggyback_commits
//! [`coordination`]: coordination
//! [`coordination::Coordinator`]: coordination::Coordinator
//! [`coordination::LockClient`]: coordination::LockClient
//! [`engine::Engine`]: engine::Engine
//! [`feed::Source`]: feed::Source
//! [`feed::Subscription`]: feed::Subscription
//! [`Handle`]: Handle
//! [`Links`]: links::Links
//! [`links::MemoryHub`]: links::MemoryHub
//! [`Log`]: Log
//! [`Log::open_healing`]: Log::open_healing
//! [`members::Change`]: members::Change
//! [`members::Members`]: members::Members
//! [`Node`]: Node
//! [`Node::backup_to`]: Node::backup_to
//! [`Node::lease_read`]: Node::lease_read
//! [`Node::local`]: Node::local
//! [`Node::propose`]: Node::propose
//! [`Node::propose_batch`]: Node::propose_batch
//! [`Node::propose_once`]: Node::propose_once
//! [`Node::read`]: Node::read
//! [`Node::sequential_read`]: Node::sequential_read
//! [`Node::serve`]: Node::serve
//! [`ProposeError::outcome`]: ProposeError::outcome
//! [`recovery::Backup`]: recovery::Backup
//! [`recovery::force_recover`]: recovery::force_recover
//! [`Schema::exact`]: state_machine::Schema::exact
//! [`Seed`]: Seed
//! [`seed::Autopilot`]: seed::Autopilot
//! [`SerdeStateMachine`]: SerdeStateMachine
//! [`SerdeStateMachine::apply`]: SerdeStateMachine::apply
//! [`session::Session`]: session::Session
//! [`state_machine::DiskStateMachine`]: state_machine::DiskStateMachine
//! [`StateMachine`]: StateMachine
//! [`status::Status`]: status::Status
//! [`StopReason`]: status::StopReason
//! [`storage::Memory`]: storage::Memory
//! [`storage::Storage`]: storage::Storage
//! [`Transport`]: quorate_transport::Transport
//! [`Typed`]: state_machine::Typed
//! [`docs/benchmarks.md`]: #repository
//! [`docs/upgrading.md`]: #repository
//! [`examples/counter_service.rs`]: #repository
//! [`quorate-core`]: #repository
//! [`quorate-kv`]: #repository
//! [`quorate-quorum`]: #repository
//! [`quorate-wal`]: #repository
//! [`quorate::Cluster`]: #repository
//!
#![cfg_attr(all(feature = "driver", feature = "wal", feature = "typed"), doc = include_str!("../README.md"))]
#![cfg_attr(
    not(all(feature = "driver", feature = "wal", feature = "typed")),
    doc = "Raft consensus. Build the documentation with the default features to get the guide."
)]
#![doc = "\n<style>a[href='#repository'] { color: inherit !important; pointer-events: none }</style>"]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

// The layers, from the bottom. Each imports only those before it.
mod types;

pub mod storage;

pub mod engine;

#[cfg(feature = "driver")]
mod node;

#[cfg(all(feature = "driver", feature = "typed"))]
#[cfg_attr(docsrs, doc(cfg(all(feature = "driver", feature = "typed"))))]
pub mod client;

#[cfg(all(feature = "driver", feature = "typed"))]
#[cfg_attr(docsrs, doc(cfg(all(feature = "driver", feature = "typed"))))]
pub mod coordination;

// Public modules that draw on those layers.
pub mod conformance;
#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
pub mod feed;
pub mod handle;
#[cfg(all(feature = "driver", feature = "wal", feature = "typed"))]
pub mod manual;
pub mod members;
pub mod session;
#[doc(hidden)]
pub mod simulation;
pub mod status;

#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
pub use node::{links, recovery};
#[doc(hidden)]
pub use types::wire;
pub use types::{config, error, seed, state_machine};

#[doc(inline)]
pub use config::Config;
#[doc(inline)]
pub use error::{ProposeError, ReadError};
// Some rustdoc versions index the aliases of a re-export only, not those of its item.
#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
#[doc(alias("consensus"))]
pub use node::Node;
pub use quorate_core::NodeId;
#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
pub use quorate_driver::Handle;
#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
#[doc(inline)]
pub use quorate_driver::init::{InitError, Initialized, init};
#[doc(inline)]
pub use seed::Seed;
#[cfg(feature = "typed")]
#[cfg_attr(docsrs, doc(cfg(feature = "typed")))]
#[doc(inline)]
pub use state_machine::SerdeStateMachine;
#[doc(inline)]
pub use state_machine::{ApplyContext, StateMachine};
#[cfg(feature = "wal")]
#[cfg_attr(docsrs, doc(cfg(feature = "wal")))]
#[doc(inline)]
pub use storage::Log;
