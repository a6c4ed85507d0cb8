//! The event store on NATS JetStream.
//!
//! A commit is one message, its stream is the subject, and its position is the sequence number. Reads ask the
//! stream's leader for single messages, so the store needs no consumers.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::try_join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_core::Outcome;
use quorate_messaging::internal::in_abortable_task;
use quorate_messaging::nats::Connection;
use quorate_messaging::nats::api::{Api, Failure, Retry, Select, StreamInfo, StreamState, Updates};
use quorate_messaging::nats::async_nats::HeaderMap;
use quorate_messaging::nats::async_nats::jetstream::ErrorCode;
use quorate_messaging::nats::async_nats::jetstream::message::StreamMessage;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::{Availability, Backend};
use crate::{Commit, Error, StreamId};

mod config;
mod limiter;
mod search;
pub use config::JetStreamConfig;
use limiter::Limiter;
use search::Search;

/// The backend on NATS JetStream 2.9 or later, which any number of processes can share.
///
/// ```no_run
/// use quorate_cqrs::store::nats::Connection;
/// use quorate_cqrs::store::{EventStore, JetStream, JetStreamConfig};
///
/// # async fn connect() -> Result<(), Box<dyn std::error::Error>> {
/// let connection = Connection::connect("nats://127.0.0.1:4222").await?;
/// let store = EventStore::new(JetStream::open(connection, JetStreamConfig::new("shop")).await?);
/// # Ok(())
/// # }
/// ```
///
/// Calls are retried through a reconnection or a leader change, up to the
/// [timeout](JetStreamConfig::with_timeout). A retried append is stored once. Loading an aggregate takes a
/// request for each commit since its snapshot, and sends them concurrently.
#[derive(Debug)]
pub struct JetStream {
    api: Arc<Api>,
    config: JetStreamConfig,
    changes: watch::Sender<()>,
    notifier: JoinHandle<()>,
    limiter: Arc<Limiter>,
    has_value_limit: bool,
}

impl JetStream {
    /// Creates the store's two JetStream streams, or checks those that exist. It takes a [`Connection`] or an
    /// async-nats client.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a bad setting, or if an existing stream belongs to something else, has another
    /// number of replicas than was set, or could discard events. [`Error::Storage`] if the server refuses or
    /// does not answer in time.
    pub async fn open(connection: impl Into<Connection>, config: JetStreamConfig) -> Result<Self, Error> {
        config.validate()?;
        let api = Api::new(connection.into(), config.timeout.min(REQUEST_TIMEOUT), config.timeout);
        let mut has_value_limit = false;
        for wanted in config.streams() {
            let found = api.ensure_stream(&wanted, Updates::Never).await.map_err(|failure| {
                if !failure.is(&[ErrorCode::STREAM_MAX_BYTES_REQUIRED]) {
                    return read_error(failure);
                }
                let reason = "the NATS account requires a limit; set one with `with_bytes_max`".to_owned();
                Error::Invalid { field: "bytes_max", reason }
            })?;
            config::check(&wanted, &found)?;
            has_value_limit = found.max_bytes > 0 || found.max_msgs > 0;
        }
        let mut stored = api.subscribe(config.subject("stored", ">")).await.map_err(read_error)?;
        let changes = watch::Sender::default();
        let sender = changes.clone();
        let notifier = tokio::spawn(async move {
            while stored.next().await.is_some() {
                sender.send_replace(());
            }
        });
        let api = Arc::new(api);
        let limiter = Arc::new(Limiter::new(Arc::clone(&api), config.clone()));
        Ok(Self { api, config, changes, notifier, limiter, has_value_limit })
    }

    fn subject(&self, stream: &StreamId) -> String {
        self.config.subject("events", &format!("{}.{}", escape(stream.aggregate()), escape(stream.id())))
    }

    async fn info(&self) -> Result<StreamInfo, Error> {
        self.api.info(&self.config.name).await.map_err(read_error)
    }

    async fn commit(&self, select: Select<'_>) -> Result<Option<Commit>, Error> {
        self.api.get(&self.config.name, select).await.map_err(read_error)?.as_ref().map(decode).transpose()
    }

    /// Reads a commit that is known to exist: the one at `position`, or the first on `subject` from there.
    async fn existing(&self, subject: Option<&str>, position: u64) -> Result<Commit, Error> {
        let read = Arc::clone(&self.limiter).read(subject.map(str::to_owned), position);
        in_abortable_task(read).await.map_err(|error| Error::storage(Outcome::NotDone, error))?
    }

    /// Fails if the server has deleted commits from this position on. Its limits delete the oldest first.
    fn check_complete(&self, info: &StreamInfo, from: u64) -> Result<(), Error> {
        let StreamState { first_seq, last_seq, messages, .. } = info.state;
        let has_gaps = !info.config.deny_delete && first_seq + messages <= last_seq;
        if first_seq <= from && !has_gaps {
            return Ok(());
        }
        let name = &self.config.name;
        let lost = last_seq.saturating_sub(messages);
        let reason = format!("the JetStream stream {name} has lost {lost} commits; restore it from a backup");
        Err(Error::Corrupt { reason })
    }

    /// A server closes the connection of a client that exceeds its `max_payload`.
    fn check_size(&self, bytes: usize) -> Result<(), Error> {
        let limit = self.api.payload_max();
        let max = limit.saturating_sub(HEADER_BYTES_MAX);
        if limit == 0 || bytes <= max { Ok(()) } else { Err(Error::TooLarge { bytes, max }) }
    }
}

