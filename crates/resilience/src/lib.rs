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
//! Each policy has a [module](#modules) that starts with an example; [`pipeline`] shows async retries with a circuit
//! breaker. The items of the modules, except `http_middleware`, are also available at the crate root.
//!
//! | To protect | Use |
//! |---|---|
//! | A client from its dependencies | [`timeout`], [`retry`](mod@retry), [`circuit_breaker`], [`hedge`], [`fallback`], [`client_throttle`], [`health`] |
//! | A server from its clients | [`rate_limit`], [`bulkhead`], [`adaptive_concurrency`], [`load_shed`] |
//!
//! All state is local to one process. The crate's `README.md` lists its limits, and `docs/` covers design, overload and
//! testing.
//!
//! # Features
//!
//! | Feature | Default | Enables |
//! |---|---|---|
//! | `tokio` | no | `TokioClock`, the timer for async pipelines, and the `retry_if` and `retry` functions |
//! | `tower` | no | `PipelineLayer`, tower middleware |
//! | `http` | no | `http_middleware`, layers for axum, hyper and tonic; implies `tokio` and `tower` |
//! | `axum` | no | Rate limits that accept axum's `MockConnectInfo`, for tests; implies `http` |
//! | `serde` | no | `Deserialize` for the configs, with durations such as `"250ms"` and rates such as `"50%"` |
//! | `metrics` | no | `MetricsObserver`, for the `metrics` facade |
//! | `quanta` | no | `QuantaClock`, cheaper to read than the system clock |
//! | `stream` | no | `Stream` for `Readiness` and `EndpointChanges` |

#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

// No module is named `http`, `tower` or `metrics`: it would clash with that crate after `use quorate_resilience::*`.
pub mod adaptive_concurrency;
pub mod bulkhead;
pub mod circuit_breaker;
pub mod client_throttle;
pub mod clock;
pub mod events;
pub mod fallback;
pub mod health;
pub mod hedge;
#[cfg(feature = "http")]
pub mod http_middleware;
pub mod load_shed;
#[cfg(feature = "tower")]
pub mod middleware;
pub mod pipeline;
pub mod rate_limit;
pub mod retry;
pub mod timeout;

mod caller;
#[cfg(feature = "serde")]
mod deserialize;
mod error;
mod heap;
mod lists;
mod not_sent;
mod quantile;
mod rate;
mod seed;
mod sync;
mod turns;

pub use caller::{Caller, Priority};
#[cfg(feature = "serde")]
pub use deserialize::deserialize_duration;
pub use error::{ConfigError, Rejected, RejectedBy};
pub use not_sent::NotSent;
pub use quantile::Quantile;
pub use quorate_core::{Backoff, Jitter, Liveness, NodeId, Outcome, Rng, Time};
pub use rate::Rate;

// Globs keep the documentation's front page to one line per module. Some rustdoc versions index only the aliases of a
// re-export, so the modules repeat the main search terms on their own re-exports.
pub use adaptive_concurrency::*;
pub use bulkhead::*;
pub use circuit_breaker::*;
pub use client_throttle::*;
pub use clock::*;
pub use events::*;
pub use fallback::*;
pub use health::*;
pub use hedge::*;
pub use load_shed::*;
#[cfg(feature = "tower")]
pub use middleware::*;
pub use pipeline::*;
pub use rate_limit::*;
pub use retry::*;
pub use timeout::*;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

#[cfg(doctest)]
#[doc = include_str!("../docs/testing.md")]
struct Testing;

#[cfg(all(doctest, feature = "serde"))]
#[doc = include_str!("../docs/configuration.md")]
struct Configuration;
