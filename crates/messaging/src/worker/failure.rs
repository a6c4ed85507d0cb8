use std::fmt::Display;
use std::time::Duration;

use quorate_core::internal::with_sources;

use crate::broker::Settlement;
use crate::error::BoxError;

/// Why a handler failed. `?` converts any error to a failure that is retried with the group's backoff.
///
/// The reason of a failure from an error includes the error's sources, as in "error sending request:
/// connection refused". A dead letter keeps the first 512 bytes.
#[derive(Debug)]
pub struct Failure(pub(super) Settlement);

impl Failure {
    /// A failure that a retry cannot fix. The message goes to the dead-letter queue. For an error, use
    /// [`permanent_from`](Self::permanent_from), which keeps its sources.
    pub fn permanent(reason: impl Display) -> Self {
        Self(Settlement::DeadLetter(reason.to_string()))
    }

    /// Like [`permanent`](Self::permanent), with an error and its sources as the reason.
    pub fn permanent_from(error: impl Into<BoxError>) -> Self {
        Self::permanent(with_sources(&*error.into()))
    }

    /// Like [`retry_after`](Self::retry_after), with an error and its sources as the reason.
    pub fn retry_after_from(delay: Duration, error: impl Into<BoxError>) -> Self {
        Self::retry_after(delay, with_sources(&*error.into()))
    }

    /// A failure that is retried after `delay`, unless the delivery limit is reached. For an error, use
    /// [`retry_after_from`](Self::retry_after_from), which keeps its sources.
    pub fn retry_after(delay: Duration, reason: impl Display) -> Self {
        Self(Settlement::Nack { delay: Some(delay), reason: reason.to_string() })
    }
}

impl<E: Into<BoxError>> From<E> for Failure {
    fn from(error: E) -> Self {
        Self(Settlement::Nack { delay: None, reason: with_sources(&*error.into()) })
    }
}
