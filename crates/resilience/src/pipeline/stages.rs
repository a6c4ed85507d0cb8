//! The builder for a pipeline's list of policies, and the mistakes that such a list can have.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;

use super::Gate;
use crate::adaptive_concurrency::{AdaptiveLimiter, LimitLaw};
use crate::bulkhead::{Bulkhead, QueuedBulkhead};
use crate::circuit_breaker::Breaker;
use crate::client_throttle::CubicLimiter;
use crate::clock::Timer;
use crate::events::Observer;
use crate::hedge::HedgePolicy;
use crate::load_shed::LoadShedder;
use crate::rate_limit::{PacedLimiter, RateLimiter, SharedThrottle};
use crate::retry::RetryPolicy;
use crate::timeout::AdaptiveTimeout;

/// A builder for the policies of a [`Pipeline`](crate::Pipeline), listed outermost first.
///
/// Stages before [`retry`](Self::retry) apply to the whole call, and those after it to each attempt. Stages
/// after [`hedge`](Self::hedge) apply to each concurrent request. Pipelines can share policies if their
/// clocks have the same origin; see [`Clock::now`](crate::clock::Clock::now).
///
/// ```
/// use std::{sync::Arc, time::Duration};
/// use quorate_resilience::bulkhead::{Bulkhead, BulkheadConfig};
/// use quorate_resilience::clock::SystemClock;
/// use quorate_resilience::{Pipeline, Stages};
///
/// let stages = Stages::new()
///     .timeout(Duration::from_secs(1)) // includes the wait for a permit
///     .queued_bulkhead(Arc::new(Bulkhead::new(BulkheadConfig::default())?));
/// let database = Pipeline::new("database", SystemClock, stages)?;
/// assert!(database.warnings().is_empty());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias("PipelineBuilder"))]
#[derive(Clone, Default)]
pub struct Stages {
    pub(super) stages: Vec<Stage>,
    pub(super) idempotent: bool,
    pub(super) observer: Option<Arc<dyn Observer>>,
}

#[cfg(feature = "http")]
impl Stages {
    /// The same stages for calls that must not run twice at once.
    pub(crate) fn without_hedge(mut self) -> Self {
        self.stages.retain(|stage| !matches!(stage, Stage::Hedge(_)));
        self
    }

    /// These stages, and `inner` after them. The observer of `inner` replaces an earlier one.
    pub(crate) fn followed_by(mut self, inner: Self) -> Self {
        self.stages.extend(inner.stages);
        self.idempotent |= inner.idempotent;
        self.observer = inner.observer.or(self.observer);
        self
    }

    /// The first stage, if it is a fixed timeout. It runs from the start of the call.
    pub(crate) fn outermost_timeout(&self) -> Option<Duration> {
        match self.stages.first() {
            Some(Stage::Timeout(Limit::Fixed(timeout))) => Some(*timeout),
            _ => None,
        }
    }
}

#[derive(Clone)]
pub(super) enum Stage {
    Gate { name: &'static str, gate: Arc<dyn Gate> },
    Timeout(Limit),
    Retry(Arc<RetryPolicy>),
    Hedge(Arc<HedgePolicy>),
}

#[derive(Clone)]
pub(super) enum Limit {
    Fixed(Duration),
    Adaptive(Arc<AdaptiveTimeout>),
}

impl Stages {
    /// Creates an empty list.
    pub fn new() -> Self {
        Self::default()
    }

    /// Declares calls safe to repeat, so that failures with unknown outcome are retried.
    ///
    /// It is required for hedging and for a policy built with [`RetryPolicy::idempotent`].
    #[must_use]
    pub fn idempotent(mut self) -> Self {
        self.idempotent = true;
        self
    }

    /// Adds a timeout: for the whole call if added before [`retry`](Self::retry), or for each attempt if
    /// after.
    ///
    /// It can cancel only an async operation that yields. An operation that blocks its thread must check
    /// [`CallContext::deadline`](crate::pipeline::CallContext::deadline).
    ///
    /// ```
    /// use std::{sync::Arc, time::Duration};
    /// use quorate_resilience::retry::{RetryBudget, RetryPolicy};
    /// use quorate_resilience::{Pipeline, Stages, clock::SystemClock};
    ///
    /// let budget = Arc::new(RetryBudget::new(Default::default())?);
    /// let stages = Stages::new()
    ///     .timeout(Duration::from_secs(2)) // the whole call
    ///     .retry(RetryPolicy::new(Default::default())?.with_budget(budget))
    ///     .timeout(Duration::from_millis(500)); // each attempt
    /// let users = Pipeline::new("users", SystemClock, stages)?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        self.with(Stage::Timeout(Limit::Fixed(timeout)))
    }

    /// Adds a timeout that follows observed latency.
    #[must_use]
    pub fn adaptive_timeout(self, timeout: Arc<AdaptiveTimeout>) -> Self {
        self.with(Stage::Timeout(Limit::Adaptive(timeout)))
    }

