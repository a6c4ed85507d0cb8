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
#[doc(hidden)]
pub mod internal {
    //! For `quorate` only.

    pub use crate::server::managed::ManagedServer;
    pub use crate::types::config::Managed;
}
pub mod manual {
    //! How to run a cluster, and how it works.

    #[doc = include_str!("../docs/design.md")]
    pub mod design {}

    #[doc = include_str!("../docs/operations.md")]
    pub mod operations {}
}

pub mod recovery;

// The layers, from the bottom. Each imports only those before it.
mod types;

mod state;

mod protocol;

mod client;

mod server;

pub use client::status::{Event, NodeState, NodeStatus, RangeStatus, Status};
pub use client::{Client, ClientConfig};
pub use protocol::PROTOCOL;
pub use quorate_partition as partition;
pub use quorate_raft as raft;
#[doc(no_inline)]
pub use quorate_raft::{Handle, Log, NodeId, Seed, feed::Keys, init, state_machine::Schema};
pub use server::Server;
#[doc(hidden)]
pub use server::trial::check_split;
pub use types::config::Config;
pub use types::error::{Error, StartError};
pub use types::shard::{Context, Released, Shard};
