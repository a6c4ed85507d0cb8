//! The CUBIC send rate as a pipeline stage.

use std::fmt;
use std::time::Duration;

use quorate_core::Time;

use super::cubic::CubicRate;
use crate::error::{Rejected, RejectedBy};
use crate::pipeline::{Ended, Gate, GateKind, Pass};
use crate::sync::{Mutex, hold};

/// An adaptive send rate for [`Stages::cubic`](crate::Stages::cubic): CUBIC (RFC 9438) applied to requests, as
/// in the AWS SDKs' adaptive mode. Once the server has throttled the client, it delays calls to the rate that
/// the server accepts.
///
/// The result classifier must mark throttling responses with [`Failure::for_load`](crate::Failure::for_load).
///
/// ```
/// use std::sync::Arc;
/// use std::time::Duration;
/// use quorate_resilience::client_throttle::CubicLimiter;
/// use quorate_resilience::clock::{Clock, ManualClock};
/// use quorate_resilience::pipeline::Verdict;
/// use quorate_resilience::retry::Failure;
/// use quorate_resilience::{Outcome, Pipeline, Stages};
///
/// let clock = ManualClock::new();
/// let limiter = Arc::new(CubicLimiter::new(clock.now(), Duration::from_secs(5)));
/// let users = Pipeline::new("users", clock.clone(), Stages::new().cubic(limiter.clone()))
///     .expect("valid stages");
/// let judge = |result: &Result<(), u16>| match result {
///     Ok(()) => Verdict::Success,
///     Err(429) => Verdict::Failure(Failure::new(Outcome::NotDone).for_load()),
///     Err(503) => Verdict::Failure(Failure::new(Outcome::Unknown).for_load()),
///     Err(400..=499) => Verdict::IGNORE,
///     Err(_) => Verdict::Failure(Failure::new(Outcome::Unknown)),
/// };
/// for _ in 0..100 {
///     clock.advance(Duration::from_millis(10));
///     let _ = users.call_blocking_with(
///         Default::default(),
///         |_| Ok(()),
///         judge,
///         |pause| clock.advance(pause),
///     );
/// }
/// let _ = users.call_blocking_with(
///     Default::default(),
///     |_| Err(429),
///     judge,
///     |pause| clock.advance(pause),
/// );
/// assert!(
///     limiter.per_second().is_some_and(|rate| rate < 75.0),
///     "70 % of the measured rate"
/// );
/// ```
pub struct CubicLimiter {
    rate: Mutex<CubicRate>,
    patience: Duration,
}

impl CubicLimiter {
    /// Creates a limiter that rejects calls that would wait longer than `patience`.
    pub fn new(now: Time, patience: Duration) -> Self {
        Self { rate: Mutex::new(CubicRate::new(now)), patience }
    }

    /// Returns the allowed requests per second, or `None` before the first throttling response.
    pub fn per_second(&self) -> Option<f64> {
        hold(&self.rate).per_second()
    }
}

/// Each response counts towards the measured rate. Timeouts and cancellations do not.
impl Gate for CubicLimiter {
    fn enter(&self, now: Time) -> Result<Pass, Rejected> {
        let mut rate = hold(&self.rate);
        let wait = rate.acquire(now);
        if wait > self.patience {
            rate.give_back();
            return Err(Rejected::new(RejectedBy::RateLimited, Some(wait - self.patience)));
        }
        Ok(Pass { ticket: 0, wait })
    }

    fn leave(&self, _ticket: u64, _began: Time, now: Time, ended: Ended) {
        match ended {
            Ended::Success | Ended::Failure => hold(&self.rate).response(now, false),
            Ended::Overload => hold(&self.rate).response(now, true),
            Ended::NotStarted => hold(&self.rate).give_back(),
            Ended::TimedOut | Ended::Abandoned => {}
        }
    }

    fn measures_failure_rate(&self) -> bool {
        true
    }

    fn kind(&self) -> GateKind {
        GateKind::Limiter
    }
}

impl fmt::Debug for CubicLimiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CubicLimiter({:?} a second)", self.per_second())
    }
}
