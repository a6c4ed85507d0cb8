//! The time of the kernel's latest timer tick, which is several times cheaper to read than the exact time.

use quorate_core::Time;

use super::{Clock, SystemClock};

/// The longest timer tick of Linux, at `CONFIG_HZ=100`.
pub(crate) const TICK_MAX_NANOS: u64 = 10_000_000;

/// A time, and how many nanoseconds it may be behind.
#[derive(Clone, Copy)]
pub(crate) struct Reading {
    pub(crate) now: Time,
    pub(crate) lag: u64,
}

impl Reading {
    /// It is not inlined, so that a caller that can also read the tick stays small.
    #[inline(never)]
    pub(crate) fn exact() -> Self {
        Self { now: SystemClock.now(), lag: 0 }
    }
}

/// [`SystemClock`]'s time at the latest tick.
#[cfg(target_os = "linux")]
#[inline]
pub(crate) fn latest() -> Time {
    use std::sync::LazyLock;

    use rustix::time::{ClockId, clock_gettime};

    #[inline]
    fn nanos(clock: ClockId) -> u64 {
        let time = clock_gettime(clock);
        (time.tv_sec as u64).wrapping_mul(1_000_000_000).wrapping_add(time.tv_nsec as u64)
    }

    // `SystemClock` is read first, so that a delay between the readings cannot put this clock ahead of it.
    static OFFSET: LazyLock<u64> =
        LazyLock::new(|| SystemClock.now().as_nanos().wrapping_sub(nanos(ClockId::Monotonic)));

    let offset = *OFFSET;
    Time::from_nanos(nanos(ClockId::MonotonicCoarse).wrapping_add(offset))
}

/// Other systems get the exact time.
#[cfg(not(target_os = "linux"))]
#[inline]
pub(crate) fn latest() -> Time {
    SystemClock.now()
}
