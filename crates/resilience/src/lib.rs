//! Circuit breakers, retries, timeouts, hedged requests, rate limiting, bulkheads, load shedding and health checks.
//! Use each policy alone, or combine them in a [`Pipeline`] for async code, blocking code or tower services.
//!
//! Requires Rust 1.85. With `QUORATE` set to the path of a checkout of the repository:
//!
//! ```sh
//! cargo add quorate-resilience --path "$QUORATE/crates/resilience" --features tokio
//! cargo add tokio --features macros,rt
//! ```
//!
//! ```
//! use quorate_resilience::{Clock, Quota, RateLimiter, SystemClock};
//!
//! // 100 calls per second, in bursts of up to 10. Policies take the time as an argument.
//! let limiter = RateLimiter::new(Quota::per_second(100, 10)?);
//! limiter.check(SystemClock.now())?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! [`Pipeline`] has an async example with retries and a circuit breaker. All state is local to one process. The crate's
//! `README.md` lists its limits, and `docs/` covers design, overload and testing.
//!
//! # Which type to use
//!
//! | Calling a service | Type |
//! |---|---|
//! | Combine policies; look them up by name | [`Stages`], [`Pipeline`], [`Registry`] |
//! | Circuit breaker | [`Breaker`] |
//! | Retry with backoff and jitter | [`RetryPolicy`] |
//! | Retry budget | [`RetryBudget`] (Finagle), [`ThrottleBudget`] (gRPC), [`TokenBudget`] (AWS) |
//! | Classify errors | [`Call::judged`], [`Verdict`] |
//! | Timeouts and deadline propagation | [`Stages::timeout`], [`AdaptiveTimeout`], [`Deadline`] |
//! | Hedged requests | [`HedgePolicy`] |
//! | Fallback | [`Pipeline::with_fallback`], [`LastGood`] |
//! | Client-side throttling | [`Admission`], [`CubicLimiter`] |
//! | Health checks and outlier detection | [`SharedHealth`], [`Health`] |
//! | Test without sleeping | [`ManualClock`], [`Recorder`] |
//!
//! | Protecting a service | Type |
//! |---|---|
//! | Rate limit (GCRA), global or per key | [`RateLimiter`], [`KeyedLimiter`] |
//! | Sliding-window rate limit | [`SlidingCounter`] (approximate), [`SlidingLog`] (exact) |
//! | Delay calls above a rate | [`SharedThrottle`] (fair between tenants), [`PacedLimiter`] |
//! | Fixed concurrency limit | [`Bulkhead`], [`BulkheadLine`] (with a wait queue) |
//! | Adaptive concurrency limit | [`AdaptiveLimiter`] with [`Aimd`], [`Vegas`], [`Gradient`] or [`MinRtt`] |
//! | Load shedding | [`ShedLine`], [`ShedQueue`], [`Codel`], [`Dagor`] |
//! | Tenants and priorities | [`Caller`], [`Call::on_behalf_of`] |
//! | Publish readiness | [`Readiness`] |
//!
//! # Features
//!
//! | Feature | Default | Enables |
//! |---|---|---|
//! | `tokio` | no | `TokioClock`, the timer for async pipelines |
//! | `tower` | no | `PipelineLayer`, tower middleware |
//! | `metrics` | no | `MetricsObserver`, for the `metrics` facade |
//! | `quanta` | no | `QuantaClock`, cheaper to read than the system clock |
//! | `stream` | no | `Stream` for `Readiness` and `EndpointChanges` |

#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod adaptive;
mod admission;
mod breaker;
mod budget;
mod bulkhead;
mod caller;
mod clock;
mod codel;
mod deadline;
mod error;
mod fair;
mod fallback;
mod health;
mod heap;
mod hedge;
mod limit;
mod lists;
#[cfg(feature = "metrics")]
mod metrics;
mod onward;
mod pipeline;
mod priority;
mod quantile;
mod rate;
mod readiness;
mod recorder;
mod retry;
mod seed;
mod shed;
mod sync;
mod throttle;
mod timeout;
#[cfg(feature = "tower")]
mod tower;
mod turns;

