//! Raft consensus: a replicated log with linearizable reads, leader election and membership changes.
//!
//! Implement `SerdeStateMachine` or [`StateMachine`], list the members in a [`Config`], and start a `Node` on each host. Any node
//! accepts writes, reads and administrative calls. [`engine::Engine`] is the same protocol as a sans-IO state
//! machine.
//!
//! Requires Rust 1.85. With `QUORATE` set to the path of a checkout of the repository:
//!
//! ```sh
//! cargo add quorate-raft --path "$QUORATE/crates/raft"
//! cargo add quorate-net --path "$QUORATE/crates/net"
//! cargo add tokio --features macros,rt-multi-thread,time
//! cargo add serde --features derive
//! ```
//!
//! This is one node of a durable three-node TCP service:
//!
#![cfg_attr(
    all(feature = "driver", feature = "wal", feature = "typed"),
    doc = concat!("```no_run\n", include_str!("../examples/counter_service.rs"), "```")
)]
//!
//! | Feature | Default | Enables |
//! |---|---|---|
//! | `driver` | yes | `Node` on Tokio, `Links`, backup and recovery |
//! | `wal` | yes | `Log`, the durable storage |
//! | `typed` | yes | `SerdeStateMachine` and `Typed`, for types that derive serde |
//! | `metrics` | no | gauges and counters through the `metrics` facade |
//!
//! The crate's `README.md` lists guarantees and limits. `docs/operations.md` explains how to grow, repair,
//! back up and upgrade a cluster.
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

pub mod config;
pub mod conformance;
#[cfg(all(feature = "driver", feature = "typed"))]
#[cfg_attr(docsrs, doc(cfg(all(feature = "driver", feature = "typed"))))]
pub mod coordination;
#[cfg(feature = "driver")]
mod driver;
pub mod engine;
mod entry;
mod envelope;
mod error;
mod identity;
#[cfg(feature = "driver")]
mod links;
mod membership;
mod message;
#[cfg(feature = "driver")]
mod node;
mod raft;
mod read_token;
#[cfg(feature = "driver")]
mod recovery;
mod session;
mod state_machine;
pub mod status;
mod storage;
#[cfg(feature = "typed")]
mod typed;
pub mod wire;

#[doc(no_inline)]
pub use bytes::Bytes;
pub use config::Config;
#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
pub use driver::StopReason;
pub use engine::Checkpoint;
pub use engine::event::{Event, RoleKind};
pub use engine::io::{Committed, Input, LoadPurpose, LoadRequest, Output, ProposalId, ReadId};
pub use engine::status::Status;
pub use entry::{ENTRY_OVERHEAD_BYTES, Entry, EntryId, EntryPayload, Index, Membership, Term};
pub use error::{
    AdminError, ConfigError, Misconfiguration, ProposeError, ReadError, SettingError, StartError,
    UnusableAddress,
};
#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
pub use links::{
    Inbox, InboxError, Links, MemoryHub, MemoryLinks, RAFT_PROTOCOL, TransportGroups, TransportLinks,
};
pub use membership::{Change, Member, MemberRole, Members};
pub use message::{Message, Payload, SnapshotProgress};
// Some rustdoc versions index the aliases of a re-export only, not those of its item.
#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
#[doc(alias("consensus"))]
pub use node::Node;
#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
pub use node::{Draws, Session};
pub use quorate_core::{BootId, Core, NodeId, Outcome, StoreId, Time};
#[cfg(feature = "driver")]
pub use quorate_driver::Handle;
pub use raft::Raft;
pub use read_token::{ParseTokenError, ReadToken};
#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
pub use recovery::{Backup, BackupError, RecoveryError, force_recover};
pub use session::SessionId;
#[cfg(feature = "typed")]
#[cfg_attr(docsrs, doc(cfg(feature = "typed")))]
pub use state_machine::SerdeStateMachine;
pub use state_machine::{
    ApplyContext, Command, CommandError, DiskStateMachine, OnDisk, ResponseCodec, RestoreError,
    SnapshotWriter, StateMachine,
};
#[cfg(feature = "wal")]
#[cfg_attr(docsrs, doc(cfg(feature = "wal")))]
pub use storage::Log;
pub use storage::{
    HardState, HealthCheck, Memory, Recovered, Snapshot, SnapshotFiles, SnapshotMeta, Standing, Storage,
    StorageClaim, StorageError, TermRun, Write, WriteId,
};
#[cfg(feature = "typed")]
#[cfg_attr(docsrs, doc(cfg(feature = "typed")))]
pub use typed::Typed;

#[cfg(all(doctest, feature = "driver", feature = "wal", feature = "typed"))]
#[doc = include_str!("../README.md")]
#[doc = include_str!("../docs/changing-the-state-machine.md")]
#[doc = include_str!("../docs/groups.md")]
#[doc = include_str!("../docs/large-state.md")]
#[doc = include_str!("../docs/locks.md")]
#[doc = include_str!("../docs/sessions.md")]
#[doc = include_str!("../docs/operations.md")]
#[doc = include_str!("../docs/reads.md")]
struct Pages;
