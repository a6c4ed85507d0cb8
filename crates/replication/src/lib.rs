//! Embeddable key-value replication: leaderless quorums, single-leader and multi-leader.
//!
//! The crate root holds the leaderless (Dynamo-style) store. Start a [`Store`] on each node, then get a handle for a
//! keyspace. Each keyspace has one consistency mode ([`Manner`]).
//!
//! | Task | Use |
//! |---|---|
//! | Keep or merge concurrent writes | [`Causal`] |
//! | Last-writer-wins | [`LastWriter`] |
//! | Linearizable reads and writes | [`Register`] |
//! | Compare-and-set | [`Consensus`] |
//! | Tune consistency | [`Level`], [`Sloppy`], [`Session`] |
//! | Tune hinted handoff, read repair and anti-entropy | [`HandOff`], [`Repair`], [`AntiEntropy`] |
//! | Add or remove nodes | [`View`], [`Store::change`] |
//! | Page through keys | [`LastWriter::scan`], [`Page`] |
//! | Back up and restore | [`Store::backup`], [`BackupInfo`], [`restore`] |
//! | Watch hints and repair | [`Store::progress`] |
//! | One primary with read replicas | [`single_leader`] |
//! | Local writes in several regions | [`multi_leader`] |
//! | Another storage engine | [`Storage`], [`conformance`] |
//! | Another runtime, or a simulator | the sans-IO [`Node`] |
//!
//! In API names, an *owner* is a replica of a key, *fill* is state transfer, and *found* is bootstrap. A *store ID*
//! identifies one node's storage and changes when the storage is wiped.
//!
//! # Example
//!
//! Requires Rust 1.85. With `QUORATE` set to the path of a checkout of the repository:
//!
//! ```sh
//! cargo add quorate-replication --path "$QUORATE/crates/replication"
//! cargo add quorate-transport --path "$QUORATE/crates/transport"
//! cargo add tokio --features macros,rt-multi-thread
//! ```
//!
#![doc = concat!("```\n", include_str!("../examples/hello_replication.rs"), "```")]
//!
//! # Before deploying
//!
//! Nodes trust all peers that the transport accepts, so use mutual TLS. `docs/operations.md` in this crate covers
//! bootstrap, membership changes, backups and upgrades. The same directory has `consistency.md`, `design.md` and
//! `testing.md`.
//!
//! # Features
//!
//! - `driver` (default): [`Store`], [`single_leader::Replica`] and [`multi_leader::Site`] on Tokio.
//! - `redb`: `Redb`, for records on disk. Requires Rust 1.90.
//! - `typed`: `Typed`, for serde values.
//! - `failure-detector`: `Builder::failure_detector`, for a detector that follows the view.
//! - `wal`: `HintsOnDisk`, for hints in a log of their own instead of the storage.

#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(feature = "driver")]
mod backup;
mod clock;
pub mod conformance;
#[cfg(feature = "driver")]
mod driver;
mod error;
mod io;
mod key;
mod leaderless;
mod manner;
pub mod multi_leader;
pub mod reconcile;
pub mod single_leader;
mod storage;
pub mod wire;
mod work;

// Some rustdoc versions index the aliases of a re-export only, not those of its item.
pub use error::{ConfigError, Error, Refusal};
pub use io::{Recovered, Urgency, WriteId};
pub use key::{Key, KeyspaceId};
#[doc(alias = "hinted handoff")]
pub use leaderless::config::HandOff;
#[doc(alias = "read repair")]
pub use leaderless::config::Repair;
pub use leaderless::config::{AntiEntropy, AskFirst, Config, Hedge, HintLimits, Start};
#[cfg(feature = "wal")]
#[cfg_attr(docsrs, doc(cfg(feature = "wal")))]
pub use leaderless::hints::HintsOnDisk;
#[doc(alias = "hint queue")]
pub use leaderless::hints::Shelf;
pub use leaderless::hints::{Delivery, Due, HintLog, HintsInMemory, KeptHint};
pub use leaderless::io::{Event, HintId, Input, Output, ScanId};
#[doc(alias = "consistency level")]
pub use leaderless::level::Level;
pub use leaderless::level::{Demand, Levels, Shape, Sloppy};
pub use leaderless::message::{Answer, Ask, Body, CallId, Epoch, Message, Roster, Say};
pub use leaderless::node::{Node, Status};
pub use leaderless::operation::{
    Action, Change, Conflict, Context, Done, Failure, Operation, OperationId, Success,
};
pub use leaderless::procedure::types::{
    Completed, MemberChange, NewMember, Phase, Procedure, ProcedureError, ProcedureId, ProcedureProgress,
};
pub use leaderless::progress::Progress;
pub use leaderless::session::{Dependencies, Token};
pub use leaderless::staleness::AnswerTimes;
#[cfg(feature = "typed")]
#[cfg_attr(docsrs, doc(cfg(feature = "typed")))]
pub use leaderless::store::Typed;
pub use leaderless::version::{Ordinal, Stamp};
pub use leaderless::view::{Member, Owners, Placed, Strategy, View, Zone, ZonedRendezvous};
#[doc(alias = "consistency mode")]
pub use manner::Manner;
pub use manner::{Keyspace, MergeFn};
pub use quorate_core::{
    BootId, ClusterId, Core, Fingerprint, Liveness, NodeId, Outcome, Placement, Rng, StoreId, Time,
};
pub use storage::{
    MemoryStorage, Scanned, SimulatedStorage, StateName, Storage, StorageError, Tenant, Write,
};
#[cfg(feature = "redb")]
#[cfg_attr(docsrs, doc(cfg(feature = "redb")))]
pub use storage::{Redb, RedbOptions};
pub use work::{Finished, ReadId, Work};
#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
pub use {
    backup::{BackupError, BackupInfo, restore},
    driver::StopReason,
    leaderless::store::{
        Builder, Causal, Changed, Consensus, KeyspaceError, LastWriter, Page, QUORUM_PROTOCOL, Register,
        Session, Siblings, StartError, Store, StoreError,
    },
};

#[cfg(all(doctest, feature = "driver"))]
#[doc = include_str!("../README.md")]
struct Readme;

#[cfg(all(doctest, feature = "driver", feature = "redb"))]
#[doc = include_str!("../docs/operations.md")]
struct Operations;
