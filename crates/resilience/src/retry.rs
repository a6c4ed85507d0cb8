//! Retries with exponential backoff and jitter, and retry budgets.
//!
//! [`RetryPolicy`] decides whether and when to retry. A budget bounds the extra load: use [`RetryBudget`]
//! (Finagle), [`ThrottleBudget`] (gRPC) or [`TokenBudget`] (AWS).
//!
//! With the `tokio` feature, `retry_if(|| fetch(), |error| error.is_timeout()).await` retries an async
//! function and returns its own error. `retry` also reports why retries stopped. `RetryPolicy::run_if` and
//! `run` do the same with your settings, and `retry_if_mut` lends `&mut self` to each attempt. The example
//! drives one call's [`Attempts`] without a runtime.
//!
//! # Example
//!
//! ```
//! use std::time::Duration;
//! use quorate_resilience::retry::{Failure, NoRetry, RetryConfig, RetryPolicy};
//! use quorate_resilience::retry::Rng;
//! use quorate_resilience::{Outcome, Time};
//!
//! let policy = RetryPolicy::new(RetryConfig { attempts: 2, ..RetryConfig::default() })
//!     .expect("valid config");
//! let now = Time::from_millis(1);
//! let mut attempts = policy.begin(now, Time::MAX, Rng::from_seed(7));
//! let pause =
//!     attempts.retry(now, Failure::new(Outcome::NotDone)).expect("one more is allowed");
//! assert!(pause <= Duration::from_millis(50));
//! assert_eq!(
//!     attempts.retry(now + pause, Failure::new(Outcome::NotDone)),
//!     Err(NoRetry::Attempts)
//! );
//! ```

mod after;
#[cfg(feature = "tokio")]
mod borrowing;
mod budget;
mod failure;
mod pauses;
#[cfg(feature = "tokio")]
mod predicate;
#[cfg(feature = "tokio")]
mod run;
mod smooth;
mod state;

use std::fmt;
use std::time::Duration;

use quorate_core::Time;
use thiserror::Error;

#[cfg(feature = "tokio")]
pub use self::borrowing::{Borrowed, retry_if_mut};
#[doc(alias("retry budget", "retry storm"))]
pub use self::budget::RetryBudget;
pub use self::budget::{Budget, BudgetConfig, Charge, Paid, ThrottleBudget, TokenBudget, TokenConfig};
pub use self::failure::{Failure, Hint};
pub use self::pauses::Pauses;
#[cfg(feature = "tokio")]
pub use self::predicate::retry_if;
#[cfg(feature = "tokio")]
pub use self::run::retry;
pub(crate) use self::state::RetryState;
#[doc(hidden)]
pub use self::state::{Repeat, Target};
use crate::error::{InvalidConfig, check_rules};

pub use quorate_core::{Backoff, Jitter, Rng};

/// Attempt limit and backoff settings for a [`RetryPolicy`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RetryConfig {
    /// Maximum attempts including the first, at least 1. Default: 3.
    ///
    /// Nested retries multiply: three layers of 4 attempts make 64 calls. Retry in one layer, or share a
    /// budget.
    #[doc(alias("max_attempts", "max_retries"))]
    pub attempts: u32,
    /// Initial backoff delay, before jitter. Default: 50 ms.
    #[doc(alias("initial_backoff"))]
    pub first_pause: Duration,
    /// Maximum backoff delay, at least `first_pause`. A server's [`Hint`] can exceed it. Default: 5 s.
    #[doc(alias("max_backoff"))]
    pub longest_pause: Duration,
    /// Jitter for [`Pauses::Doubling`]. Default: [`Jitter::Full`].
    pub jitter: Jitter,
    /// Time limit for all attempts and backoff delays together, above zero. Default: none.
    ///
    /// No retry is scheduled that could not start in time. A pipeline also ends a running attempt at this
    /// limit, like a timeout around the retry stage. In your own loop, enforce [`Attempts::end`]. Without a
    /// limit, no retry starts after 30 s, and no running attempt is ended.
    ///
    /// A longer timeout stage conflicts with it; see
    /// [`StageWarning::TimeoutAboveTotal`](crate::pipeline::StageWarning).
    pub total: Option<Duration>,
}

