//! JetStream requests, and which of their failures are worth a retry.

use std::time::Duration;

use async_nats::jetstream::message::StreamMessage;
use async_nats::jetstream::publish::PublishAck;
use async_nats::jetstream::response::Response;
use async_nats::jetstream::stream::{Config, Info, RawMessage};
use async_nats::jetstream::{self, ErrorCode};
use async_nats::{Client, HeaderMap, Request};
use quorate_core::Outcome;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::{BoxError, Error};

#[derive(Debug)]
pub(super) struct Api {
    client: Client,
    timeout: Duration,
}

/// Which message of a stream to get.
#[derive(Clone, Copy)]
pub(super) enum Select<'a> {
    Sequence(u64),
    /// The last one on a subject.
    Last(&'a str),
    /// The first one on a subject with at least this sequence number.
    Next(&'a str, u64),
}

pub(super) enum Failure {
    /// There was no definite answer, so the request may have taken effect.
    Transient(BoxError),
    /// The server refused the request. The outcome is unknown if an earlier attempt went unanswered.
    Refused(jetstream::Error, Outcome),
}

impl Api {
    pub(super) fn new(client: Client, timeout: Duration) -> Self {
        Self { client, timeout }
    }

    /// Repeats an attempt until it has a definite answer or the timeout has passed.
    pub(super) async fn retry<T, F>(&self, attempt: impl Fn() -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let deadline = Instant::now() + self.timeout;
        let (mut patience, mut pause, mut outcome) = (PATIENCE_MIN, PAUSE_MIN, Outcome::NotDone);
        loop {
            let error = match timeout_at(deadline.min(Instant::now() + patience), attempt()).await {
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err(Failure::Refused(error, _))) => return Err(Failure::Refused(error, outcome)),
                Ok(Err(Failure::Transient(error))) => error,
                Err(_) => {
                    // The link may be slow rather than down.
                    patience += patience / 2;
                    "JetStream did not answer".into()
                }
            };
            if Instant::now() + pause >= deadline {
                return Err(Failure::Transient(format!("gave up after {:?}: {error}", self.timeout).into()));
            }
            sleep_until(Instant::now() + pause).await;
            (pause, outcome) = (PAUSE_MAX.min(pause * 2), Outcome::Unknown);
        }
    }

    pub(super) async fn info(&self, stream: &str) -> Result<Info, Failure> {
        self.request(format!("STREAM.INFO.{stream}"), json!({})).await
    }

    pub(super) async fn get_or_create(&self, config: &Config) -> Result<Config, Failure> {
        let info = match self.info(&config.name).await {
            Err(failure) if failure.is(ErrorCode::STREAM_NOT_FOUND) => {
                let mut config = config.clone();
                if config.num_replicas == 0 {
                    config.num_replicas = if self.client.server_info().cluster.is_some() { 3 } else { 1 };
                }
                self.request(format!("STREAM.CREATE.{}", config.name), json!(config)).await
            }
            info => info,
        };
        Ok(info?.config)
    }

    pub(super) async fn get(
        &self,
        stream: &str,
        select: Select<'_>,
    ) -> Result<Option<StreamMessage>, Failure> {
        #[derive(Deserialize)]
        struct Found {
            message: RawMessage,
        }
        let request = match select {
            Select::Sequence(sequence) => json!({ "seq": sequence }),
            Select::Last(subject) => json!({ "last_by_subj": subject }),
            Select::Next(subject, sequence) => json!({ "next_by_subj": subject, "seq": sequence }),
        };
        match self.request(format!("STREAM.MSG.GET.{stream}"), request).await {
            Ok(Found { message }) => message.try_into().map(Some).map_err(Failure::Transient),
            Err(failure) if failure.is(ErrorCode::NO_MESSAGE_FOUND) => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    /// Returns the message's sequence number, or `None` if a condition in the headers did not hold.
    pub(super) async fn publish(
        &self,
        subject: &str,
        headers: HeaderMap,
        payload: Vec<u8>,
    ) -> Result<Option<u64>, Failure> {
        match self.send::<PublishAck>(subject.to_owned(), Request::new().headers(headers), payload).await {
            Ok(ack) => Ok((!ack.duplicate).then_some(ack.sequence)),
            Err(failure) if CONFLICTS.iter().any(|&code| failure.is(code)) => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    /// A server closes the connection of a client that exceeds its `max_payload`.
    pub(super) fn check_size(&self, payload: &[u8]) -> Result<(), Error> {
        let limit = self.client.server_info().max_payload;
        let max = limit.saturating_sub(HEADER_BYTES_MAX);
        // The limit is 0 until the client has connected.
        if limit == 0 || payload.len() <= max {
            Ok(())
        } else {
            Err(Error::TooLarge { bytes: payload.len(), max })
        }
    }

    async fn request<T: DeserializeOwned>(
        &self,
        subject: String,
        body: serde_json::Value,
    ) -> Result<T, Failure> {
        self.send(format!("$JS.API.{subject}"), Request::new(), body.to_string().into()).await
    }

    async fn send<T: DeserializeOwned>(
        &self,
        subject: String,
        request: Request,
        body: Vec<u8>,
    ) -> Result<T, Failure> {
        // `retry` limits the wait. The client's own timeout could be too short for a slow link.
        let reply = self.client.send_request(subject, request.payload(body.into()).timeout(None)).await;
        match serde_json::from_slice(&reply.map_err(transient)?.payload).map_err(transient)? {
            Response::Ok(answer) => Ok(answer),
            Response::Err { error } if TRANSIENT.contains(&error.error_code()) => Err(transient(error)),
            Response::Err { error } => Err(Failure::Refused(error, Outcome::NotDone)),
        }
    }
}

impl Failure {
    pub(super) fn not_done(self) -> Error {
        match self {
            Self::Transient(error) => Error::storage(Outcome::NotDone, error),
            Self::Refused(error, _) => Error::storage(Outcome::NotDone, error),
        }
    }

    pub(super) fn of_write(self) -> Error {
        match self {
            Self::Transient(error) => Error::storage(Outcome::Unknown, error),
            Self::Refused(error, outcome) if is_full(&error) => Error::Full { outcome },
            Self::Refused(error, outcome) => Error::storage(outcome, error),
        }
    }

    fn is(&self, code: ErrorCode) -> bool {
        matches!(self, Self::Refused(error, _) if error.error_code() == code)
    }
}

fn transient(error: impl Into<BoxError>) -> Failure {
    Failure::Transient(error.into())
}

fn is_full(error: &jetstream::Error) -> bool {
    match error.error_code() {
        ErrorCode::ACCOUNT_RESOURCES_EXCEEDED | ErrorCode::INSUFFICIENT_RESOURCES => true,
        // A stream's own limits have no code: "maximum bytes exceeded", "maximum messages exceeded".
        ErrorCode::STREAM_STORE_FAILED => error.to_string().contains("maximum"),
        _ => false,
    }
}

const CONFLICTS: [ErrorCode; 3] = [
    ErrorCode::STREAM_WRONG_LAST_SEQUENCE,
    ErrorCode::STREAM_WRONG_LAST_SEQUENCE_CONSTANT,
    ErrorCode::STREAM_DUPLICATE_MESSAGE_CONFLICT,
];

/// What a cluster answers while it starts or elects a leader, or while another client creates the stream.
const TRANSIENT: [ErrorCode; 6] = [
    ErrorCode::CLUSTER_INCOMPLETE,
    ErrorCode::CLUSTER_NO_PEERS,
    ErrorCode::CLUSTER_NOT_AVAILABLE,
    ErrorCode::CLUSTER_NOT_LEADER,
    ErrorCode::STREAM_NAME_EXIST,
    ErrorCode::STREAM_OFFLINE,
];

/// How long the first attempt waits for its answer.
const PATIENCE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(500);
const HEADER_BYTES_MAX: usize = 2048;
