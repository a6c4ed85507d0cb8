//! CQRS and event sourcing: aggregates, event stores, projections, an outbox relay and an inbox.
//!
//! | Task | Type |
//! |---|---|
//! | Decide on events for a command | [`Aggregate`], [`Event`] |
//! | Run commands, with retries and snapshots | [`Repository`] |
//! | Append with an expected version, and read | [`EventStore`], [`store`] |
//! | Keep a read model, rebuild it, wait for a write | [`Projector`], [`MemoryView`], `sqlite::View` |
//! | Publish events to a broker | [`Relay`] |
//! | Apply a message once | `sqlite::Inbox`, [`CommandOptions::with_id`] |
//!
//! ```
//! use quorate_cqrs::{Aggregate, Event, EventStore, MemoryView, Projector, Repository};
//! use std::time::Duration;
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Booked(u32);
//! impl Event for Booked {}
//!
//! #[derive(Default)]
//! struct Flight(u32);
//!
//! impl Aggregate for Flight {
//!     const NAME: &str = "flight";
//!     type Command = u32;
//!     type Event = Booked;
//!     type Error = &'static str;
//!
//!     fn decide(&self, &seats: &u32) -> Result<Vec<Booked>, &'static str> {
//!         if seats <= 180 - self.0 { Ok(vec![Booked(seats)]) } else { Err("sold out") }
//!     }
//!
//!     fn apply(&mut self, Booked(seats): &Booked) {
//!         self.0 += seats;
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let store = EventStore::memory();
//! let sold = MemoryView::<u32>::new().on::<Flight>(|sold, _, Booked(seats)| *sold += seats);
//! let projector = Projector::start(&store, sold.clone());
//!
//! let flight = Repository::<Flight>::new(&store).execute("LH400", 2).await?;
//! projector.wait_for(flight.position, Duration::from_secs(5)).await?;
//! assert_eq!(sold.read(|sold| *sold), 2);
//! # Ok(())
//! # }
//! ```
//!
//! The features are `wal` (default), `jetstream`, `sqlite` and `sqlite-any`. The crate's `README.md` lists guarantees
//! and limits.
#![cfg_attr(docsrs, feature(doc_cfg))]

mod aggregate;
mod command_index;
mod commit;
mod error;
mod projection;
mod relay;
mod repository;
#[cfg(feature = "sqlite-any")]
pub mod sqlite;
pub mod store;

pub use aggregate::{Aggregate, Event};
pub use commit::{Checkpoint, Commit, StreamId};
pub use error::{BoxError, CommandError, Error};
pub use projection::{MemoryView, Projection, Projector};
pub use quorate_core::Outcome;
pub use relay::Relay;
pub use repository::{CommandOptions, Repository, Versioned};
#[doc(no_inline)]
pub use store::EventStore;

#[cfg(all(doctest, feature = "wal"))]
#[doc = include_str!("../README.md")]
struct Readme;