impl Default for RetryConfig {
    fn default() -> Self {
        Self {
            attempts: 3,
            first_pause: Duration::from_millis(50),
            longest_pause: Duration::from_secs(5),
            jitter: Jitter::Full,
            total: None,
        }
    }
}

impl RetryConfig {
    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn check(&self) -> Result<(), InvalidConfig> {
        check_rules([
            ("attempts", &self.attempts, "at least 1", self.attempts > 0),
            (
                "longest_pause",
                &self.longest_pause,
                "at least first_pause",
                self.longest_pause >= self.first_pause,
            ),
            ("total", &self.window(), "above zero", !self.window().is_zero()),
        ])
    }

    /// The time within which each retry must start.
    pub(crate) fn window(&self) -> Duration {
        self.total.unwrap_or(Duration::from_secs(30))
    }
}

/// A retry policy with exponential backoff, jitter, server hints and an optional retry budget.
///
/// Call `run_if` or `run` (feature `tokio`), pass it to [`Stages::retry`](crate::Stages::retry), or write
/// your own loop with one [`Attempts`] per call.
///
/// See the [module documentation](self#example) for an example.
///
/// # Guarantees
///
/// - A failure is retried only if it had no effect, or if its outcome is unknown and the policy is
///   [`idempotent`](Self::idempotent).
/// - If a delay would reach the deadline or [`RetryConfig::total`], the call fails immediately.
/// - A server's [`Hint`] to wait or stop is obeyed.
/// - Each call credits the budget once. A retry is charged only after all other checks pass.
/// - Local rejections are retried only with [`retrying_own_rejections`](Self::retrying_own_rejections),
///   because that adds load to the limiter.
#[doc(alias("retry", "retries"))]
#[derive(Clone)]
pub struct RetryPolicy {
    config: RetryConfig,
    pauses: Pauses,
    budget: Option<Budget>,
    idempotent: bool,
    own_rejections: bool,
}

impl RetryPolicy {
    /// Creates a policy for non-idempotent calls. Add a budget with [`with_budget`](Self::with_budget) before
    /// using it in a pipeline.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn new(config: RetryConfig) -> Result<Self, InvalidConfig> {
        config.check()?;
        Ok(Self { config, pauses: Pauses::Doubling, budget: None, idempotent: false, own_rejections: false })
    }

    /// Charges retries to `budget`: an `Arc` of a [`RetryBudget`], [`ThrottleBudget`] or [`TokenBudget`].
    #[must_use]
    pub fn with_budget(mut self, budget: impl Into<Budget>) -> Self {
        self.budget = Some(budget.into());
        self
    }

    /// Sets the backoff strategy. The default is exponential.
    #[doc(alias("with_backoff"))]
    #[must_use]
    pub fn with_pauses(mut self, pauses: Pauses) -> Self {
        self.pauses = pauses;
        self
    }

    /// Declares calls safe to repeat, so that failures with unknown outcome are retried.
    #[must_use]
    pub fn idempotent(mut self) -> Self {
        self.idempotent = true;
        self
    }

    /// Also retries rejections by local policies, such as a circuit breaker or rate limiter.
    #[must_use]
    pub fn retrying_own_rejections(mut self) -> Self {
        self.own_rejections = true;
        self
    }

    /// Returns the configuration.
    pub fn config(&self) -> &RetryConfig {
        &self.config
    }

    /// Returns the budget, if any.
    pub fn budget(&self) -> Option<&Budget> {
        self.budget.as_ref()
    }

    /// Returns the backoff strategy.
    pub fn pauses(&self) -> Pauses {
        self.pauses
    }

    /// Returns whether calls are declared idempotent.
    pub fn is_idempotent(&self) -> bool {
        self.idempotent
    }

    /// Starts a logical call and credits the budget. `rng` supplies jitter and should differ between calls.
    pub fn begin(&self, now: Time, deadline: Time, rng: Rng) -> Attempts<'_> {
        if let Some(budget) = &self.budget {
            budget.begin_call(now);
        }
        let state = RetryState::new(deadline.min(now + self.config.window()));
        Attempts { policy: self, rng, state }
    }
}

