//! Requests to JetStream, with retries.
//!
//! They are plain JSON requests: the fields of async-nats's own types depend on its `server_*` features, and NATS 2.9
//! rejects some of them.

use std::time::Duration;

use async_nats::jetstream::stream::RawMessage;
use async_nats::jetstream::{ErrorCode, message::StreamMessage};
use async_nats::{Client, HeaderMap, Request, RequestErrorKind};
use bytes::Bytes;
use quorate_core::Outcome;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use super::JetStreamConfig;
use crate::error::{BoxError, Error, Result};

#[derive(Debug)]
pub(super) struct Api {
    pub(super) client: Client,
    pub(super) config: JetStreamConfig,
}

/// The server's answer: a value, or a refusal that a retry would not change.
pub(super) type Answer<T> = Result<T, async_nats::jetstream::Error>;

#[derive(Deserialize)]
pub(super) struct StreamInfo {
    pub(super) config: StoredConfig,
    pub(super) state: StreamState,
}

#[derive(Deserialize)]
pub(super) struct StoredConfig {
    #[serde(default)]
    pub(super) description: String,
    #[serde(default)]
    pub(super) num_replicas: usize,
    /// Negative for no limit.
    #[serde(default)]
    pub(super) max_msgs: i64,
}

#[derive(Deserialize)]
pub(super) struct StreamState {
    pub(super) messages: u64,
    pub(super) bytes: u64,
    pub(super) first_seq: u64,
    pub(super) last_seq: u64,
    #[serde(default)]
    pub(super) subjects: std::collections::BTreeMap<String, u64>,
}

#[derive(Deserialize)]
pub(super) struct ConsumerInfo {
    pub(super) config: StoredConfig,
    pub(super) created: String,
    pub(super) delivered: Position,
    pub(super) ack_floor: Position,
    pub(super) num_ack_pending: u64,
    pub(super) num_pending: u64,
    cluster: Option<ClusterInfo>,
}

#[derive(Deserialize)]
struct ClusterInfo {
    #[serde(default)]
    leader: String,
}

#[derive(Deserialize)]
pub(super) struct Position {
    pub(super) stream_seq: u64,
}

#[derive(Deserialize)]
pub(super) struct PublishAck {
    pub(super) seq: u64,
    #[serde(default)]
    pub(super) duplicate: bool,
}

impl Api {
    /// Calls `$JS.API.{verb}.{target}`. Returns `None` if the stream, consumer or message does not exist.
    pub(super) async fn call<T: DeserializeOwned>(
        &self,
        verb: &str,
        target: &str,
        body: Value,
    ) -> Result<Option<T>> {
        let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
        match self.request(&format!("$JS.API.{verb}.{target}"), None, body, Retry::Always, parse).await? {
            Ok(value) => Ok(Some(value)),
            Err(error) if MISSING.contains(&error.error_code()) => Ok(None),
            Err(error) => Err(refusal(error)),
        }
    }

    /// A [`call`](Self::call) for its effect. Returns whether the target exists.
    pub(super) async fn command(&self, verb: &str, target: &str, body: Value) -> Result<bool> {
        Ok(self.call::<IgnoredAny>(verb, target, body).await?.is_some())
    }

    pub(super) async fn stream(&self, stream: &str) -> Result<Option<StreamInfo>> {
        self.call("STREAM.INFO", stream, Value::Null).await
    }

    /// Waits for the consumer's leader. Until a new consumer has one, its replicas answer with counts of zero.
    pub(super) async fn consumer(&self, stream: &str, consumer: &str) -> Result<Option<ConsumerInfo>> {
        let (path, started) = (format!("{stream}.{consumer}"), Instant::now());
        loop {
            let info = self.call::<ConsumerInfo>("CONSUMER.INFO", &path, Value::Null).await?;
            let is_leaderless = match info.as_ref().map(|info| &info.cluster) {
                None => false,
                Some(Some(cluster)) => cluster.leader.is_empty(),
                // A single server, or a replica that has not started yet.
                Some(None) => {
                    self.client.server_info().cluster.is_some()
                        && self.stream(stream).await?.is_some_and(|info| info.config.num_replicas > 1)
                }
            };
            if !is_leaderless {
                return Ok(info);
            }
            if started.elapsed() >= self.config.retry_timeout {
                return Err(unavailable(Outcome::NotDone, format!("the consumer {path} has no leader")));
            }
            sleep(PAUSE_MAX / 2).await;
        }
    }

    pub(super) async fn consumer_names(&self, stream: &str) -> Result<Vec<String>> {
        #[derive(Deserialize)]
        struct Page {
            total: usize,
            consumers: Option<Vec<String>>,
        }
        let mut names = Vec::new();
        while let Some(page) =
            self.call::<Page>("CONSUMER.NAMES", stream, json!({ "offset": names.len() })).await?
        {
            let Some(more) = page.consumers.filter(|more| !more.is_empty()) else { break };
            names.extend(more);
            if names.len() >= page.total {
                break;
            }
        }
        Ok(names)
    }

    pub(super) async fn message(&self, stream: &str, query: Value) -> Result<Option<StreamMessage>> {
        #[derive(Deserialize)]
        struct Found {
            message: RawMessage,
        }
        let found = self.call::<Found>("STREAM.MSG.GET", stream, query).await?;
        found.map(|found| found.message.try_into().map_err(refused)).transpose()
    }

