#![cfg_attr(feature = "wal", doc = include_str!("../README.md"))]
#![cfg_attr(not(feature = "wal"), doc = "Work queues and publish/subscribe with at-least-once delivery.")]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

pub mod broker;
#[cfg(feature = "conformance")]
pub mod conformance;
pub mod handle;
#[doc(hidden)]
pub mod internal;
pub mod manual;
#[cfg(feature = "jetstream")]
pub mod nats;
#[cfg(feature = "wal")]
pub mod salvage {
    //! What [`Embedded::salvage`](crate::Embedded::salvage) recovered from a damaged directory, and what it
    //! lost.

    pub use crate::embedded::{Loss, SalvageReport};
}
pub mod settings;

mod consumer;
mod embedded;
mod error;
mod group;
mod handover;
mod held;
#[cfg(feature = "jetstream")]
mod jetstream;
mod json;
mod message;
mod queue;
mod stored;
mod subject;
mod telemetry;
mod topic;
mod worker;

pub use broker::Broker;
#[doc(no_inline)]
pub use bytes::Bytes;
pub use consumer::{Consumer, Delivery};
pub use embedded::Embedded;
pub use error::{BoxError, Error};
pub use group::Group;
#[cfg(feature = "jetstream")]
pub use jetstream::JetStream;
pub use message::{Message, Payload, Raw};
pub use queue::Queue;
pub use quorate_core::{Outcome, Schema};
pub use quorate_driver::Handle;
pub use topic::Topic;
pub use worker::{Failure, Worker};