impl fmt::Debug for RetryPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let idempotent = if self.idempotent { "idempotent" } else { "not idempotent" };
        write!(f, "RetryPolicy({} attempts, {idempotent})", self.config.attempts)
    }
}

/// The reason a failed call was not retried.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Error)]
#[non_exhaustive]
pub enum NoRetry {
    /// [`RetryConfig::attempts`] is exhausted.
    #[error("`RetryConfig::attempts` exhausted")]
    Attempts,
    /// The backoff delay would reach the deadline or [`RetryConfig::total`].
    #[error("no time for a retry within the deadline or `RetryConfig::total`")]
    Deadline,
    /// The retry budget is exhausted.
    #[error("retry budget exhausted")]
    Budget,
    /// The failure was classified as permanent.
    #[error("the failure is permanent")]
    Permanent,
    /// The call may have taken effect and is not declared idempotent.
    #[error("the call may have taken effect; mark it `idempotent()` if it is safe to repeat")]
    Unknown,
    /// The call already took effect.
    #[error("the call already took effect")]
    Done,
    /// The server asked not to retry ([`Hint::Stop`]).
    #[error("the server asked not to retry")]
    Told,
    /// A local policy rejected the call.
    #[error("local rejections are retried only with `RetryPolicy::retrying_own_rejections`")]
    OwnRejection,
    /// The request can be sent only once.
    #[error("the request can be sent only once")]
    Once,
}

/// The retry state of one call, created by [`RetryPolicy::begin`].
#[derive(Debug)]
pub struct Attempts<'a> {
    policy: &'a RetryPolicy,
    rng: Rng,
    state: RetryState,
}

impl Attempts<'_> {
    /// Returns the number of attempts begun, including the first.
    pub fn made(&self) -> u32 {
        self.state.made
    }

    /// Whether the attempt limit allows a hedge.
    #[doc(hidden)]
    pub fn may_hedge(&self) -> bool {
        self.state.may_hedge(self.policy)
    }

    /// Begins an attempt beside those that are still open.
    #[doc(hidden)]
    pub fn hedge(&mut self, now: Time) -> Result<(), NoRetry> {
        self.state.hedge(self.policy, now)
    }

    /// Records that an attempt has reached no server, while others are still open.
    #[doc(hidden)]
    pub fn note_unsent_hedge(&mut self) {
        self.state.note_unsent_hedge();
    }

    /// Returns the cutoff for retries: the earlier of the deadline and the end of [`RetryConfig::total`].
    pub fn end(&self) -> Time {
        self.state.end
    }

    /// Records a failed attempt and returns the delay before the next, which then counts as begun.
    ///
    /// # Errors
    ///
    /// [`NoRetry`] says why to stop. No retry is charged to the budget.
    pub fn retry(&mut self, now: Time, failure: Failure) -> Result<Duration, NoRetry> {
        self.retry_to(Repeat::SAME_SERVER, now, self.state.end, failure)
    }

    /// [`retry`](Self::retry) for a caller that has a choice of backends, and whose deadline can move.
    #[doc(hidden)]
    pub fn retry_to(
        &mut self,
        repeat: Repeat,
        now: Time,
        end: Time,
        failure: Failure,
    ) -> Result<Duration, NoRetry> {
        self.state.end = end;
        if let Some(budget) = &self.policy.budget {
            budget.attempt_failed(&failure);
        }
        let rng = &self.rng;
        self.state.retry(self.policy, now, failure, repeat, || rng.clone())
    }

    /// Records success, which replenishes token-based budgets.
    pub fn succeeded(self) {
        if let Some(budget) = &self.policy.budget {
            budget.succeeded(self.state.charge);
        }
    }
}
