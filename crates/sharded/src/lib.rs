//! [operations]: manual::operations
//! [backups and recovery]: manual::recovery
//! [design]: manual::design
//!
#![doc = include_str!("../README.md")]
#![cfg_attr(docsrs, feature(doc_cfg))]

pub mod handle {
    //! The shared types that report a handle's state, an error's outcome and an invalid config.

    #[doc(no_inline)]
    pub use quorate_raft::handle::{
        Checkable, Events, Handle, HasOutcome, InvalidConfig, Lagged, Outcome, Replicated, Stop, Unhealthy,
        UnsafeToStop, Watch,
    };
}
pub mod manual {
    //! How to run a cluster, and how it works.

    #[doc = include_str!("../docs/design.md")]
    pub mod design {}

    /// [backups and recovery]: crate::manual::recovery
    ///
    #[doc = include_str!("../docs/operations.md")]
    pub mod operations {}

    /// [when nodes fail]: crate::manual::operations#when-nodes-fail
    ///
    #[doc = include_str!("../docs/recovery.md")]
    pub mod recovery {}
}

pub mod recovery;

mod backup_file;
mod blocking;
mod client;
mod config;
mod coordinator;
mod error;
mod machine;
mod metadata;
mod pace;
mod protocol;
mod range;
mod released;
mod server;
mod shard;
mod status;

pub use client::{Client, ClientConfig};
pub use config::Config;
pub use error::{Error, StartError};
pub use protocol::PROTOCOL;
pub use quorate_partition as partition;
pub use quorate_raft as raft;
#[doc(no_inline)]
pub use quorate_raft::{Handle, Log, NodeId, Seed, feed::Keys, state_machine::Schema};
#[doc(hidden)]
pub use released::Released;
pub use server::Server;
#[doc(hidden)]
pub use server::trial::check_split;
pub use shard::{Context, Shard};
pub use status::{Event, NodeState, NodeStatus, RangeStatus, Status};