    /// Adds retries. The policy must have a budget.
    ///
    /// Without [`idempotent`](Self::idempotent), only failures classified as not done are retried. The
    /// default classifier reports none as such.
    ///
    /// ```
    /// use std::sync::Arc;
    /// use quorate_resilience::retry::{RetryBudget, RetryPolicy};
    /// use quorate_resilience::{Pipeline, Stages, clock::ManualClock};
    ///
    /// let budget = Arc::new(RetryBudget::new(Default::default())?);
    /// let policy = RetryPolicy::new(Default::default())?.with_budget(budget);
    /// let clock = ManualClock::new();
    /// let stages = Stages::new().idempotent().retry(policy);
    /// let users = Pipeline::new("users", clock.clone(), stages)?;
    ///
    /// let name = users.call_blocking(
    ///     |context| if context.attempt == 1 { Err("restarting") } else { Ok("Ada") },
    ///     |pause| clock.advance(pause),
    /// );
    /// assert_eq!(name.ok(), Some("Ada"));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn retry(self, policy: RetryPolicy) -> Self {
        self.with(Stage::Retry(Arc::new(policy)))
    }

    /// Adds hedged requests: slow calls are duplicated, and the first result that is not a failure wins.
    #[must_use]
    pub fn hedge(self, policy: Arc<HedgePolicy>) -> Self {
        self.with(Stage::Hedge(policy))
    }

    /// Adds a circuit breaker.
    ///
    /// By default it counts any `Err`. Classify callers' bad requests with
    /// [`Call::classify`](crate::pipeline::Call::classify), or one caller can open the circuit for all.
    ///
    /// ```
    /// use std::sync::Arc;
    /// use quorate_resilience::circuit_breaker::{Breaker, BreakerConfig};
    /// use quorate_resilience::{Pipeline, Stages, clock::SystemClock};
    ///
    /// // Pipelines that call the same service can share its circuit breaker.
    /// let breaker = Arc::new(Breaker::new(BreakerConfig::default())?);
    /// let reads = Pipeline::new("reads", SystemClock, Stages::new().breaker(breaker.clone()))?;
    /// let writes = Pipeline::new("writes", SystemClock, Stages::new().breaker(breaker))?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn breaker(self, breaker: Arc<Breaker>) -> Self {
        self.gate("breaker", breaker)
    }

    /// Adds a rate limiter that rejects excess calls.
    #[must_use]
    pub fn limiter(self, limiter: Arc<RateLimiter>) -> Self {
        self.gate("limiter", limiter)
    }

    /// Adds a rate limiter that delays excess calls.
    #[must_use]
    pub fn paced(self, limiter: PacedLimiter) -> Self {
        self.gate("paced", Arc::new(limiter))
    }

    /// Adds a fixed concurrency limit that rejects excess calls.
    #[must_use]
    pub fn bulkhead(self, bulkhead: Arc<Bulkhead>) -> Self {
        self.gate("bulkhead", bulkhead)
    }

    /// Adds a fixed concurrency limit that queues excess calls.
    ///
    /// [`BulkheadConfig::queue`](crate::bulkhead::BulkheadConfig::queue) bounds the queue. A
    /// [`timeout`](Self::timeout) before this stage bounds the wait.
    #[must_use]
    pub fn queued_bulkhead(self, bulkhead: Arc<Bulkhead>) -> Self {
        self.gate("bulkhead line", Arc::new(QueuedBulkhead::new(bulkhead)))
    }

    /// Adds a rate limiter that queues calls fairly by tenant. It must use the pipeline's clock.
    #[must_use]
    pub fn throttle<C: Timer>(self, throttle: Arc<SharedThrottle<C>>) -> Self {
        self.gate("throttle", throttle)
    }

    /// Adds a fixed concurrency limit with a load-shedding queue.
    #[must_use]
    pub fn shedding(self, line: Arc<LoadShedder>) -> Self {
        self.gate("shedding", line)
    }

    /// Adds a rate limiter that adapts to the server's throttling responses.
    #[must_use]
    pub fn cubic(self, limiter: Arc<CubicLimiter>) -> Self {
        self.gate("cubic", limiter)
    }

    /// Adds an adaptive concurrency limit that rejects excess calls.
    #[must_use]
    pub fn adaptive_limiter<L: LimitLaw + Send + 'static>(self, limiter: Arc<AdaptiveLimiter<L>>) -> Self {
        self.gate("adaptive limiter", limiter)
    }

    /// Adds any admission policy, such as a [`KeyedLimiter`](crate::rate_limit::KeyedLimiter) or a custom [`Gate`].
    /// `name` appears in errors and events.
    #[must_use]
    pub fn gate(self, name: &'static str, gate: Arc<dyn Gate>) -> Self {
        self.with(Stage::Gate { name, gate })
    }

    /// Sets the event observer, replacing any previous one.
    #[must_use]
    pub fn observer(mut self, observer: Arc<dyn Observer>) -> Self {
        self.observer = Some(observer);
        self
    }

    fn with(mut self, stage: Stage) -> Self {
        self.stages.push(stage);
        self
    }
}

