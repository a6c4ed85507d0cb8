use std::sync::Arc;

use crate::error::Result;
use crate::{
    Broker, Consumer, Group, GroupConfig, Message, Payload, Published, Retention, Topic, TopicConfig, Worker,
};

/// A work queue: each message goes to one consumer at a time, until one acknowledges it. Clones are cheap.
///
/// It is a [`Topic`] with [`Retention::UntilAcked`] and one [`Group`], named `workers`.
#[derive(Debug)]
#[doc(alias("job queue", "task queue", "work queue"))]
pub struct Queue<T> {
    group: Group<T>,
}

impl<T: Payload> Queue<T> {
    /// Creates or opens a queue, and gives it the default settings.
    ///
    /// # Errors
    /// As [`open_with`](Self::open_with).
    pub async fn open(broker: Arc<dyn Broker>, name: &str) -> Result<Self> {
        Self::open_with(broker, name, TopicConfig::default(), GroupConfig::default()).await
    }

    /// Creates or opens a queue, and gives it these settings. Producers and workers should pass the same ones.
    ///
    /// # Errors
    /// [`Error::Invalid`](crate::Error::Invalid) for a bad name or setting, or for a filter or start other than the
    /// default. [`Error::Conflict`](crate::Error::Conflict) if the name belongs to a topic or the order differs.
    pub async fn open_with(
        broker: Arc<dyn Broker>,
        name: &str,
        mut storage: TopicConfig,
        delivery: GroupConfig,
    ) -> Result<Self> {
        storage.retention = Retention::UntilAcked;
        delivery.validate()?;
        storage.check_group(&delivery, 0)?;
        let topic = Topic::open_with(broker, name, storage).await?;
        Ok(Self { group: topic.group_with("workers", delivery).await? })
    }

    /// Stores a message that has only a body.
    ///
    /// # Errors
    /// As [`Topic::publish`].
    #[doc(alias = "enqueue")]
    pub async fn send(&self, body: T) -> Result<Published> {
        self.publish(Message::new(body)).await
    }

    /// Stores a message. A cancelled call may still store it.
    ///
    /// # Errors
    /// As [`Topic::publish`].
    pub async fn publish(&self, message: Message<T>) -> Result<Published> {
        self.topic().publish(message).await
    }

    /// A stream of deliveries, which the caller acknowledges.
    pub fn consumer(&self) -> Consumer<T> {
        self.group.consumer()
    }

    /// A loop that runs a handler for each message and acknowledges it.
    pub fn worker(&self) -> Worker<T> {
        self.group.worker()
    }

    /// The queue's group, which has its statistics and dead letters.
    pub fn group(&self) -> &Group<T> {
        &self.group
    }

    /// The queue's topic.
    pub fn topic(&self) -> &Topic<T> {
        &self.group.topic
    }
}

impl<T> Clone for Queue<T> {
    fn clone(&self) -> Self {
        Self { group: self.group.clone() }
    }
}
