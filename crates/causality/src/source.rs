//! The physical clock that timestamps are read from.

use alloc::boxed::Box;
#[cfg(target_has_atomic = "ptr")]
use alloc::sync::Arc;
#[cfg(all(feature = "std", target_has_atomic = "64"))]
use core::sync::atomic::AtomicU64;

#[cfg(all(feature = "std", not(target_has_atomic = "64")))]
use portable_atomic::AtomicU64;
use quorate_core::Time;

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

/// The system's wall clock, in nanoseconds since the Unix epoch.
///
/// Leap seconds follow the operating system. Dates before 1970 read as zero. `now` costs one atomic operation
/// more than `reading`.
#[doc(alias("wall clock", "system clock"))]
#[cfg(feature = "std")]
#[cfg_attr(docsrs, doc(cfg(feature = "std")))]
#[derive(Debug)]
pub struct WallSource {
    latest: CachePadded,
}

/// Avoids false sharing.
#[cfg(feature = "std")]
#[derive(Debug)]
#[repr(align(128))]
struct CachePadded(AtomicU64);

#[cfg(feature = "std")]
impl WallSource {
    /// Creates a source that reads the system's wall clock.
    pub fn new() -> Self {
        Self { latest: CachePadded(AtomicU64::new(0)) }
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
        let nanos = self.reading().as_nanos();
        Time::from_nanos(self.latest.0.fetch_max(nanos, core::sync::atomic::Ordering::Relaxed).max(nanos))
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

#[cfg(feature = "std")]
const NANOS_PER_SECOND: u64 = 1_000_000_000;
