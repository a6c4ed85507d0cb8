//! A clock that keeps counting while the system is suspended, so that a suspend is seen as a local pause.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_core::Time;
use tokio::time::Instant;

use crate::detector::nanos;

/// The driver's clock: Tokio's, which tests can pause, plus time spent in system suspend. Tokio's clock
/// excludes that time on Linux and Apple systems.
pub(crate) struct Clock {
    start: Instant,
    suspend: SuspendClock,
    /// Nanoseconds of system suspend detected so far.
    suspended_nanos: AtomicU64,
    /// The time that Tokio's clock has not counted: system suspend, and the pauses that the user has
    /// reported.
    missed_nanos: AtomicU64,
}

impl Clock {
    pub(crate) fn start() -> Self {
        let start = Instant::now();
        let suspend = SuspendClock::start();
        Self { start, suspend, suspended_nanos: AtomicU64::new(0), missed_nanos: AtomicU64::new(0) }
    }

    pub(crate) fn now(&self) -> Time {
        Time::ZERO + self.start.elapsed() + Duration::from_nanos(self.missed_nanos.load(Ordering::Relaxed))
    }

    /// Like `now`, but first checks for a suspend, which reads two more system clocks.
    pub(crate) fn now_with_suspend(&self) -> Time {
        let suspended = nanos(self.suspend.suspended());
        // `fetch_max` lets only one of several threads count each suspend.
        let counted = self.suspended_nanos.fetch_max(suspended, Ordering::Relaxed);
        self.advance(suspended.saturating_sub(counted));
        self.now()
    }

    /// Adds time that Tokio's clock has not counted.
    pub(crate) fn advance(&self, nanos: u64) {
        if nanos > 0 {
            self.missed_nanos.fetch_add(nanos, Ordering::Relaxed);
        }
    }
}

/// A clock that counts system suspend, paired with std's, which does not.
#[cfg(any(target_os = "linux", target_os = "android", target_vendor = "apple"))]
struct SuspendClock {
    start: Duration,
    std: std::time::Instant,
}

#[cfg(any(target_os = "linux", target_os = "android", target_vendor = "apple"))]
#[expect(clippy::disallowed_methods, reason = "tokio's clock may be paused, and then both have to go on")]
impl SuspendClock {
    fn start() -> Self {
        let std = std::time::Instant::now();
        Self { start: Self::read(), std }
    }

    /// Time spent suspended. The read order is the reverse of `start`, so that preemption between the two
    /// reads is not mistaken for suspend.
    fn suspended(&self) -> Duration {
        let with_suspend = Self::read().saturating_sub(self.start);
        with_suspend.saturating_sub(self.std.elapsed())
    }

    fn read() -> Duration {
        use rustix::time::{ClockId, clock_gettime};
        #[cfg(target_vendor = "apple")]
        let clock = ClockId::Monotonic;
        #[cfg(not(target_vendor = "apple"))]
        let clock = ClockId::Boottime;
        clock_gettime(clock).try_into().unwrap_or_default()
    }
}

/// On other systems, std's clock counts a suspend itself.
#[cfg(not(any(target_os = "linux", target_os = "android", target_vendor = "apple")))]
struct SuspendClock;

#[cfg(not(any(target_os = "linux", target_os = "android", target_vendor = "apple")))]
impl SuspendClock {
    fn start() -> Self {
        Self
    }

    fn suspended(&self) -> Duration {
        Duration::ZERO
    }
}
