#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod clock;
mod compare;
mod config;
pub mod conformance;
mod coordinate;
mod damage;
#[cfg(feature = "driver")]
mod driver;
mod error;
mod fill;
mod handoff;
mod hints;
mod io;
mod key;
mod level;
mod manner;
mod message;
pub mod multi_leader;
mod node;
mod operation;
mod outbox;
pub mod reconcile;
mod record;
mod replica;
mod roster;
mod send;
mod session;
pub mod single_leader;
mod staleness;
mod storage;
#[cfg(feature = "driver")]
mod store;
mod survey;
mod tail;
mod tally;
mod tombstones;
mod version;
mod view;
pub mod wire;
mod work;

pub use config::{AntiEntropy, AskFirst, Config, HandOff, Hedge, HintLimits, Repair, Start};
pub use error::{ConfigError, Error, Refusal};
#[cfg(feature = "wal")]
#[cfg_attr(docsrs, doc(cfg(feature = "wal")))]
pub use hints::HintsOnDisk;
pub use hints::{Delivery, Due, HintLog, HintsInMemory, KeptHint, Shelf};
pub use io::{Event, HintId, Input, Output, Recovered, ScanId, Urgency, WriteId};
pub use key::{Key, KeyspaceId};
pub use level::{Demand, Level, Levels, Shape, Sloppy};
pub use manner::{Keyspace, Manner, MergeFn};
pub use message::{Answer, Ask, Body, CallId, Epoch, Message, Roster, Say};
pub use node::{Node, Status};
pub use operation::{Action, Change, Conflict, Context, Done, Failure, Operation, OperationId, Success};
pub use quorate_core::{
    BootId, ClusterId, Core, Fingerprint, Liveness, NodeId, Outcome, Placement, Rng, StoreId, Time,
};
pub use session::{Dependencies, Token};
pub use staleness::AnswerTimes;
#[cfg(feature = "redb")]
#[cfg_attr(docsrs, doc(cfg(feature = "redb")))]
pub use storage::Redb;
pub use storage::{
    MemoryStorage, Scanned, SimulatedStorage, StateName, Storage, StorageError, Tenant, Write,
};
pub use version::{Ordinal, Stamp};
pub use view::{Member, Owners, Placed, Strategy, View, Zone, ZonedRendezvous};
pub use work::{Finished, ReadId, Work};
#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
pub use {
    driver::StopReason,
    store::{
        Builder, Causal, Changed, Consensus, KeyspaceError, LastWriter, QUORUM_PROTOCOL, Register, Session,
        Siblings, StartError, Store, StoreError,
    },
};
