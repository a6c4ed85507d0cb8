//! The event store on NATS JetStream.
//!
//! A commit is one message, its stream is the subject, and its position is the sequence number. Reads ask the
//! stream's leader for single messages, so the store needs no consumers.

use async_nats::header::{NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, NATS_MESSAGE_ID};
use async_nats::jetstream::message::StreamMessage;
use async_nats::{Client, HeaderMap};
use async_trait::async_trait;
use futures_util::{StreamExt, TryStreamExt, stream};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_core::Outcome;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::Backend;
use crate::{Commit, Error, StreamId};

mod api;
mod config;
use api::{Api, Failure, Select};
pub use config::JetStreamConfig;

/// The backend on NATS JetStream 2.9 or later, which any number of processes can share.
///
/// ```no_run
/// use quorate_cqrs::store::{EventStore, JetStream, JetStreamConfig};
///
/// # async fn connect() -> Result<(), Box<dyn std::error::Error>> {
/// let client = async_nats::connect("nats://127.0.0.1:4222").await?;
/// let store = EventStore::new(JetStream::connect(client, JetStreamConfig::new("shop")).await?);
/// # Ok(())
/// # }
/// ```
///
/// Calls are retried through a reconnection or a leader change, up to the [timeout](JetStreamConfig::with_timeout).
/// A retried append is stored once. Loading an aggregate takes one round trip for each commit since its snapshot.
#[derive(Debug)]
pub struct JetStream {
    api: Api,
    config: JetStreamConfig,
    changes: watch::Sender<()>,
    notifier: JoinHandle<()>,
}

impl JetStream {
    /// Creates the store's two JetStream streams, or checks those that exist.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a bad setting, or if an existing stream belongs to something else, has another number
    /// of replicas than was set, or could discard events. [`Error::Storage`] if the server refuses or does not answer in time.
    pub async fn connect(client: Client, config: JetStreamConfig) -> Result<Self, Error> {
        config.validate()?;
        let api = Api::new(client.clone(), config.timeout);
        for wanted in config.streams() {
            let found = api.retry(|| api.get_or_create(&wanted)).await.map_err(Failure::not_done)?;
            config::check(&wanted, &found)?;
        }
        let subscription = client.subscribe(config.subject("stored", ">")).await;
        let mut stored = subscription.map_err(|error| Error::storage(Outcome::NotDone, error))?;
        let changes = watch::Sender::default();
        let sender = changes.clone();
        let notifier = tokio::spawn(async move {
            while stored.next().await.is_some() {
                sender.send_replace(());
            }
        });
        Ok(Self { api, config, changes, notifier })
    }

    fn subject(&self, stream: &StreamId) -> String {
        self.config.subject("events", &format!("{}.{}", escape(stream.aggregate()), escape(stream.id())))
    }

    async fn commit(&self, select: Select<'_>) -> Result<Option<Commit>, Error> {
        let message = self.api.retry(|| self.api.get(&self.config.name, select)).await;
        message.map_err(Failure::not_done)?.as_ref().map(decode).transpose()
    }

    /// Reads a position that is known to exist. A new leader may need a moment until it has it.
    async fn existing(&self, position: u64) -> Result<Commit, Error> {
        let get = || async {
            let message = self.api.get(&self.config.name, Select::Sequence(position)).await?;
            message.ok_or_else(|| {
                Failure::Transient(format!("the commit at position {position} is missing").into())
            })
        };
        decode(&self.api.retry(get).await.map_err(Failure::not_done)?)
    }

    /// Offers a commit as the successor of the one at position `last`, and returns the commit that became that.
    async fn offer(&self, subject: &str, last: u64, commit: &Commit) -> Result<Commit, Failure> {
        // Clustered servers up to at least 2.9.20 check the expected sequence only before they replicate a message,
        // so two concurrent appends can both pass. Equal message IDs make the server drop the second of them.
        let mut headers = HeaderMap::new();
        headers.insert(NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, last.to_string());
        // They also find headers by substring search, so an ID must not be able to spell a header's name.
        headers.insert(NATS_MESSAGE_ID, format!("{subject}.{last}").replace('-', "%2D"));
        if let Some(position) = self.api.publish(subject, headers, commit.to_bytes()).await? {
            return Ok(commit.clone().at(position));
        }
        // The winner may be an earlier attempt of this call.
        let winner = self.api.get(&self.config.name, Select::Next(subject, last + 1)).await?;
        let winner =
            winner.ok_or_else(|| Failure::Transient("a concurrent append is still in flight".into()))?;
        decode(&winner).map_err(|error| Failure::Transient(error.into()))
    }
}

#[async_trait]
impl Backend for JetStream {
    async fn append(&self, commit: &Commit) -> Result<u64, Error> {
        self.api.check_size(&commit.to_bytes())?;
        let subject = self.subject(commit.stream());
        let last = self.commit(Select::Last(&subject)).await?;
        commit.check_version(last.as_ref().map_or(0, Commit::version))?;
        let last = last.as_ref().map_or(0, Commit::position);
        let winner =
            self.api.retry(|| self.offer(&subject, last, commit)).await.map_err(Failure::of_write)?;
        if winner.checkpoint().commit_id() == commit.checkpoint().commit_id() {
            Ok(winner.position())
        } else {
            Err(commit.conflict(winner.version()))
        }
    }

    async fn read_stream(
        &self,
        stream: &StreamId,
        mut from: u64,
        limit: usize,
    ) -> Result<Vec<Commit>, Error> {
        let (subject, mut commits) = (self.subject(stream), Vec::new());
        while commits.len() < limit {
            let Some(commit) = self.commit(Select::Next(&subject, from)).await? else { break };
            from = commit.position() + 1;
            commits.push(commit);
        }
        Ok(commits)
    }

    async fn read_all(&self, from: u64, limit: usize) -> Result<Vec<Commit>, Error> {
        let positions = (from..=self.head().await?).take(limit);
        stream::iter(positions)
            .map(|position| self.existing(position))
            .buffered(READS_MAX)
            .try_collect()
            .await
    }

    async fn head(&self) -> Result<u64, Error> {
        let info = self.api.retry(|| self.api.info(&self.config.name)).await.map_err(Failure::not_done)?;
        Ok(info.state.last_sequence)
    }

    fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    async fn put(&self, key: &str, value: Vec<u8>) -> Result<(), Error> {
        self.api.check_size(&value)?;
        let subject = self.config.subject("values", &escape(key));
        let publish = || self.api.publish(&subject, HeaderMap::new(), value.clone());
        self.api.retry(publish).await.map(drop).map_err(Failure::of_write)
    }

    async fn get(&self, key: &str) -> Result<Option<Vec<u8>>, Error> {
        let (stream, subject) = (self.config.values_stream(), self.config.subject("values", &escape(key)));
        let message = self.api.retry(|| self.api.get(&stream, Select::Last(&subject))).await;
        Ok(message.map_err(Failure::not_done)?.map(|message| message.payload.into()))
    }
}

impl Drop for JetStream {
    fn drop(&mut self) {
        self.notifier.abort();
    }
}

fn decode(message: &StreamMessage) -> Result<Commit, Error> {
    Commit::from_bytes(message.sequence, &message.payload)
}

/// Makes any text one subject token, without wildcards, separators or white space.
fn escape(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// The requests that one read has in flight.
const READS_MAX: usize = 32;