#[async_trait]
impl Backend for JetStream {
    async fn append(&self, commit: &Commit) -> Result<u64, Error> {
        let subject = self.subject(commit.stream());
        let bytes = commit.to_bytes().len();
        self.check_size(bytes)?;
        // At `max_bytes`, older servers leave their overhead out when they admit a message, and then delete
        // the oldest one to fit it in. So the client checks the size, and makes the append fail if another
        // has come between.
        let can_delete = !self.api.is_at_least([2, 10, 5]);
        let info = async {
            if can_delete || commit.expected_version() == 0 { self.info().await.map(Some) } else { Ok(None) }
        };
        let (last, info) = tokio::try_join!(self.commit(Select::Last(&subject)), info)?;
        if let (None, Some(info)) = (&last, &info) {
            self.check_complete(info, 1)?;
        }
        commit.check_version(last.as_ref().map_or(0, Commit::version))?;
        let last = last.as_ref().map_or(0, Commit::position);
        let is_sized = can_delete && info.is_some_and(|info| info.config.max_bytes > 0);
        let append = Arc::clone(&self.limiter).append(subject, last, commit.clone(), bytes, is_sized);
        let winner =
            in_abortable_task(append).await.map_err(|error| Error::storage(Outcome::Unknown, error))??;
        if winner.checkpoint().commit_id() == commit.checkpoint().commit_id() {
            Ok(winner.position())
        } else {
            Err(commit.conflict(winner.version()))
        }
    }

    async fn read_stream(&self, stream: &StreamId, from: u64, limit: usize) -> Result<Vec<Commit>, Error> {
        let subject = self.subject(stream);
        let last = async { if limit > 1 { self.commit(Select::Last(&subject)).await } else { Ok(None) } };
        let (first, last) = tokio::try_join!(self.commit(Select::Next(&subject, from)), last)?;
        if from == 1 && first.as_ref().is_none_or(|first| first.expected_version() > 0) {
            self.check_complete(&self.info().await?, from)?;
        }
        let Some(first) = first else { return Ok(Vec::new()) };
        let mut search = Search::new(first, last, limit);
        loop {
            let probes = search.probes(READS_MAX);
            if probes.is_empty() {
                return Ok(search.finish());
            }
            let found = try_join_all(probes.iter().map(|&from| self.existing(Some(&subject), from))).await?;
            probes.into_iter().zip(found).for_each(|(from, commit)| search.add(from, commit));
        }
    }

    async fn read_all(&self, from: u64, limit: usize) -> Result<Vec<Commit>, Error> {
        let info = self.info().await?;
        self.check_complete(&info, from)?;
        stream::iter((from..=info.state.last_seq).take(limit))
            .map(|position| self.existing(None, position))
            .buffered(READS_MAX)
            .try_collect()
            .await
    }

    async fn head(&self) -> Result<u64, Error> {
        Ok(self.info().await?.state.last_seq)
    }

    fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    async fn put(&self, key: &str, value: Vec<u8>) -> Result<(), Error> {
        self.check_size(value.len())?;
        // At its limit, this stream would delete other values. The margin is for concurrent writers.
        if self.has_value_limit {
            let info = self.api.info(&self.config.values_stream()).await;
            let StreamInfo { config, state } = info.map_err(read_error)?;
            let exceeds = |used: u64, max: i64| max > 0 && used > (max - max / 5).unsigned_abs();
            if exceeds(state.bytes + value.len() as u64, config.max_bytes)
                || exceeds(state.messages + 1, config.max_msgs)
            {
                return Err(Error::Full { outcome: Outcome::NotDone });
            }
        }
        let subject = self.config.subject("values", &escape(key));
        self.api
            .publish(&subject, &HeaderMap::new(), value.into(), Retry::Always)
            .await
            .map(drop)
            .map_err(write_error)
    }

    async fn get(&self, key: &str) -> Result<Option<Vec<u8>>, Error> {
        let stream = self.config.values_stream();
        let subject = self.config.subject("values", &escape(key));
        let message = self.api.get(&stream, Select::Last(&subject)).await.map_err(read_error)?;
        Ok(message.map(|message| message.payload.into()))
    }

    fn availability(&self) -> Availability {
        let probes = Arc::clone(&self.api).availability(self.config.name.clone());
        probes.map_err(|error| Error::storage(Outcome::NotDone, error)).boxed()
    }

    async fn close(&self) -> Result<(), Error> {
        self.notifier.abort();
        Ok(())
    }
}

impl Drop for JetStream {
    fn drop(&mut self) {
        self.notifier.abort();
    }
}

fn decode(message: &StreamMessage) -> Result<Commit, Error> {
    Ok(Commit::from_bytes(message.sequence, &message.payload)?.or_time(message.time.into()))
}

fn read_error(failure: Failure) -> Error {
    Error::storage(Outcome::NotDone, failure.into_source())
}

fn write_error(failure: Failure) -> Error {
    match failure.outcome {
        outcome if failure.is_stream_full() || failure.is_disk_full() => Error::Full { outcome },
        outcome => Error::storage(outcome, failure.into_source()),
    }
}

/// Makes any text one subject token, without wildcards, separators or white space.
fn escape(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');
    utf8_percent_encode(text, ESCAPED).to_string()
}

const READS_MAX: usize = 64;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const HEADER_BYTES_MAX: usize = 2048;
