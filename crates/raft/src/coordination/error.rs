//! The errors of locks and elections.

use std::time::Duration;

use quorate_core::Outcome;

use super::limits::CLAIMS_MAX;
use crate::client::ClientError;
use crate::{ProposeError, ReadError};

/// A failed lock or election call. After any of these, the caller does not hold the lock.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LockError {
    /// The time to live is out of range.
    #[error("not acquired: ttl must be from 100 ms to 24 hours, but is {0:?}")]
    InvalidTtl(Duration),
    /// Commits repeatedly took more than a quarter of the time to live, so the lease could not be renewed.
    #[error(
        "not acquired: a commit took {took:?}, but ttl is {ttl:?}; make ttl at least four times a commit"
    )]
    #[non_exhaustive]
    TtlTooShort {
        /// The requested time to live.
        ttl: Duration,
        /// The duration of the last commit.
        took: Duration,
    },
    /// The name or the value is too long.
    #[error("not acquired: {field} must have at most {max} bytes, but has {len}")]
    #[non_exhaustive]
    TooLong {
        /// `name` or `value`.
        field: &'static str,
        /// Its length in bytes.
        len: usize,
        /// The limit in bytes.
        max: usize,
    },
    /// The cluster has 10,000 holders and waiters.
    #[error("not acquired: the cluster has {CLAIMS_MAX} holders and waiters; retry with backoff")]
    Full,
    /// The replicated clock, by which leases expire, is still at the Unix epoch.
    #[error(
        "not acquired: the cluster's clock is not set; check the leader's wall clock and Config::start_time"
    )]
    NoClock,
    /// The operating system's random number generator failed.
    #[error("not acquired: the system's random number generator failed: {0}")]
    Random(String),
    /// A write failed. A claim that it left in the table expires after its time to live.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// A read failed.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A call of a [`LockClient`](super::LockClient) failed. A claim that it left expires after its time to
    /// live.
    #[error(transparent)]
    Client(#[from] ClientError),
}

impl LockError {
    /// Whether the call changed the lock: not done, or unknown. Retrying is safe in both cases.
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::Propose(error) => error.outcome(),
            Self::Client(error) => error.outcome(),
            _ => Outcome::NotDone,
        }
    }
}

quorate_core::impl_has_outcome!(LockError);
