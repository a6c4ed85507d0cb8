//! The broker on NATS JetStream.

mod api;
mod format;
mod group;
mod session;
mod topic;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;

use self::api::{Api, unavailable};
use self::group::RemoteGroup;
use self::session::RemoteSession;
use self::topic::RemoteTopic;
use crate::broker::{Resolution, Session};
use crate::config::within;
use crate::error::{Error, Result, topic_label};
use crate::subject::check_name;
use crate::{Broker, DeadLetter, GroupConfig, Message, Outcome, Published, Stats, TopicConfig};

/// A [`Broker`] on NATS JetStream 2.9 or later, which many processes can share. Clones share a connection.
///
/// A publish returns once a majority of the topic's replicas have written the message. NATS does not sync it to disk
/// first. Calls retry through leader elections, except a publish without an [`id`](Message::id) whose outcome is
/// unknown.
///
/// ```no_run
/// use std::sync::Arc;
/// use quorate_messaging::{JetStream, Queue};
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), quorate_messaging::Error> {
/// let broker = Arc::new(JetStream::connect("nats://127.0.0.1:4222").await?);
/// Queue::open(broker, "thumbnails").await?.send("cat.png".to_owned()).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[doc(alias = "nats")]
pub struct JetStream {
    api: Arc<Api>,
    topics: Arc<Mutex<BTreeMap<String, Arc<RemoteTopic>>>>,
}

/// Settings of a [`JetStream`] broker.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct JetStreamConfig {
    /// The prefix of stream names and subjects, which keeps applications on one cluster apart: 1 to 64 ASCII letters,
    /// digits, `-` and `_`. Default: `quorate`.
    pub namespace: String,
    /// The copies of each topic: 1 to 5. That many servers must be up to create one. Default: `None`, which gives a new
    /// topic 3 on a cluster and 1 on a single server, and leaves an existing topic as it is.
    pub replicas: Option<usize>,
    /// The wait for one answer: 1 ms to 1 hour. Raise it on a slow link. Default: 2 s.
    pub request_timeout: Duration,
    /// How long a request is retried before [`Error::Unavailable`]: `request_timeout` to 1 hour. A call can make
    /// several requests. Default: 30 s, which covers a leader election.
    pub retry_timeout: Duration,
}

impl Default for JetStreamConfig {
    fn default() -> Self {
        let (request_timeout, retry_timeout) = (Duration::from_secs(2), Duration::from_secs(30));
        Self { namespace: "quorate".to_owned(), replicas: None, request_timeout, retry_timeout }
    }
}

impl JetStream {
    /// Connects to one of a comma-separated list of server URLs, with the default settings.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a malformed URL, or [`Error::Unavailable`] if no server accepts the connection.
    pub async fn connect(urls: &str) -> Result<Self> {
        let servers: Result<Vec<async_nats::ServerAddr>, _> =
            urls.split(',').map(|url| url.trim().parse()).collect();
        let servers = servers.map_err(|error| Error::Invalid { field: "urls", reason: error.to_string() })?;
        let client =
            async_nats::connect(servers).await.map_err(|error| unavailable(Outcome::NotDone, error))?;
        Self::with_client(client, JetStreamConfig::default())
    }

    /// Uses a connected async-nats 0.46 client, for example one with credentials or TLS.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a bad setting, or if the client has not connected yet.
    pub fn with_client(client: async_nats::Client, config: JetStreamConfig) -> Result<Self> {
        let hour = Duration::from_secs(3600);
        check_name("namespace", &config.namespace)?;
        within("replicas", config.replicas.unwrap_or(1), 1..=5)?;
        within("request_timeout", config.request_timeout, Duration::from_millis(1)..=hour)?;
        within("retry_timeout", config.retry_timeout, config.request_timeout..=hour)?;
        crate::error::ensure(client.server_info().max_payload > 0, "client", || {
            "it has not connected yet".to_owned()
        })?;
        Ok(Self { api: Arc::new(Api { client, config }), topics: Arc::default() })
    }

    fn topic(&self, name: &str) -> Result<Arc<RemoteTopic>> {
        let mut topics = self.topics.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(topic) = topics.get(name) {
            return Ok(Arc::clone(topic));
        }
        check_name("topic", name).map_err(|_| Error::NotFound { what: topic_label(name) })?;
        let topic = Arc::new(RemoteTopic::new(Arc::clone(&self.api), name));
        topics.insert(name.to_owned(), Arc::clone(&topic));
        Ok(topic)
    }

    async fn group(&self, topic: &str, group: &str) -> Result<RemoteGroup> {
        RemoteGroup::load(self.topic(topic)?, group).await
    }
}

#[async_trait]
impl Broker for JetStream {
    async fn create_topic(&self, topic: &str, config: &TopicConfig) -> Result<()> {
        check_name("topic", topic)?;
        self.topic(topic)?.create(config).await
    }

    async fn delete_topic(&self, topic: &str) -> Result<()> {
        let deleted = self.topic(topic)?.delete().await;
        self.topics.lock().unwrap_or_else(PoisonError::into_inner).remove(topic);
        deleted
    }

    async fn create_group(&self, topic: &str, group: &str, config: &GroupConfig) -> Result<()> {
        RemoteGroup::create(self.topic(topic)?, group, config.clone()).await
    }

    async fn delete_group(&self, topic: &str, group: &str) -> Result<()> {
        self.group(topic, group).await?.delete().await
    }

    async fn publish(&self, topic: &str, message: Message) -> Result<Published> {
        self.topic(topic)?.publish(&message, &format::headers(&message)).await
    }

    async fn consume(&self, topic: &str, group: &str) -> Result<Arc<dyn Session>> {
        Ok(Arc::new(RemoteSession::start(self.group(topic, group).await?).await?))
    }

    async fn dead_letters(
        &self,
        topic: &str,
        group: &str,
        after: u64,
        max: usize,
    ) -> Result<Vec<DeadLetter>> {
        self.group(topic, group).await?.dead_letters(after, max).await
    }

    async fn resolve(&self, topic: &str, group: &str, id: u64, resolution: Resolution) -> Result<()> {
        self.group(topic, group).await?.resolve(id, resolution).await
    }

    async fn stats(&self, topic: &str, group: &str) -> Result<Stats> {
        self.group(topic, group).await?.stats().await
    }
}
