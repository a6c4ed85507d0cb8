//! Invalid configs, and calls that a policy rejected.

use std::fmt;
use std::time::Duration;

use quorate_core::Outcome;
use thiserror::Error;

pub use crate::not_sent::NotSent;
pub use quorate_core::{HasOutcome, InvalidConfig};

/// A field's name, its value, the allowed values, and whether the value is among them.
type Rule<'a> = (&'static str, &'a dyn fmt::Debug, &'static str, bool);

/// Reports the first rule that does not hold.
pub(crate) fn check_rules<const N: usize>(rules: [Rule<'_>; N]) -> Result<(), InvalidConfig> {
    for (field, value, allowed, holds) in rules {
        InvalidConfig::require(holds, field, value, allowed)?;
    }
    Ok(())
}

/// A local policy rejected a call before it started.
///
/// Do not count this as a server failure. Wait for [`retry_after`](Self::retry_after), if set, before
/// retrying.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("rejected before starting: {reason}{}", retry_advice(self.retry_after))]
#[non_exhaustive]
pub struct Rejected {
    /// The reason for the rejection.
    pub reason: RejectedBy,
    /// How long to wait before retrying, if known.
    pub retry_after: Option<Duration>,
}

fn retry_advice(after: Option<Duration>) -> String {
    after.map(|after| format!("; retry after {after:?}")).unwrap_or_default()
}

impl Rejected {
    /// Creates a rejection, for a custom [`Gate`](crate::pipeline::Gate).
    #[inline]
    pub const fn new(reason: RejectedBy, retry_after: Option<Duration>) -> Self {
        Self { reason, retry_after }
    }

    /// Returns [`Outcome::NotDone`].
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

/// The reason for a [`Rejected`] error.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Error)]
#[non_exhaustive]
pub enum RejectedBy {
    /// The circuit breaker is open.
    #[error("circuit breaker is open")]
    BreakerOpen,
    /// The circuit breaker is half-open and has no free probe slot.
    #[error("circuit breaker is half-open with no free probe slot; retry later")]
    BreakerProbing,
    /// The circuit breaker was forced open.
    #[error("circuit breaker is forced open; call `Breaker::reset` to close it")]
    BreakerForced,
    /// The rate limit is exceeded.
    #[error("rate limit exceeded")]
    RateLimited,
    /// The request needs more permits than the burst size, so waiting does not help.
    #[error("more permits requested than the burst size; request fewer or raise the burst")]
    AboveBurst,
    /// The keyed rate limiter has no free slot for this key.
    #[error("rate limiter's key table is full; raise `keys` or use `KeyedLimiter::when_full`")]
    TooManyKeys,
    /// The bulkhead has no permit available for this partition.
    #[error("bulkhead is full; retry later or raise `BulkheadConfig::limit`")]
    BulkheadFull,
    /// The wait queue is full.
    #[error("wait queue is full; retry later")]
    QueueFull,
    /// The call cannot meet its deadline, or exceeded the queue's time limit.
    #[error("deadline or queue time limit cannot be met; allow more time or retry later")]
    TooLate,
    /// The adaptive concurrency limit is reached.
    #[error("adaptive concurrency limit reached; retry later")]
    ConcurrencyLimited,
    /// CoDel shed the call because queueing delay stayed above its target.
    #[error("load shed because queueing delay stayed above its target; retry later")]
    QueueSlow,
    /// A higher-priority call displaced this one, or its priority is being shed.
    #[error("load shed in favour of higher-priority calls; retry later")]
    LowPriority,
    /// Client-side throttling ([`Admission`](crate::client_throttle::Admission)) rejected the call at random.
    #[error("throttled by the client because the server accepts too few calls; retry later")]
    Throttled,
    /// The fair queue has no free slot for a new tenant.
    #[error("fair queue's tenant table is full; retry later or raise `FairQueueConfig::tenants`")]
    TooManyTenants,
    /// A custom [`Gate`](crate::pipeline::Gate) rejected the call.
    #[error("denied by a custom admission policy (`Gate`)")]
    OwnGate,
}
