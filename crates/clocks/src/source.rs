//! Physical time sources.

use alloc::boxed::Box;
#[cfg(target_has_atomic = "ptr")]
use alloc::sync::Arc;
use core::future::Future;
use core::time::Duration;

use quorate_core::Time;

use crate::sync::{Ordering, PaddedAtomic};

/// A source of physical time, in nanoseconds since an epoch that the source defines.
///
/// [`now`](Self::now) must be monotonic across threads: after a backward step it holds its value until the
/// clock catches up. [`reading`](Self::reading) is the raw value, for callers such as `HybridClock` that
/// handle steps themselves. A monotonic clock only needs to implement `now`.
pub trait TimeSource {
    /// Returns the current time, no earlier than any previous result.
    fn now(&self) -> Time;

    /// Returns the raw clock value, which may go backwards.
    fn reading(&self) -> Time {
        self.now()
    }
}

macro_rules! forward {
    ($($pointer:ty),*) => {$(
        impl<S: TimeSource + ?Sized> TimeSource for $pointer {
            #[inline]
            fn now(&self) -> Time {
                (**self).now()
            }

            #[inline]
            fn reading(&self) -> Time {
                (**self).reading()
            }
        }
    )*};
}

forward!(&S, Box<S>);
#[cfg(target_has_atomic = "ptr")]
forward!(Arc<S>);

/// The system's wall clock, in nanoseconds since the Unix epoch.
///
/// Leap seconds follow the operating system. Dates before 1970 read as zero. `now` costs one atomic operation
/// more than `reading`.
#[doc(alias("wall clock", "system clock"))]
#[cfg(feature = "std")]
#[cfg_attr(docsrs, doc(cfg(feature = "std")))]
#[derive(Debug)]
pub struct WallSource {
    latest: PaddedAtomic,
}

#[cfg(feature = "std")]
impl WallSource {
    /// Creates a source that reads the system's wall clock.
    pub fn new() -> Self {
        Self { latest: PaddedAtomic::new(0) }
    }
}

#[cfg(feature = "std")]
impl Default for WallSource {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(feature = "std")]
impl TimeSource for WallSource {
    fn now(&self) -> Time {
        raise_latest(&self.latest, self.reading())
    }

    #[inline]
    fn reading(&self) -> Time {
        let (seconds, nanos) = wall();
        Time::from_nanos(seconds.saturating_mul(NANOS_PER_SECOND).saturating_add(nanos))
    }
}

/// Seconds and nanoseconds since the start of 1970; zero before.
#[cfg(all(feature = "std", unix))]
#[inline]
fn wall() -> (u64, u64) {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Realtime);
    match u64::try_from(time.tv_sec) {
        // The type of the nanoseconds differs between platforms; they are never negative.
        Ok(seconds) => (seconds, time.tv_nsec as u64),
        Err(_) => (0, 0),
    }
}

#[cfg(all(feature = "std", not(unix)))]
#[expect(clippy::disallowed_methods, reason = "this is where the wall clock enters")]
fn wall() -> (u64, u64) {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    (since.as_secs(), u64::from(since.subsec_nanos()))
}

/// The system's monotonic clock, in nanoseconds since this source was created.
///
/// Each source has its own epoch, so readings from different sources are not comparable.
#[cfg(feature = "std")]
#[cfg_attr(docsrs, doc(cfg(feature = "std")))]
#[derive(Clone, Debug)]
pub struct MonotonicSource {
    start: std::time::Instant,
}

#[cfg(feature = "std")]
impl MonotonicSource {
    /// Creates a source that starts at zero.
    #[expect(clippy::disallowed_methods, reason = "this is where the steady clock enters")]
    pub fn new() -> Self {
        Self { start: std::time::Instant::now() }
    }
}

#[cfg(feature = "std")]
impl Default for MonotonicSource {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(feature = "std")]
impl TimeSource for MonotonicSource {
    fn now(&self) -> Time {
        Time::ZERO + self.start.elapsed()
    }
}

/// A coarse clock that caches another source, so that a read costs one atomic load.
///
/// Call [`refresh`](Self::refresh) from an existing loop, or spawn [`keep_fresh`](Self::keep_fresh). The
/// value lags by up to the refresh interval. That lag reduces the skew that a hybrid clock tolerates, and
/// once it reaches `drift_max` the clock rejects healthy peers. For a bounded clock, add the lag to
/// [`BoundedConfig::error`](crate::bounded::BoundedConfig::error).
///
/// [`TimeSource::reading`] follows backward steps at the next refresh, so it recovers from a corrected jump.
/// [`TimeSource::now`] stays monotonic.
#[doc(alias("coarse clock"))]
#[derive(Debug)]
pub struct CachedSource {
    reading: PaddedAtomic,
    latest: PaddedAtomic,
}

