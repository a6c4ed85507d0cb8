#![doc = include_str!("../README.md")]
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

pub use adaptive::{
    AdaptiveLimiter, AdaptivePermit, Aimd, AimdConfig, Gradient, GradientConfig, LimitLaw, LimitSample,
    MinRtt, MinRttConfig, Vegas, VegasConfig,
};
pub use admission::{Admission, AdmissionConfig, AdmissionRule};
pub use breaker::{Breaker, BreakerConfig, BreakerEvent, BreakerPermit, BreakerState, Counts, Window};
pub use budget::{
    Budget, BudgetConfig, Charge, CubicLimiter, CubicRate, Paid, RetryBudget, ThrottleBudget, TokenBudget,
    TokenConfig,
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
pub use hedge::{HedgeConfig, HedgePolicy};
pub use limit::{
    IpPrefix, KeyedLimiter, KeysFull, LimiterKey, Quota, RateLimiter, Reservation, SlidingCounter, SlidingLog,
};
#[cfg(feature = "metrics")]
pub use metrics::MetricsObserver;
pub use pipeline::{
    AtOnce, ByCallError, ByResult, Call, CallContext, CallError, CallErrorKind, Ended, Fallback,
    FallbackCall, Gate, GateKind, Judge, Operation, PacedLimiter, Pass, Pipeline, Registry, RegistryError,
    StageError, StageWarning, Stages, Turn, Verdict, WithFallback,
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
pub use shed::{Popped, ShedLine, ShedQueue, ShedQueueConfig};
pub use throttle::{Admit, Released, SharedThrottle, Throttle};
pub use timeout::{AdaptiveTimeout, TimeoutConfig};
#[cfg(feature = "tower")]
pub use tower::{
    FallbackLayer, FallbackService, OnceLayer, OnceOperation, OnceService, PipelineLayer, PipelineService,
    RequestContext, ServiceAttempt, ServiceCall, ServiceOperation,
};