    pub(super) async fn publish(
        &self,
        subject: &str,
        headers: &HeaderMap,
        body: Bytes,
    ) -> Result<Answer<PublishAck>> {
        let has_id = headers.get(async_nats::header::NATS_MESSAGE_ID).is_some();
        let retry = if has_id { Retry::Always } else { Retry::IfNotDone };
        self.request(subject, Some(headers).filter(|headers| !headers.is_empty()), body, retry, parse_ack)
            .await
    }

    /// Sends an acknowledgement of any kind, and waits for the server to confirm it.
    pub(super) async fn acknowledge(&self, receipt: &Bytes, kind: impl Into<Bytes>) -> Result<()> {
        let subject = std::str::from_utf8(receipt).map_err(refused)?;
        self.request(subject, None, kind.into(), Retry::Always, |_| Ok(Ok(()))).await?.map_err(refusal)
    }

    async fn request<T>(
        &self,
        subject: &str,
        headers: Option<&HeaderMap>,
        body: Bytes,
        retry: Retry,
        parse: fn(&[u8]) -> Result<Answer<T>>,
    ) -> Result<Answer<T>> {
        let JetStreamConfig { request_timeout, retry_timeout, .. } = self.config;
        let (started, mut outcome, mut pause) = (Instant::now(), Outcome::NotDone, PAUSE_MIN);
        loop {
            let request = Request {
                payload: Some(body.clone()),
                headers: headers.cloned(),
                timeout: Some(None),
                inbox: None,
            };
            // This timeout also covers the wait for room in the client's queue.
            let response =
                timeout(request_timeout, self.client.send_request(subject.to_owned(), request)).await;
            let source: BoxError = match response {
                Ok(Ok(response)) => match parse(&response.payload)? {
                    // Another publish with this ID may yet be stored.
                    Err(error) if error.error_code() == ErrorCode::STREAM_DUPLICATE_MESSAGE_CONFLICT => {
                        outcome = Outcome::Unknown;
                        error.into()
                    }
                    Err(error) if TRANSIENT.contains(&error.error_code()) => error.into(),
                    // An earlier attempt may have stored what this one finds no room for.
                    Err(error) if outcome == Outcome::Unknown && headers.is_some() => {
                        return Err(unavailable(outcome, error));
                    }
                    answer => return Ok(answer),
                },
                Ok(Err(error)) if error.kind() == RequestErrorKind::NoResponders => {
                    "no JetStream server answered; check that it runs with `-js` and has a leader".into()
                }
                unanswered => {
                    outcome = Outcome::Unknown;
                    let error = unanswered.ok().and_then(Result::err);
                    error.map_or_else(|| format!("no answer within {request_timeout:?}").into(), Into::into)
                }
            };
            if started.elapsed() + pause >= retry_timeout
                || (outcome, retry) == (Outcome::Unknown, Retry::IfNotDone)
            {
                return Err(unavailable(outcome, source));
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Retry {
    Always,
    IfNotDone,
}

fn parse<T: DeserializeOwned>(payload: &[u8]) -> Result<Answer<T>> {
    #[derive(Deserialize)]
    struct Envelope {
        error: Option<async_nats::jetstream::Error>,
    }
    match serde_json::from_slice::<Envelope>(payload).map_err(refused)?.error {
        Some(error) => Ok(Err(error)),
        None => serde_json::from_slice(payload).map(Ok).map_err(refused),
    }
}

/// A cluster reserves a message's ID before it replicates the message, and NATS 2.10 keeps the reservation even if it
/// then refuses the message. It confirms a repeat as a duplicate with sequence 0, where later servers give this error.
fn parse_ack(payload: &[u8]) -> Result<Answer<PublishAck>> {
    match parse(payload)? {
        Ok(PublishAck { seq: 0, .. }) => serde_json::from_value(json!({
            "code": 409,
            "err_code": ErrorCode::STREAM_DUPLICATE_MESSAGE_CONFLICT,
            "description": "the message ID is reserved by a publish that is in flight or was refused; \
                the reservation ends with `dedup_window`",
        }))
        .map(Err)
        .map_err(refused),
        answer => Ok(answer),
    }
}

pub(super) fn refusal(error: async_nats::jetstream::Error) -> Error {
    if OUT_OF_STORAGE.contains(&error.error_code()) || error.to_string().contains("no space left") {
        return Error::DiskFull { outcome: Outcome::NotDone };
    }
    refused(error)
}

pub(super) fn refused(source: impl Into<BoxError>) -> Error {
    Error::Refused(source.into().into())
}

pub(super) fn unavailable(outcome: Outcome, source: impl Into<BoxError>) -> Error {
    Error::Unavailable { outcome, source: source.into().into() }
}

const MISSING: [ErrorCode; 4] = [
    ErrorCode::STREAM_NOT_FOUND,
    ErrorCode::CONSUMER_NOT_FOUND,
    ErrorCode::NO_MESSAGE_FOUND,
    ErrorCode::SEQUENCE_NOT_FOUND,
];
const TRANSIENT: [ErrorCode; 6] = [
    ErrorCode::CLUSTER_INCOMPLETE,
    ErrorCode::CLUSTER_NO_PEERS,
    ErrorCode::CLUSTER_NOT_AVAILABLE,
    ErrorCode::CLUSTER_NOT_LEADER,
    ErrorCode::STREAM_OFFLINE,
    ErrorCode::CONSUMER_OFFLINE,
];
const OUT_OF_STORAGE: [ErrorCode; 3] = [
    ErrorCode::ACCOUNT_RESOURCES_EXCEEDED,
    ErrorCode::INSUFFICIENT_RESOURCES,
    ErrorCode::STORAGE_RESOURCES_EXCEEDED,
];
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(500);
