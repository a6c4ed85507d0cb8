//! A clock that caches the time of another clock between ticks.

use std::fmt;

use quorate_core::Time;

use super::{Clock, SystemClock};
use crate::sync::{AtomicU64, Ordering};

/// A cached monotonic clock that advances only on [`tick`](Self::tick). Reading it is one atomic load.
///
/// Tick it regularly, for example once per event-loop iteration.
///
/// ```
/// use quorate_resilience::clock::{Clock, CoarseClock, ManualClock};
/// use std::time::Duration;
///
/// let source = ManualClock::new();
/// let clock = CoarseClock::of(source.clone());
/// let before = clock.now();
/// source.advance(Duration::from_millis(5));
/// assert_eq!(clock.now(), before, "unchanged until the next tick");
/// clock.tick();
/// assert_eq!(clock.now().since(before), Duration::from_millis(5));
/// ```
#[doc(alias("cached clock"))]
pub struct CoarseClock<C = SystemClock> {
    source: C,
    nanos: AtomicU64,
}

impl CoarseClock {
    /// Creates a cache of [`SystemClock`].
    pub fn new() -> Self {
        Self::of(SystemClock)
    }
}

impl Default for CoarseClock {
    fn default() -> Self {
        Self::new()
    }
}

impl<C: Clock> CoarseClock<C> {
    /// Creates a cache of `source`.
    pub fn of(source: C) -> Self {
        let nanos = AtomicU64::new(source.now().as_nanos());
        Self { source, nanos }
    }

    /// Refreshes the cached time from the source and returns it.
    pub fn tick(&self) -> Time {
        let now = self.source.now().as_nanos();
        Time::from_nanos(now.max(self.nanos.fetch_max(now, Ordering::Relaxed)))
    }
}

impl<C: Clock> Clock for CoarseClock<C> {
    #[inline]
    fn now(&self) -> Time {
        Time::from_nanos(self.nanos.load(Ordering::Relaxed))
    }
}

impl<C> fmt::Debug for CoarseClock<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CoarseClock({})", Time::from_nanos(self.nanos.load(Ordering::Relaxed)))
    }
}
