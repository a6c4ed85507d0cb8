//! Clocks and timers.
//!
//! Use [`SystemClock`] in blocking code, `TokioClock` (feature `tokio`) in async code and [`ManualClock`] in
//! tests. `QuantaClock` (feature `quanta`) is cheaper to read than the system clock.
//!
//! # Example
//!
//! ```
//! use quorate_resilience::clock::{Clock, SystemClock};
//! use quorate_resilience::rate_limit::{Quota, RateLimiter};
//!
//! let limiter = RateLimiter::new(Quota::per_second(100, 10)?);
//! limiter.check(SystemClock.now())?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

#[cfg(test)]
pub(crate) mod extremes;
mod manual;
#[cfg(feature = "quanta")]
mod quanta;
pub(crate) mod step;
mod system;
pub(crate) mod tick;
#[cfg(feature = "tokio")]
mod tokio;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::Time;

pub use self::manual::{ManualClock, ManualSleep};
#[cfg(feature = "quanta")]
pub use self::quanta::QuantaClock;
pub use self::system::SystemClock;
#[cfg(feature = "tokio")]
pub use self::tokio::TokioClock;

/// A source of the current time.
///
/// Policies take the time as an argument, so one reading can serve several decisions.
///
/// See the [module documentation](self#example) for an example.
///
/// # Clock steps
///
/// Unless a policy documents otherwise, a reading up to 1 s behind the latest counts as no elapsed time. This
/// lets threads with slightly different clocks share a policy. After a larger step back, the policy measures
/// time onward from the new reading. A jump forward counts as elapsed time. One bad reading therefore costs
/// at most one burst, window or open period.
pub trait Clock: Send + Sync + 'static {
    /// Returns the current time.
    ///
    /// All users of a shared policy or deadline need clocks with the same origin, or the offset looks like
    /// elapsed time. [`SystemClock`] and `TokioClock::new` share one per process. So do all `QuantaClock`s,
    /// and the clones of a [`ManualClock`].
    fn now(&self) -> Time;
}

/// A [`Clock`] that can sleep. Async pipelines need one, such as `TokioClock` (feature `tokio`).
pub trait Timer: Clock {
    /// The future returned by [`sleep`](Self::sleep).
    type Sleep: Future<Output = ()> + Send;

    /// Returns a future that completes after at least `duration` on this clock. Dropping it cancels the
    /// timer.
    fn sleep(&self, duration: Duration) -> Self::Sleep;
}

impl<C: Clock + ?Sized> Clock for Arc<C> {
    fn now(&self) -> Time {
        (**self).now()
    }
}

impl<C: Timer> Timer for Arc<C> {
    type Sleep = C::Sleep;

    fn sleep(&self, duration: Duration) -> Self::Sleep {
        (**self).sleep(duration)
    }
}

/// A duration in nanoseconds, saturating at about 584 years.
#[inline]
pub(crate) fn nanos(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
