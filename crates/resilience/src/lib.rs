// The first definition of a label wins, so an item whose feature is off links to the table of features.
#![cfg_attr(not(feature = "distributed"), doc = "[`distributed`]: #features")]
#![cfg_attr(not(feature = "distributed"), doc = "[`DistributedLimiter`]: #features")]
#![cfg_attr(not(feature = "http"), doc = "[`ClientError`]: #features")]
#![cfg_attr(not(feature = "http"), doc = "[`ClientLayer`]: #features")]
#![cfg_attr(not(feature = "http"), doc = "[`http_middleware`]: #features")]
#![cfg_attr(not(feature = "metrics"), doc = "[`MetricsObserver`]: #features")]
#![cfg_attr(not(feature = "quanta"), doc = "[`QuantaClock`]: #features")]
#![cfg_attr(not(feature = "tokio"), doc = "[`retry()`]: #features")]
#![cfg_attr(not(feature = "tokio"), doc = "[`retry_if`]: #features")]
#![cfg_attr(not(feature = "tokio"), doc = "[`retry_if_mut`]: #features")]
#![cfg_attr(not(feature = "tokio"), doc = "[`TokioClock`]: #features")]
#![cfg_attr(not(feature = "tonic"), doc = "[`ByGrpcStatus`]: #features")]
#![cfg_attr(not(feature = "tower"), doc = "[`middleware`]: #features")]
#![cfg_attr(not(feature = "tower"), doc = "[`PipelineLayer`]: #features")]
//! [HTTP services]: manual::http
//! [distributed rate limits]: manual::distributed
//! [configuration files]: manual::configuration
//! [testing]: manual::testing
//! [design]: manual::design
//! [`adaptive_concurrency`]: adaptive_concurrency
//! [`AdaptiveLimiter`]: adaptive_concurrency::AdaptiveLimiter
//! [`AdaptiveTimeout`]: timeout::AdaptiveTimeout
//! [`Admission`]: client_throttle::Admission
//! [`Aimd`]: adaptive_concurrency::Aimd
//! [`BoxCallError`]: pipeline::BoxCallError
//! [`Breaker`]: circuit_breaker::Breaker
//! [`Breaker::call_async`]: circuit_breaker::Breaker::call_async
//! [`BreakerConfig::probes`]: circuit_breaker::BreakerConfig::probes
//! [`Bulkhead`]: bulkhead::Bulkhead
//! [bulkhead module]: bulkhead
//! [`ByGrpcStatus`]: http_middleware::ByGrpcStatus
//! [`Call::classify`]: pipeline::Call::classify
//! [`CallContext::deadline`]: pipeline::CallContext::deadline
//! [`Caller`]: Caller
//! [`CallError`]: pipeline::CallError
//! [`circuit_breaker`]: circuit_breaker
//! [`client_throttle`]: client_throttle
//! [`ClientError`]: http_middleware::ClientError
//! [`ClientLayer`]: http_middleware::ClientLayer
//! [`clock`]: clock
//! [`coalesce`]: coalesce
//! [`Coalescer`]: coalesce::Coalescer
//! [`Codel`]: load_shed::Codel
//! [`CubicLimiter`]: client_throttle::CubicLimiter
//! [`Dagor`]: load_shed::Dagor
//! [`Deadline`]: timeout::Deadline
//! [`distributed`]: distributed
//! [`DistributedLimiter`]: distributed::DistributedLimiter
//! [`EndpointChanges`]: health::EndpointChanges
//! [`events`]: events
//! [`fallback`]: fallback
//! [`Gradient`]: adaptive_concurrency::Gradient
//! [`Health`]: health::Health
//! [health module]: health
//! [`hedge`]: hedge
//! [`HedgePolicy`]: hedge::HedgePolicy
//! [`http_middleware`]: http_middleware
//! [`KeyedLimiter`]: rate_limit::KeyedLimiter
//! [`LastGood`]: fallback::LastGood
//! [`load_shed`]: load_shed
//! [`ManualClock`]: clock::ManualClock
//! [`MetricsObserver`]: events::MetricsObserver
//! [`middleware`]: middleware
//! [`MinRtt`]: adaptive_concurrency::MinRtt
//! [`PacedLimiter`]: rate_limit::PacedLimiter
//! [`Pipeline`]: Pipeline
//! [pipeline module]: pipeline
//! [`Pipeline::call_blocking_with`]: Pipeline::call_blocking_with
//! [`Pipeline::new`]: Pipeline::new
//! [`Pipeline::warnings`]: Pipeline::warnings
//! [`PipelineLayer`]: middleware::PipelineLayer
//! [`Priority`]: Priority
//! [`QuantaClock`]: clock::QuantaClock
//! [`rate_limit`]: rate_limit
//! [`RateLimiter`]: rate_limit::RateLimiter
//! [`RateLimiter::check_now`]: rate_limit::RateLimiter::check_now
//! [`Readiness`]: health::Readiness
//! [`Recorder`]: events::Recorder
//! [`Registry`]: pipeline::Registry
//! [`retry`]: mod@retry
//! [`retry()`]: retry::retry()
//! [`retry_if`]: retry::retry_if
//! [`retry_if_mut`]: retry::retry_if_mut
//! [`RetryBudget`]: retry::RetryBudget
//! [`RetryConfig::total`]: retry::RetryConfig::total
//! [`RetryPolicy`]: retry::RetryPolicy
//! [`SharedHealth`]: health::SharedHealth
//! [`SharedThrottle`]: rate_limit::SharedThrottle
//! [`LoadShedder`]: load_shed::LoadShedder
//! [`ShedQueue`]: load_shed::ShedQueue
//! [`SlidingCounter`]: rate_limit::SlidingCounter
//! [`SlidingLog`]: rate_limit::SlidingLog
//! [`Stages`]: Stages
//! [`Stages::queued_bulkhead`]: Stages::queued_bulkhead
//! [`Stages::timeout`]: Stages::timeout
//! [`SystemClock`]: clock::SystemClock
//! [`ThrottleBudget`]: retry::ThrottleBudget
//! [`timeout`]: timeout
//! [`TokenBudget`]: retry::TokenBudget
//! [`TokioClock`]: clock::TokioClock
//! [`Vegas`]: adaptive_concurrency::Vegas
//! [`Verdict`]: pipeline::Verdict
//! [`WithFallback`]: fallback::WithFallback
//! [`docs/benchmarks.md`]: #repository
//! [upstream resilience]: #repository
//! [downstream resilience]: #repository
//!
#![doc = include_str!("../README.md")]
#![doc = "\n<style>a[href='#repository'] { color: inherit !important; pointer-events: none }</style>"]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

