//! Fallbacks, which return a substitute when a call fails.
//!
//! [`Pipeline::with_fallback`](crate::Pipeline::with_fallback) adds one to a pipeline. [`LastGood`] caches a recent
//! response to use as the substitute.
//!
//! # Example
//!
//! ```
//! use std::sync::Arc;
//! use std::time::Duration;
//! use quorate_resilience::fallback::LastGood;
//! use quorate_resilience::Time;
//!
//! let rates = LastGood::new(Duration::from_secs(60));
//! rates.store(Time::from_millis(0), Arc::new(1.07));
//! assert_eq!(rates.get(Time::from_millis(59_999)).as_deref(), Some(&1.07));
//! assert_eq!(rates.get(Time::from_millis(60_000)), None, "too old to be of use");
//! ```

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_core::Time;

use crate::clock::step::SteadyTime;
pub use crate::pipeline::fallback::{AtOnce, Fallback, FallbackCall, WithFallback};

/// A cache of the last good response, with a maximum age, for use as a fallback.
///
/// It holds one value for all callers. For per-key values, store one `LastGood` per key in a bounded cache. See
/// [`Clock`](crate::Clock) for clock steps.
///
/// See the [module documentation](self#example) for an example.
#[doc(alias("stale-if-error", "last known good"))]
pub struct LastGood<T> {
    age_max: Duration,
    kept: Mutex<Kept<T>>,
}

struct Kept<T> {
    time: SteadyTime,
    /// When it was stored, and what.
    value: Option<(Time, Arc<T>)>,
}

impl<T> LastGood<T> {
    /// Creates an empty cache whose value expires at `age_max`.
    pub fn new(age_max: Duration) -> Self {
        Self { age_max, kept: Mutex::new(Kept { time: SteadyTime::default(), value: None }) }
    }

    /// Stores a value, unless the cached one has a later timestamp.
    pub fn store(&self, now: Time, value: Arc<T>) {
        let mut kept = self.lock();
        let moment = kept.time.adjust(now);
        if kept.value.as_ref().is_some_and(|(at, _)| *at > moment) {
            return;
        }
        kept.time.pass(now);
        let before = kept.value.replace((moment, value));
        drop(kept);
        // Drop the old value outside the lock, because that runs user code.
        drop(before);
    }

    /// Returns the value if there is one and it has not expired.
    pub fn get(&self, now: Time) -> Option<Arc<T>> {
        let mut kept = self.lock();
        let now = kept.time.pass(now);
        kept.value.as_ref().filter(|(at, _)| now.since(*at) < self.age_max).map(|(_, value)| value.clone())
    }

    /// Returns the value's age, even if it has expired.
    pub fn age(&self, now: Time) -> Option<Duration> {
        let mut kept = self.lock();
        let now = kept.time.pass(now);
        kept.value.as_ref().map(|(at, _)| now.since(*at))
    }

    /// Removes the value.
    pub fn clear(&self) {
        let before = self.lock().value.take();
        drop(before);
    }

    fn lock(&self) -> MutexGuard<'_, Kept<T>> {
        // Nothing that is done under the lock can panic half-way.
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> fmt::Debug for LastGood<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at = self.lock().value.as_ref().map(|(at, _)| *at);
        write!(f, "LastGood({at:?}, for {:?})", self.age_max)
    }
}
