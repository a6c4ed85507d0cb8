#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]
// The README links to items of these features.
#![cfg_attr(
    not(all(feature = "distributed", feature = "metrics", feature = "quanta", feature = "tonic")),
    allow(rustdoc::broken_intra_doc_links)
)]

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