pub mod adaptive_concurrency;
pub mod bulkhead;
pub mod circuit_breaker;
pub mod client_throttle;
pub mod clock;
pub mod coalesce;
#[cfg(feature = "distributed")]
pub mod distributed;
pub mod error;
pub mod events;
pub mod fallback;
pub mod health;
pub mod hedge;
#[cfg(feature = "http")]
pub mod http_middleware;
pub mod load_shed;
pub mod manual;
#[cfg(feature = "tower")]
pub mod middleware;
pub mod pipeline;
pub mod rate_limit;
pub mod retry;
pub mod timeout;

mod caller;
mod contract;
#[cfg(feature = "serde")]
mod deserialize;
mod heap;
mod lists;
mod not_sent;
mod quantile;
mod rate;
mod seed;
mod sync;
mod turns;

#[doc(no_inline)]
pub use adaptive_concurrency::AdaptiveLimiter;
#[doc(no_inline)]
pub use bulkhead::Bulkhead;
pub use caller::{Caller, Priority};
#[doc(inline)]
pub use circuit_breaker::Breaker;
#[cfg(feature = "tokio")]
#[doc(inline)]
pub use clock::TokioClock;
#[cfg(feature = "serde")]
pub use deserialize::deserialize_duration;
#[doc(no_inline)]
pub use load_shed::LoadShedder;
#[cfg(feature = "tower")]
#[doc(no_inline)]
pub use middleware::PipelineLayer;
#[doc(inline)]
pub use pipeline::{Pipeline, Stages, Verdict};
pub use quantile::Quantile;
pub use quorate_core::{Outcome, Time};
pub use rate::Rate;
#[doc(no_inline)]
pub use rate_limit::KeyedLimiter;
#[cfg(feature = "tokio")]
#[doc(no_inline)]
pub use retry::retry;
#[doc(inline)]
pub use retry::{Failure, RetryBudget, RetryPolicy};
