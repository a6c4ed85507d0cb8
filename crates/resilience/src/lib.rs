//! [overload and retry storms]: manual::overload
//! [HTTP services]: manual::http
//! [configuration files]: manual::configuration
//! [testing]: manual::testing
//! [design]: manual::design
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

// No module is named `http`, `tower` or `metrics`: it would clash with that crate after `use quorate_resilience::*`.
pub mod adaptive_concurrency;
pub mod bulkhead;
pub mod circuit_breaker;
pub mod client_throttle;
pub mod clock;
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
#[doc(hidden)]
pub mod route;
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

pub use caller::{Caller, Priority};
#[cfg(feature = "serde")]
pub use deserialize::deserialize_duration;
#[doc(inline)]
pub use pipeline::{Pipeline, Stages};
pub use quantile::Quantile;
pub use quorate_core::{Outcome, Time};
pub use rate::Rate;

// Paths of earlier releases.
#[cfg(feature = "tower")]
#[doc(hidden)]
pub use middleware::*;
#[doc(hidden)]
pub use {
    adaptive_concurrency::*,
    bulkhead::*,
    circuit_breaker::*,
    client_throttle::*,
    clock::*,
    error::{ConfigError, NotSent, Rejected, RejectedBy},
    events::*,
    fallback::*,
    health::*,
    hedge::*,
    load_shed::*,
    pipeline::*,
    rate_limit::*,
    retry::*,
    timeout::*,
};
