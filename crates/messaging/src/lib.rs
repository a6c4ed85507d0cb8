//! Work queues and publish/subscribe with at-least-once delivery. The same code runs in memory, on a write-ahead log
//! and on NATS JetStream.
//!
//! | Task | Type |
//! |---|---|
//! | Choose where messages are stored | [`Embedded`], `JetStream`, or your own [`Broker`] |
//! | Hand each job to one worker | [`Queue`] |
//! | Send each event to several services | [`Topic`], [`Group`] |
//! | Process messages | [`Worker`], or the [`Consumer`] stream |
//! | Run a job later | [`Queue::publish_after`], [`Queue::publish_at`] |
//! | Inspect or clear a backlog | [`Group::list`], [`Group::oldest_age`], [`Group::purge`] |
//! | Inspect and replay failed messages | [`Group::dead_letters`], [`Group::replay`], [`Group::replay_all`] |
//!
//! ```
//! use std::sync::Arc;
//! use quorate_messaging::{Embedded, Message, Queue};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), quorate_messaging::Error> {
//! let emails = Queue::<String>::attach(Arc::new(Embedded::memory()), "emails").await?;
//! emails.publish(Message::new("ada@example.com".to_owned()).with_id("welcome-17")).await?;
//!
//! let delivery = emails.consumer().receive().await?;
//! assert_eq!(delivery.body, "ada@example.com");
//! delivery.ack().await?;
//! # Ok(())
//! # }
//! ```
//!
//! The features are `wal` (default), `jetstream`, `metrics` and `conformance`. The crate's `README.md` lists
//! guarantees, limits and the differences between the brokers.
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

pub mod broker;
mod config;
#[cfg(feature = "conformance")]
pub mod conformance;
mod consumer;
mod embedded;
mod error;
mod group;
mod handover;
#[cfg(feature = "jetstream")]
mod jetstream;
mod message;
#[cfg(feature = "jetstream")]
pub mod nats;
mod queue;
mod stored;
mod subject;
mod telemetry;
mod topic;
mod worker;

pub use broker::{Broker, DeadLetter, Published, Stats};
#[doc(no_inline)]
pub use bytes::Bytes;
pub use config::{GroupConfig, Order, Overflow, Retention, Start, TopicConfig};
pub use consumer::{Consumer, Delivery};
pub use embedded::Embedded;
#[cfg(feature = "wal")]
pub use embedded::{Loss, SalvageReport};
pub use error::{BoxError, Error};
pub use group::Group;
#[cfg(feature = "jetstream")]
pub use jetstream::{JetStream, JetStreamConfig};
pub use message::{Message, Payload, Raw};
pub use queue::Queue;
pub use quorate_core::Outcome;
pub use topic::Topic;
pub use worker::{Failure, Worker};

#[cfg(all(doctest, feature = "wal"))]
#[doc = include_str!("../README.md")]
struct Readme;

#[cfg(all(doctest, feature = "wal"))]
#[doc = include_str!("../docs/operations.md")]
struct Operations;
