//! Rate limiting: token buckets, sliding windows and throttles.
//!
//! | Task | Type |
//! |---|---|
//! | Reject calls above a [`Quota`], globally or per key | [`RateLimiter`], [`KeyedLimiter`] |
//! | Give a key its tenant's plan | [`KeyedLimiter::set_key_quota`] |
//! | Share a quota between all instances of a service | the module `distributed`, with the feature of that name |
//! | Limit calls per sliding window | [`SlidingCounter`] (approximate), [`SlidingLog`] (exact) |
//! | Delay calls above a quota | [`SharedThrottle`] (fair between tenants), [`PacedLimiter`] |
//!
//! # Example
//!
//! ```
//! use quorate_resilience::rate_limit::{Quota, RateLimiter};
//! use quorate_resilience::Time;
//!
//! let limiter = RateLimiter::new(Quota::per_second(2, 5).expect("valid config"));
//! let now = Time::from_millis(0);
//! for _ in 0..5 {
//!     limiter.check(now).expect("the burst");
//! }
//! let rejected = limiter.check(now).expect_err("the burst is used up");
//! assert_eq!(rejected.retry_after.map(|after| after.as_millis()), Some(500));
//! assert!(limiter.check(Time::from_millis(500)).is_ok());
//! ```

mod cell;
mod fair_queue;
mod gcra;
mod key;
mod key_quotas;
mod keyed;
mod log;
mod paced;
mod quota;
mod quotas;
mod sliding;
mod throttle;

pub use self::fair_queue::FairQueueConfig;
#[doc(alias("rate limit", "rate limiter", "rate limiting", "GCRA", "token bucket"))]
pub use self::gcra::RateLimiter;
pub use self::gcra::Reservation;
pub use self::key::{IpPrefix, LimiterKey};
#[cfg(feature = "distributed")]
pub(crate) use self::key_quotas::require_room;
#[doc(alias("rate limit", "rate limiter", "rate limiting"))]
pub use self::keyed::KeyedLimiter;
pub use self::keyed::KeysFull;
pub use self::log::SlidingLog;
pub use self::paced::PacedLimiter;
pub use self::quota::Quota;
pub use self::sliding::SlidingCounter;
pub use self::throttle::{Admit, SharedThrottle};
