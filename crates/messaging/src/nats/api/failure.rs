//! Why a request failed, and whether a retry can help.

use async_nats::jetstream::{self, ErrorCode};

use crate::error::BoxError;
use crate::{Error, Outcome};

pub struct Failure {
    pub outcome: Outcome,
    pub cause: Cause,
}

pub enum Cause {
    /// A later attempt may succeed.
    Transient(BoxError),
    /// The stream is at its own limit.
    Full,
    /// Another refusal by the server.
    Server(jetstream::Error),
    /// A missing permission, or a malformed answer.
    Fatal(BoxError),
}

impl Failure {
    pub fn transient(outcome: Outcome, source: impl Into<BoxError>) -> Self {
        Self { outcome, cause: Cause::Transient(source.into()) }
    }

    pub fn fatal(source: impl Into<BoxError>) -> Self {
        Self { outcome: Outcome::NotDone, cause: Cause::Fatal(source.into()) }
    }

    /// For a request that changes nothing.
    pub fn not_done(self) -> Self {
        Self { outcome: Outcome::NotDone, ..self }
    }

    pub fn is(&self, codes: &[ErrorCode]) -> bool {
        matches!(&self.cause, Cause::Server(error) if codes.contains(&error.error_code()))
    }

    pub fn is_stream_full(&self) -> bool {
        matches!(self.cause, Cause::Full)
    }

    /// Whether the server or the account has no storage left.
    pub fn is_disk_full(&self) -> bool {
        self.is(&OUT_OF_STORAGE)
            || matches!(&self.cause, Cause::Server(error) if error.to_string().contains(NO_SPACE))
    }

    pub fn into_source(self) -> BoxError {
        match self.cause {
            Cause::Transient(source) | Cause::Fatal(source) => source,
            Cause::Full => "the stream is full".into(),
            Cause::Server(error) => error.into(),
        }
    }
}

impl From<jetstream::Error> for Failure {
    fn from(error: jetstream::Error) -> Self {
        let code = error.error_code();
        let text = error.to_string();
        if TRANSIENT.contains(&code) {
            Self::transient(Outcome::NotDone, error)
        } else if code == ErrorCode::STREAM_SEQUENCE_NOT_MATCH
            // A failed Raft proposal has no code.
            || (error.code(), code.0) == (503, 0) && !text.contains(NO_SPACE)
            || code == ErrorCode::STREAM_STORE_FAILED && text.contains("closed")
        {
            // The other replicas may still store the message.
            Self::transient(Outcome::Unknown, error)
        } else if code == ErrorCode::STREAM_STORE_FAILED && text.contains("maximum") {
            // The limits have no code: "maximum bytes exceeded", "maximum messages exceeded".
            Self { outcome: Outcome::NotDone, cause: Cause::Full }
        } else {
            Self { outcome: Outcome::NotDone, cause: Cause::Server(error) }
        }
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        let outcome = failure.outcome;
        if failure.is_disk_full() {
            Self::DiskFull { outcome }
        } else if outcome == Outcome::Unknown || matches!(failure.cause, Cause::Transient(_)) {
            Self::Unavailable { outcome, source: failure.into_source().into() }
        } else {
            Self::Refused(failure.into_source().into())
        }
    }
}

/// What servers answer while they start, stop or elect a leader, or if they are overloaded.
const TRANSIENT: [ErrorCode; 9] = [
    ErrorCode::CLUSTER_INCOMPLETE,
    ErrorCode::CLUSTER_NO_PEERS,
    ErrorCode::CLUSTER_NOT_AVAILABLE,
    ErrorCode::CLUSTER_NOT_LEADER,
    ErrorCode::CONSUMER_OFFLINE,
    ErrorCode::JETSTREAM_NOT_ENABLED,
    ErrorCode::STREAM_OFFLINE,
    // The expected sequence of a subject cannot be checked yet.
    ErrorCode(10163),
    // Too many requests.
    ErrorCode(10167),
];
const OUT_OF_STORAGE: [ErrorCode; 3] = [
    ErrorCode::ACCOUNT_RESOURCES_EXCEEDED,
    ErrorCode::INSUFFICIENT_RESOURCES,
    ErrorCode::STORAGE_RESOURCES_EXCEEDED,
];
const NO_SPACE: &str = "no space left";
