//! A clock that reads the CPU's timestamp counter.

use std::fmt;
use std::sync::OnceLock;

use quorate_core::Time;

use super::{Clock, SystemClock};
use crate::sync::{AtomicU64, Ordering};

/// A clock that reads the CPU's timestamp counter through `quanta`. It is cheaper to read than
/// [`SystemClock`].
///
/// If cores disagree about the counter, readings can step back slightly. Policies tolerate that, and
/// [`monotonic`](Self::monotonic) prevents it.
///
/// All instances in a process agree. They can drift from the system clock by up to 30 s per day if calibrated
/// on a busy machine, so do not use both kinds of clock with one policy.
#[doc(alias("tsc"))]
pub struct QuantaClock {
    clock: quanta::Clock,
    scale: Scale,
    /// Aligns readings with the system clock.
    offset: u64,
    newest: Option<AtomicU64>,
}

/// Nanoseconds per counter tick in 64.64 fixed point, so that scaling needs no division.
#[derive(Clone, Copy)]
struct Scale {
    whole: u64,
    part: u64,
}

/// Shared by all instances, so that they agree.
static OFFSET: OnceLock<u64> = OnceLock::new();

/// Gives a scale accurate to 10⁻¹¹ without overflowing for slow counters.
const STEPS_BITS: u32 = 40;

impl Scale {
    /// From the nanoseconds that 2^[`STEPS_BITS`] steps take.
    fn new(nanos: u64) -> Self {
        Self { whole: nanos >> STEPS_BITS, part: nanos << (u64::BITS - STEPS_BITS) }
    }

    #[inline]
    fn nanos(self, steps: u64) -> u64 {
        let part = (u128::from(steps) * u128::from(self.part)) >> u64::BITS;
        steps.wrapping_mul(self.whole).wrapping_add(part as u64)
    }
}

impl QuantaClock {
    /// Creates a clock. The first call in a process calibrates the counter, which takes up to 200 ms.
    pub fn new() -> Self {
        let clock = quanta::Clock::new();
        // Compute the scale once instead of on each reading.
        let scale = Scale::new(clock.delta_as_nanos(0, 1 << STEPS_BITS));
        let offset =
            *OFFSET.get_or_init(|| SystemClock.now().as_nanos().wrapping_sub(scale.nanos(clock.raw())));
        Self { clock, scale, offset, newest: None }
    }

    #[cold]
    #[inline(never)]
    fn latest(newest: &AtomicU64, now: u64) -> Time {
        Time::from_nanos(now.max(newest.fetch_max(now, Ordering::Relaxed)))
    }

    /// Makes readings non-decreasing, at the cost of one atomic operation each.
    #[must_use]
    pub fn monotonic(mut self) -> Self {
        self.newest = Some(AtomicU64::new(0));
        self
    }
}

impl Default for QuantaClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for QuantaClock {
    #[inline]
    fn now(&self) -> Time {
        // Overflow would take 584 years of uptime, and checking for it has a measurable cost.
        let now = self.scale.nanos(self.clock.raw()).wrapping_add(self.offset);
        match &self.newest {
            None => Time::from_nanos(now),
            Some(newest) => Self::latest(newest, now),
        }
    }
}

impl fmt::Debug for QuantaClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "QuantaClock({})", self.now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_say_the_same_whenever_they_were_made() {
        let one = QuantaClock::new();
        let other = QuantaClock::new();
        assert_eq!(one.offset, other.offset);
        assert!(SystemClock.now().since(one.now()) < std::time::Duration::from_secs(1));
    }

    #[test]
    fn a_counter_that_starts_anew_is_no_leap_ahead() {
        let mut clock = QuantaClock::new();
        let before = clock.now();
        // Simulate a counter reset after 1,000 days.
        clock.offset = clock.offset.wrapping_sub(1_000 * 86_400 * 1_000_000_000);
        assert!(clock.now() < before);
    }

    #[test]
    fn steps_of_any_length_are_so_many_nanoseconds() {
        // Counters of 3 GHz, 1 GHz, 24 MHz and 19.2 MHz, after a thousand days.
        for hertz in [3_000_000_000_u64, 1_000_000_000, 24_000_000, 19_200_000] {
            let took = (1_000_000_000_u128 << STEPS_BITS) / u128::from(hertz);
            let scale = Scale::new(u64::try_from(took).expect("it fits"));
            let seconds = 86_400_000;
            let off = scale.nanos(hertz * seconds).abs_diff(1_000_000_000 * seconds);
            assert!(off <= 1_000_000 * seconds / 100_000_000, "{hertz}: {off} ns");
        }
    }
}
