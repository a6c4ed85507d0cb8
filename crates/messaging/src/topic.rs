use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use crate::broker::Resolution;
use crate::error::{Error, Result};
use crate::{
    Broker, Consumer, DeadLetter, GroupConfig, Message, Payload, Published, Stats, TopicConfig, Worker,
    telemetry,
};

/// Publish/subscribe: a log of messages that each [`Group`] reads at its own pace. Clones are cheap.
///
/// ```
/// use std::sync::Arc;
/// use quorate_messaging::{Embedded, GroupConfig, Message, Topic};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), quorate_messaging::Error> {
/// let orders = Topic::<u64>::open(Arc::new(Embedded::memory()), "orders").await?;
/// orders.publish(Message::new(7).with_subject("us.created")).await?;
/// orders.publish(Message::new(8).with_subject("eu.created")).await?;
///
/// let mut config = GroupConfig::default();
/// config.filter = "eu.*".to_owned();
/// let vat = orders.group_with("vat", config).await?;
/// assert_eq!(vat.consumer().receive().await?.body, 8);
/// # Ok(())
/// # }
/// ```
#[doc(alias("pubsub", "stream"))]
pub struct Topic<T> {
    pub(crate) broker: Arc<dyn Broker>,
    name: Arc<str>,
    body: PhantomData<fn(T) -> T>,
}

impl<T: Payload> Topic<T> {
    /// Creates or opens a topic, and gives it the default settings.
    ///
    /// # Errors
    /// As [`open_with`](Self::open_with).
    pub async fn open(broker: Arc<dyn Broker>, name: &str) -> Result<Self> {
        Self::open_with(broker, name, TopicConfig::default()).await
    }

    /// Creates or opens a topic, and gives it these settings.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a bad name or setting, or [`Error::Conflict`] if the name belongs to a queue.
    pub async fn open_with(broker: Arc<dyn Broker>, name: &str, config: TopicConfig) -> Result<Self> {
        broker.create_topic(name, &config).await?;
        Ok(Self { broker, name: name.into(), body: PhantomData })
    }

    /// Stores a message. A cancelled call may still store it.
    ///
    /// # Errors
    /// [`Error::BadSubject`], [`Error::Invalid`], [`Error::Encode`] or [`Error::TooLarge`] for a bad message.
    /// [`Error::Full`] or [`Error::DiskFull`] if there is no room.
    pub async fn publish(&self, message: Message<T>) -> Result<Published> {
        let body = message.body.encode().map_err(|error| Error::Encode(error.into()))?;
        self.broker.publish(&self.name, message.with_body(body)).await
    }

    /// Creates or opens a durable consumer group, and gives it the default settings.
    ///
    /// # Errors
    /// As [`group_with`](Self::group_with).
    #[doc(alias = "subscribe")]
    pub async fn group(&self, name: &str) -> Result<Group<T>> {
        self.group_with(name, GroupConfig::default()).await
    }

    /// Creates or opens a durable consumer group, and gives it these settings.
    ///
    /// # Errors
    /// [`Error::Invalid`], [`Error::BadSubject`], or [`Error::Conflict`] if it exists with another filter or order.
    pub async fn group_with(&self, name: &str, config: GroupConfig) -> Result<Group<T>> {
        self.broker.create_group(&self.name, name, &config).await?;
        Ok(Group { topic: self.clone(), name: name.into() })
    }

    /// Deletes the topic with its messages and groups.
    pub async fn delete(self) -> Result<()> {
        self.broker.delete_topic(&self.name).await
    }
}

impl<T> Topic<T> {
    /// The topic's name.
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl<T> Clone for Topic<T> {
    fn clone(&self) -> Self {
        Self { broker: Arc::clone(&self.broker), name: Arc::clone(&self.name), body: PhantomData }
    }
}

impl<T> fmt::Debug for Topic<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Topic").field(&self.name).finish()
    }
}

/// A durable consumer group: a position in a [`Topic`], shared by any number of consumers. Clones are cheap.
///
/// A group lasts until it is [deleted](Self::delete). Under [`Overflow::Reject`](crate::Overflow::Reject), an
/// abandoned group eventually fills its topic.
#[derive(Debug)]
#[doc(alias("subscription", "consumer group"))]
pub struct Group<T> {
    pub(crate) topic: Topic<T>,
    name: Arc<str>,
}

impl<T: Payload> Group<T> {
    /// The group's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// A stream of deliveries, which the caller acknowledges.
    pub fn consumer(&self) -> Consumer<T> {
        Consumer::new(self.clone())
    }

    /// A loop that runs a handler for each message and acknowledges it.
    pub fn worker(&self) -> Worker<T> {
        Worker::new(self.clone())
    }

    /// Reads the group's lag and counters. With the `metrics` feature, it also updates their gauges.
    pub async fn stats(&self) -> Result<Stats> {
        let stats = self.topic.broker.stats(self.topic.name(), &self.name).await?;
        telemetry::record_stats(self.topic.name(), &self.name, &stats);
        Ok(stats)
    }

    /// Lists up to `max` dead letters whose ID is above `after`, oldest first. Start with 0.
    pub async fn dead_letters(&self, after: u64, max: usize) -> Result<Vec<DeadLetter>> {
        self.topic.broker.dead_letters(self.topic.name(), &self.name, after, max).await
    }

    /// Moves a dead letter to the end of the topic, where only this group receives it. It gets a new sequence number,
    /// and its attempts start at 1.
    ///
    /// # Errors
    /// [`Error::NotFound`], or [`Error::Full`], which keeps the dead letter.
    #[doc(alias = "redrive")]
    pub async fn replay(&self, id: u64) -> Result<()> {
        self.topic.broker.resolve(self.topic.name(), &self.name, id, Resolution::Replay).await
    }

    /// Deletes a dead letter.
    ///
    /// # Errors
    /// [`Error::NotFound`].
    pub async fn discard(&self, id: u64) -> Result<()> {
        self.topic.broker.resolve(self.topic.name(), &self.name, id, Resolution::Discard).await
    }

    /// Deletes the group with its position and dead letters. To rewind a group, delete it and create it with another
    /// [`start`](GroupConfig::start).
    pub async fn delete(self) -> Result<()> {
        self.topic.broker.delete_group(self.topic.name(), &self.name).await
    }
}

impl<T> Clone for Group<T> {
    fn clone(&self) -> Self {
        Self { topic: self.topic.clone(), name: Arc::clone(&self.name) }
    }
}