impl CachedSource {
    /// Caches the current reading of `source`.
    pub fn new(source: &impl TimeSource) -> Self {
        let reading = source.reading().as_nanos();
        Self { reading: PaddedAtomic::new(reading), latest: PaddedAtomic::new(reading) }
    }

    /// Caches a new reading of `source` and returns the new, monotonic value of [`TimeSource::now`].
    pub fn refresh(&self, source: &impl TimeSource) -> Time {
        let reading = source.reading();
        self.reading.store(reading.as_nanos(), Ordering::Relaxed);
        raise_latest(&self.latest, reading)
    }

    /// Refreshes the cache after each `tick`. Spawn it on any runtime, with that runtime's timer.
    ///
    /// ```
    /// # use std::{sync::Arc, time::Duration};
    /// # use quorate_clocks::source::CachedSource;
    /// # use quorate_clocks::WallSource;
    /// # async fn sleep(_: Duration) {}
    /// # fn spawn(_: impl Future<Output = ()> + Send + 'static) {}
    /// let cached = Arc::new(CachedSource::new(&WallSource::new()));
    /// let copy = cached.clone();
    /// spawn(async move {
    ///     copy.keep_fresh(&WallSource::new(), || sleep(Duration::from_millis(1))).await;
    /// });
    /// ```
    ///
    /// # Cancel safety
    ///
    /// Cancel safe. It runs until it is dropped.
    pub async fn keep_fresh<F: Future<Output = ()>>(
        &self,
        source: &impl TimeSource,
        mut tick: impl FnMut() -> F,
    ) {
        loop {
            tick().await;
            self.refresh(source);
        }
    }
}

impl TimeSource for CachedSource {
    #[inline]
    fn now(&self) -> Time {
        Time::from_nanos(self.latest.load(Ordering::Relaxed))
    }

    #[inline]
    fn reading(&self) -> Time {
        Time::from_nanos(self.reading.load(Ordering::Relaxed))
    }
}

/// A mock clock that tests can move forwards and backwards.
///
/// ```
/// use quorate_clocks::source::ManualSource;
/// use quorate_clocks::{HybridClock, HybridConfig, Time};
///
/// let source = ManualSource::new(Time::from_millis(5_000));
/// let clock = HybridClock::new(&source, HybridConfig::default());
/// let before = clock.now()?;
/// source.set(Time::from_millis(1_000)); // the wall clock steps back
/// assert!(clock.now()? > before);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias("mock clock"))]
#[derive(Debug)]
pub struct ManualSource {
    reading: PaddedAtomic,
    latest: PaddedAtomic,
}

impl ManualSource {
    /// Creates a clock set to `start`.
    pub fn new(start: Time) -> Self {
        Self { reading: PaddedAtomic::new(start.as_nanos()), latest: PaddedAtomic::new(start.as_nanos()) }
    }

    /// Sets the reading. After a backward step, [`TimeSource::now`] holds its value until the reading catches
    /// up.
    pub fn set(&self, reading: Time) {
        self.reading.store(reading.as_nanos(), Ordering::Relaxed);
        raise_latest(&self.latest, reading);
    }

    /// Moves the clock forwards, saturating. Concurrent calls accumulate.
    pub fn advance(&self, by: Duration) {
        let moved = |reading| Time::from_nanos(reading) + by;
        let update = |reading| Some(moved(reading).as_nanos());
        let (Ok(before) | Err(before)) =
            self.reading.fetch_update(Ordering::Relaxed, Ordering::Relaxed, update);
        raise_latest(&self.latest, moved(before));
    }
}

impl TimeSource for ManualSource {
    fn now(&self) -> Time {
        Time::from_nanos(self.latest.load(Ordering::Relaxed))
    }

    fn reading(&self) -> Time {
        Time::from_nanos(self.reading.load(Ordering::Relaxed))
    }
}

/// Stores and returns the later of the two. Relaxed is enough, because only this atomic must be monotonic.
fn raise_latest(latest: &PaddedAtomic, reading: Time) -> Time {
    let nanos = reading.as_nanos();
    Time::from_nanos(latest.fetch_max(nanos, Ordering::Relaxed).max(nanos))
}

#[cfg(feature = "std")]
const NANOS_PER_SECOND: u64 = 1_000_000_000;
