#![cfg_attr(feature = "driver", doc = include_str!("../README.md"))]
#![cfg_attr(
    not(feature = "driver"),
    doc = "Key-value replication: leaderless, single-leader and multi-leader."
)]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

#[doc(inline)]
pub use quorate_multi_leader as multi_leader;
#[doc(inline)]
pub use quorate_quorum as quorum;
#[doc(inline)]
pub use quorate_single_leader as single_leader;
#[doc(inline)]
pub use quorate_storage as storage;

// Paths of earlier releases.
#[cfg(feature = "wal")]
#[doc(hidden)]
pub use quorum::hints::HintsOnDisk;
#[cfg(feature = "typed")]
#[doc(hidden)]
pub use quorum::keyspace::Typed;
#[cfg(feature = "redb")]
#[doc(hidden)]
pub use storage::Redb;
#[doc(hidden)]
pub use {
    quorate_core::{
        BootId, ClusterId, Core, Fingerprint, Liveness, NodeId, Outcome, Placement, Rng, StoreId, Time,
    },
    quorum::config::{AntiEntropy, AskFirst, Config, HandOff, Hedge, HintLimits, Repair, Start},
    quorum::error::{ConfigError, Error, Refusal},
    quorum::hints::{Delivery, Due, HintLog, HintsInMemory, KeptHint, Shelf},
    quorum::keyspace::{Conflict, Context, Keyspace, Manner},
    quorum::level::{Demand, Level, Levels, Shape, Sloppy},
    quorum::protocol::{
        Action, Answer, Ask, Body, CallId, Change, Done, Epoch, Failure, HintId, Input, Message, Node,
        Operation, OperationId, Ordinal, Output, Roster, Say, ScanId, Stamp, Success,
    },
    quorum::session::{Dependencies, Token},
    quorum::status::{AnswerTimes, Event, Progress, Status},
    quorum::view::{Member, Owners, Placed, Strategy, View, Zone, ZonedRendezvous},
    quorum::wire,
    storage::io::{Finished, ReadId, Urgency, Work, WriteId},
    storage::{
        Key, KeyspaceId, MemoryStorage, MergeFn, Recovered, Scanned, SimulatedStorage, StateName, Storage,
        StorageError, Tenant, Write, conformance, reconcile,
    },
};
#[cfg(feature = "driver")]
#[doc(hidden)]
pub use {
    quorum::error::{KeyspaceError, StartError, StopReason, StoreError},
    quorum::keyspace::{Causal, Changed, Consensus, LastWriter, Page, Register, Siblings},
    quorum::session::Session,
    quorum::{Builder, QUORUM_PROTOCOL, Store},
    storage::backup::{BackupError, restore},
};
