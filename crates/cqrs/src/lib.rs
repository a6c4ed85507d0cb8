#![cfg_attr(feature = "wal", doc = include_str!("../README.md"))]
#![cfg_attr(
    not(feature = "wal"),
    doc = "CQRS and event sourcing: aggregates, event stores, projections, an outbox relay and an inbox."
)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod aggregate;
mod command_index;
mod commit;
mod compat;
mod error;
pub mod handle;
pub mod manual;
mod projection;
mod relay;
mod repository;
mod snapshot;
#[cfg(feature = "sqlite")]
pub mod sqlite;
pub mod store;
mod upcast;

pub use aggregate::{Aggregate, Event};
pub use commit::{Checkpoint, Commit, StreamId};
pub use error::{BoxError, CommandError, Error};
pub use projection::{MemoryView, Projection, Projector};
pub use quorate_core::{Outcome, Schema};
pub use quorate_driver::Handle;
pub use relay::Relay;
pub use repository::{CommandOptions, Repository, Versioned};
#[doc(no_inline)]
pub use store::EventStore;