impl Stage {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Gate { name, .. } => name,
            Self::Timeout(_) => "timeout",
            Self::Retry(_) => "retry",
            Self::Hedge(_) => "hedge",
        }
    }
}

impl fmt::Debug for Stages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.stages.iter().map(Stage::name)).finish()
    }
}

/// An invalid combination of [`Stages`]. Nothing was created or changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[non_exhaustive]
pub enum StageError {
    /// There are two retry stages, which would multiply load.
    #[error("the pipeline has two retry stages, which multiply load; remove one")]
    TwoRetries,
    /// There are two hedge stages, which would multiply load.
    #[error("the pipeline has two hedge stages, which multiply load; remove one")]
    TwoHedges,
    /// The retry stage follows the hedge stage, so each hedge would be retried separately.
    #[error("the retry stage is inside the hedge stage; call `Stages::retry` before `Stages::hedge`")]
    RetryInsideHedge,
    /// The retry policy has no budget, so retries could multiply the load on a failing server.
    #[error("the retry policy has no retry budget; add one with `RetryPolicy::with_budget`")]
    RetryWithoutBudget,
    /// The retry policy is marked idempotent, but the stages are not.
    #[error(
        "the retry policy assumes idempotent calls; add `Stages::idempotent()` if they are safe to repeat"
    )]
    RetryNotIdempotent,
    /// There is a hedge stage, but the stages are not marked idempotent.
    #[error("hedging requires idempotent calls; add `Stages::idempotent()` if they are safe to repeat")]
    HedgeNotIdempotent,
    /// A circuit breaker follows a hedge stage with no budget. Hedges could double a slow server's load and
    /// skew the counts.
    #[error("a circuit breaker is inside a hedge stage with no budget; pass a budget to `HedgePolicy::new`")]
    BreakerInsideUnbudgetedHedge,
    /// An inner timeout is not shorter than an outer one.
    #[error("an inner timeout cannot fire; make it shorter than the timeouts added before it")]
    TimeoutNeverReached,
    /// A timeout is zero.
    #[error("a timeout is zero, so no call could start; use a positive duration")]
    TimeoutZero,
    /// The shortest possible first backoff delay is not shorter than the overall timeout.
    #[error("calls time out before the first retry; lower `RetryConfig::first_pause` or raise the timeout")]
    RetryNeverReached,
    /// The minimum hedge delay is not shorter than a timeout.
    #[error("calls time out before the first hedge; lower `HedgeConfig::least` or raise the timeout")]
    HedgeNeverReached,
    /// The named stage reuses an earlier stage's policy instance, so a call would take two permits.
    #[error("stage `{0}` uses the same policy instance as an earlier stage; remove one of them")]
    SameGateTwice(&'static str),
    /// A layer for non-repeatable requests was built on a pipeline with retries or hedges.
    #[error("`PipelineLayer::once` cannot repeat requests, but the pipeline has {0}; remove that stage")]
    MadeOnce(&'static str),
    /// More than six admission policies apply at one level: call, attempt or hedged request.
    #[error("more than 6 admission policies apply at one level (call, attempt or hedge); remove some")]
    TooManyGates,
}

/// A valid but probably unintended combination of [`Stages`]; see
/// [`Pipeline::warnings`](crate::Pipeline::warnings).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[non_exhaustive]
pub enum StageWarning {
    /// A circuit breaker precedes the retry stage. It counts calls instead of attempts and cannot stop
    /// retries.
    #[error("a circuit breaker does not see individual attempts; add it after `Stages::retry`")]
    BreakerOutsideRetry,
    /// A rate limiter precedes the retry stage, so retries bypass it.
    #[error("retries bypass a rate limiter; add it after `Stages::retry`")]
    LimiterOutsideRetry,
    /// There is no timeout, so a call can hang, unless you set
    /// [`RetryConfig::total`](crate::retry::RetryConfig::total).
    #[error("calls have no timeout and may hang; add `Stages::timeout`")]
    NoTimeout,
    /// There is no per-attempt timeout, so one attempt can use the whole call's time.
    #[error("attempts have no timeout of their own; add `Stages::timeout` after `Stages::retry`")]
    NoAttemptTimeout,
    /// Retries and hedges use separate budgets, so their extra load adds up.
    #[error("retries and hedges have separate budgets, so their extra load adds up; share one budget")]
    TwoBudgets,
    /// The first backoff delay may outlast the overall timeout, depending on jitter.
    #[error("the first backoff delay may outlast the overall timeout; lower `RetryConfig::first_pause`")]
    LongFirstPause,
    /// A timeout allows more time than [`RetryConfig::total`](crate::retry::RetryConfig::total), so slow attempts
    /// are not retried.
    #[error(
        "a timeout allows more time than `RetryConfig::total`, which ends the retries first; raise `total` or lower the timeout"
    )]
    TimeoutAboveTotal,
}
