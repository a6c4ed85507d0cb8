//! The interface of a storage backend. Applications use [`Queue`](crate::Queue) and [`Topic`](crate::Topic) instead.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;

use crate::error::{Error, Result, group_label};
use crate::{GroupConfig, Message, TopicConfig};

/// Stores topics and tracks what each consumer group has acknowledged.
///
/// A topic is a log of messages. Each of its groups receives every matching message at least once, and shares them
/// among its consumers. Names are 1 to 64 ASCII letters, digits, `-` and `_`.
///
/// Calls on a missing topic or group fail with [`Error::NotFound`]. A cancelled call may still take effect. The
/// `conformance` feature has a test suite for implementations.
#[async_trait]
pub trait Broker: Send + Sync + 'static {
    /// Creates a topic or updates its settings.
    async fn create_topic(&self, topic: &str, config: &TopicConfig) -> Result<()>;

    /// Deletes a topic with its messages and groups.
    async fn delete_topic(&self, topic: &str) -> Result<()>;

    /// Creates a group or updates its settings.
    async fn create_group(&self, topic: &str, group: &str, config: &GroupConfig) -> Result<()>;

    /// Deletes a group with its dead letters.
    async fn delete_group(&self, topic: &str, group: &str) -> Result<()>;

    /// Stores a message, unless its ID is a duplicate.
    async fn publish(&self, topic: &str, message: Message) -> Result<Published>;

    /// Joins a group as one consumer.
    async fn consume(&self, topic: &str, group: &str) -> Result<Arc<dyn Session>>;

    /// Lists up to `max` dead letters whose ID is above `after`, oldest first.
    async fn dead_letters(&self, topic: &str, group: &str, after: u64, max: usize)
    -> Result<Vec<DeadLetter>>;

    /// Removes a dead letter.
    async fn resolve(&self, topic: &str, group: &str, id: u64, resolution: Resolution) -> Result<()>;

    /// Reads a group's lag and counters.
    async fn stats(&self, topic: &str, group: &str) -> Result<Stats>;
}

/// One consumer's connection to its group, from [`Broker::consume`].
#[async_trait]
pub trait Session: Send + Sync + 'static {
    /// Waits for messages and leases 1 to `max` of them. Cancelling it loses no message.
    async fn fetch(&self, max: usize) -> Result<Vec<Lease>>;

    /// Ends or extends a lease.
    async fn settle(&self, lease: &Lease, settlement: Settlement) -> Result<()>;
}

/// A message that is hidden from the group's other consumers for a time.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Lease {
    /// The message, with its sequence number and attempt.
    pub message: Message,
    /// The group's visibility timeout.
    pub timeout: Duration,
    /// The broker's token for this delivery.
    pub receipt: Bytes,
    /// When the broker answered the fetch, if that can be long before the fetch is polled.
    pub(crate) sent: Option<tokio::time::Instant>,
}

impl Lease {
    /// Assembles a lease.
    pub fn new(message: Message, timeout: Duration, receipt: Bytes) -> Self {
        Self { message, timeout, receipt, sent: None }
    }
}

/// What a consumer does with a lease.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Settlement {
    /// The message is processed.
    Ack,
    /// Processing failed. The message is delivered again, or dead-lettered at the delivery limit.
    Nack {
        /// The wait before the next delivery, or `None` for the group's backoff.
        delay: Option<Duration>,
        /// The dead letter's reason if this was the last attempt.
        reason: String,
    },
    /// The consumer gives the message back unprocessed.
    Release,
    /// The visibility timeout starts again.
    Extend,
    /// The message goes to the dead-letter queue, with this reason.
    DeadLetter(String),
}

/// What becomes of a dead letter.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Resolution {
    /// It is appended to the topic again, for its group only and without deduplication.
    Replay,
    /// It is deleted.
    Discard,
}

/// The broker's confirmation that a message is stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Published {
    /// The message's position in the topic. For a duplicate, that of the original.
    pub sequence: u64,
    /// Whether a message with this ID was stored before, so that this one was not.
    pub duplicate: bool,
}

/// A message that a group gave up on.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
#[doc(alias("dlq", "poison message"))]
pub struct DeadLetter {
    /// Identifies it in its group. IDs are above 0 and increase, with gaps.
    pub id: u64,
    /// The undecoded message, with its original sequence number and its last attempt.
    pub message: Message,
    /// The last failure, cut to 512 bytes.
    pub reason: String,
}

impl DeadLetter {
    /// Assembles a dead letter.
    pub fn new(id: u64, message: Message, reason: String) -> Self {
        Self { id, message, reason }
    }

    pub(crate) fn shorten(reason: &str) -> &str {
        (0..=reason.len().min(512)).rev().find_map(|end| reason.get(..end)).unwrap_or_default()
    }

    pub(crate) fn missing(topic: &str, group: &str, id: u64) -> Error {
        Error::NotFound { what: format!("dead letter {id} of {}", group_label(topic, group)) }
    }

    pub(crate) fn full(topic: &str, group: &str) -> Error {
        Error::Full { what: format!("the dead-letter queue of {}", group_label(topic, group)) }
    }

    /// The reason if the last attempt was never settled.
    pub(crate) const EXHAUSTED: &str = "the delivery limit was reached without an acknowledgement";
}

/// A group's lag and counters.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Stats {
    /// Messages that the group has yet to acknowledge, including those in flight.
    #[doc(alias("backlog", "depth"))]
    pub lag: u64,
    /// Messages that are leased or waiting for a retry.
    pub in_flight: u64,
    /// Messages in the dead-letter queue.
    pub dead_letters: u64,
    /// Messages that retention removed before the group acknowledged them.
    pub dropped: u64,
    /// Publishes that found the topic full, counted by this [`Broker`] value since it was opened.
    pub rejected: u64,
}
