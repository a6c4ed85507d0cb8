//! Fallbacks, which return a substitute when a call fails.
//!
//! [`Pipeline::with_fallback`](crate::Pipeline::with_fallback) adds one to a pipeline. [`LastGood`] caches a
//! recent response to use as the substitute.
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
/// It holds one value for all callers. For per-key values, store one `LastGood` per key in a bounded cache.
/// See [`Clock`](crate::clock::Clock) for clock steps.
///
/// See the [module documentation](self#example) for an example.
#[doc(alias("stale-if-error", "last known good"))]
pub struct LastGood<T> {
    age_max: Duration,
    cache: Mutex<Cache<T>>,
}

struct Cache<T> {
    time: SteadyTime,
    /// When it was stored, and what.
    value: Option<(Time, Arc<T>)>,
}

impl<T> LastGood<T> {
    /// Creates an empty cache whose value expires at `age_max`.
    pub fn new(age_max: Duration) -> Self {
        Self { age_max, cache: Mutex::new(Cache { time: SteadyTime::default(), value: None }) }
    }

    /// Stores a value, unless the cached one has a later timestamp.
    pub fn store(&self, now: Time, value: Arc<T>) {
        let mut cache = self.lock();
        let moment = cache.time.adjust(now);
        if cache.value.as_ref().is_some_and(|(at, _)| *at > moment) {
            return;
        }
        cache.time.pass(now);
        let previous = cache.value.replace((moment, value));
        drop(cache);
        // Drop the old value outside the lock, because that runs user code.
        drop(previous);
    }

    /// Returns the value if there is one and it has not expired.
    pub fn get(&self, now: Time) -> Option<Arc<T>> {
        let mut cache = self.lock();
        let now = cache.time.pass(now);
        let (stored_at, value) = cache.value.as_ref()?;
        if now.since(*stored_at) < self.age_max { Some(value.clone()) } else { None }
    }

    /// Returns the value's age, even if it has expired.
    pub fn age(&self, now: Time) -> Option<Duration> {
        let mut cache = self.lock();
        let now = cache.time.pass(now);
        cache.value.as_ref().map(|(at, _)| now.since(*at))
    }

    /// Removes the value.
    pub fn clear(&self) {
        let previous = self.lock().value.take();
        drop(previous);
    }

    fn lock(&self) -> MutexGuard<'_, Cache<T>> {
        // Nothing that is done under the lock can panic half-way.
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> fmt::Debug for LastGood<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at = self.lock().value.as_ref().map(|(at, _)| *at);
        write!(f, "LastGood({at:?}, for {:?})", self.age_max)
    }
}
