//! [consistency]: manual::consistency
//! [design]: manual::design
//! [operations]: manual::operations
//! [start]: manual::operations#start-a-cluster
//! [testing]: manual::testing
//! [types]: manual::operations#change-the-type-of-typed-values
//! [undetected]: manual::operations#what-cannot-be-detected
//!
#![cfg_attr(feature = "driver", doc = include_str!("../README.md"))]
#![cfg_attr(
    not(feature = "driver"),
    doc = "Leaderless (Dynamo-style) replication, as a sans-IO state machine."
)]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

pub mod config;
pub mod error;
pub mod handle;
pub mod hints;
pub mod keyspace;
pub mod level;
pub mod manual;
#[cfg(feature = "procedures")]
pub mod procedure;
pub mod protocol;
pub mod session;
pub mod status;
pub mod view;
pub mod wire;

// The other components. Each owns its state and does not know the node.
mod anti_entropy;
mod coordinator;
mod hinted_handoff;
mod membership;
mod peers;
mod record_repair;
mod replica;
mod scan;
mod schedule;
mod state_transfer;
mod storage_scan;
mod sweep;
mod tombstone_purge;

// Their shared state, their composition and its async API.
mod context;
mod node;
#[cfg(feature = "driver")]
mod store;

// Types and formats.
mod envelope;
mod io;
mod layout;
mod message;
mod operation;
mod progress;
mod record;
mod roster;
#[cfg(feature = "analysis")]
mod staleness;
mod tally;
mod version;

#[cfg(all(feature = "driver", feature = "procedures"))]
pub use config::Seed;
pub use config::{Config, Start};
pub use keyspace::Keyspace;
// Some rustdoc versions index the aliases of a re-export only, not those of its item.
#[doc(alias = "consistency level")]
pub use level::Level;
pub use quorate_core::{Checkable, ClusterId, NodeId, Schema};
#[cfg(feature = "driver")]
pub use quorate_driver::Handle;
pub use quorate_storage as storage;
pub use quorate_storage::{KeyspaceId, MemoryStorage};
#[cfg(feature = "driver")]
pub use store::{Builder, QUORUM_PROTOCOL, Store};
pub use view::{Member, View};

// Lets the crate's own modules import any public type from the root.
#[cfg(feature = "procedures")]
use self::procedure::*;
use self::{
    config::*, error::*, hints::*, keyspace::*, level::*, protocol::*, session::*, status::*, view::*,
};