// Some rustdoc versions index the aliases of a re-export only, not those of its item.
#[doc(alias("limit algorithm"))]
pub use adaptive::LimitLaw;
pub use adaptive::{
    AdaptiveLimiter, AdaptivePermit, Aimd, AimdConfig, Gradient, GradientConfig, LimitSample, MinRtt,
    MinRttConfig, Vegas, VegasConfig,
};
pub use admission::{Admission, AdmissionConfig, AdmissionRule};
#[doc(alias("circuit breaker", "CircuitBreaker"))]
pub use breaker::Breaker;
pub use breaker::{BreakerConfig, BreakerEvent, BreakerPermit, BreakerState, Counts, Window};
#[doc(alias("retry budget", "retry storm"))]
pub use budget::RetryBudget;
pub use budget::{
    Budget, BudgetConfig, Charge, CubicLimiter, CubicRate, Paid, ThrottleBudget, TokenBudget, TokenConfig,
};
pub use bulkhead::{Bulkhead, BulkheadConfig, BulkheadLine, BulkheadPermit, Entering};
pub use caller::Caller;
#[cfg(feature = "quanta")]
pub use clock::QuantaClock;
#[cfg(feature = "tokio")]
pub use clock::TokioClock;
pub use clock::{Clock, CoarseClock, ManualClock, ManualSleep, SystemClock, Timer};
pub use codel::{Codel, CodelConfig};
pub use deadline::Deadline;
pub use error::{ConfigError, Rejected, RejectedBy};
pub use fair::{FairEntry, FairQueue, FairQueueConfig};
pub use fallback::LastGood;
pub use health::{
    CheckConfig, EndpointView, Health, HealthConfig, HealthDriver, HealthQuestion, HealthView, OutlierConfig,
    SharedHealth,
};
pub use hedge::HedgeConfig;
#[doc(alias("hedged request", "hedging", "backup request"))]
pub use hedge::HedgePolicy;
#[doc(alias("rate limit", "rate limiter", "rate limiting"))]
pub use limit::KeyedLimiter;
#[doc(alias("rate limit", "rate limiter", "rate limiting", "GCRA", "token bucket"))]
pub use limit::RateLimiter;
pub use limit::{IpPrefix, KeysFull, LimiterKey, Quota, Reservation, SlidingCounter, SlidingLog};
#[cfg(feature = "metrics")]
pub use metrics::MetricsObserver;
#[doc(alias("admission policy"))]
pub use pipeline::Gate;
#[doc(alias("classifier", "retry predicate"))]
pub use pipeline::Judge;
pub use pipeline::{
    AtOnce, ByCallError, ByResult, Call, CallContext, CallError, CallErrorKind, Ended, Fallback,
    FallbackCall, GateKind, Operation, PacedLimiter, Pass, Pipeline, Registry, RegistryError, StageError,
    StageWarning, Stages, Turn, Verdict, WithFallback,
};
pub use priority::{Dagor, DagorConfig, Priority};
pub use quantile::Quantile;
pub use quorate_core::{Backoff, Jitter, Liveness, NodeId, Outcome, Rng, Time};
pub use rate::Rate;
pub use readiness::{EndpointChange, EndpointChanges, Readiness, ReadinessPublisher, readiness};
pub use recorder::{Event, EventKind, Observer, Recorder};
pub use retry::{
    Attempts, Failure, Hint, NoRetry, Pauses, RetryConfig, RetryPolicy, SmoothBackoff, spread_pause,
};
#[doc(alias("load shedding"))]
pub use shed::ShedLine;
pub use shed::{Popped, ShedQueue, ShedQueueConfig};
pub use throttle::{Admit, Released, SharedThrottle, Throttle};
pub use timeout::{AdaptiveTimeout, TimeoutConfig};
#[cfg(feature = "tower")]
pub use tower::{
    FallbackLayer, FallbackService, OnceLayer, OnceOperation, OnceService, PipelineLayer, PipelineService,
    RequestContext, ServiceAttempt, ServiceCall, ServiceOperation,
};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

#[cfg(doctest)]
#[doc = include_str!("../docs/testing.md")]
struct Testing;
