use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_core::Time;
use tokio::time::Instant;

use crate::detector::nanos;

/// The driver's clock: Tokio's, which tests can pause, plus time spent in system suspend. Tokio's clock excludes that
/// time on Linux and Apple systems.
pub(crate) struct Clock {
    start: Instant,
    sleepless: Sleepless,
    /// Nanoseconds of system suspend detected so far.
    noticed: AtomicU64,
    /// All that tokio's clock has missed, in nanoseconds.
    missed: AtomicU64,
}

impl Clock {
    pub(crate) fn start() -> Self {
        let start = Instant::now();
        let sleepless = Sleepless::start();
        Self { start, sleepless, noticed: AtomicU64::new(0), missed: AtomicU64::new(0) }
    }

    pub(crate) fn now(&self) -> Time {
        Time::ZERO + self.start.elapsed() + Duration::from_nanos(self.missed.load(Ordering::Relaxed))
    }

    /// The same, after a look at whether the machine has slept: two more readings of the system's clocks.
    pub(crate) fn now_awake(&self) -> Time {
        let slept = nanos(self.sleepless.ahead());
        let noticed = self.noticed.fetch_max(slept, Ordering::Relaxed);
        self.miss(slept.saturating_sub(noticed));
        self.now()
    }

    /// Goes on by what tokio's clock has missed.
    pub(crate) fn miss(&self, nanos: u64) {
        if nanos > 0 {
            self.missed.fetch_add(nanos, Ordering::Relaxed);
        }
    }
}

/// A clock that counts system suspend, paired with std's, which does not.
#[cfg(any(target_os = "linux", target_os = "android", target_vendor = "apple"))]
struct Sleepless {
    start: Duration,
    std: std::time::Instant,
}

#[cfg(any(target_os = "linux", target_os = "android", target_vendor = "apple"))]
#[expect(clippy::disallowed_methods, reason = "tokio's clock may be paused, and then both have to go on")]
impl Sleepless {
    fn start() -> Self {
        let std = std::time::Instant::now();
        Self { start: Self::read(), std }
    }

    /// Time spent suspended. The read order is the reverse of `start`, so that preemption between the two reads is not
    /// mistaken for suspend.
    fn ahead(&self) -> Duration {
        let sleepless = Self::read().saturating_sub(self.start);
        sleepless.saturating_sub(self.std.elapsed())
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

/// Elsewhere std's clock does so itself.
#[cfg(not(any(target_os = "linux", target_os = "android", target_vendor = "apple")))]
struct Sleepless;

#[cfg(not(any(target_os = "linux", target_os = "android", target_vendor = "apple")))]
impl Sleepless {
    fn start() -> Self {
        Self
    }

    fn ahead(&self) -> Duration {
        Duration::ZERO
    }
}
