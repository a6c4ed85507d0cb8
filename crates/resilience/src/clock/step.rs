//! Compensation for clock steps.

use quorate_core::Time;

use crate::sync::{AtomicU64, Ordering};

/// Skew tolerance between threads or cores. Readings up to this far behind count as no elapsed time.
pub(crate) const SKEW_TOLERANCE_NANOS: u64 = 1_000_000_000;

/// Returns `moment`, corrected if it is more than `tolerance` behind `newest` or implausibly far ahead.
///
/// An implausible jump counts as about a year, or twice `tolerance`, which expires all windows. The step is a
/// fraction of the remaining range, so repeated jumps do not exhaust it.
fn without_step(moment: u64, newest: u64, tolerance: u64) -> u64 {
    if moment <= newest {
        return if newest - moment <= tolerance { moment } else { newest };
    }
    // A huge step forward is cut to a fraction of the remaining range, so that wild readings do not use that
    // range up.
    let left = END.saturating_sub(newest);
    let twice_tolerance = tolerance.saturating_mul(2);
    if moment - newest <= (left / 4).max(twice_tolerance) {
        moment
    } else {
        newest.saturating_add((left / 256).max(twice_tolerance))
    }
}

/// 292 years, in nanoseconds.
const END: u64 = 1 << 63;

/// A wrapping offset, added to each reading, that cancels clock steps.
#[derive(Default)]
pub(crate) struct StepOffset(AtomicU64);

impl Clone for StepOffset {
    fn clone(&self) -> Self {
        Self(AtomicU64::new(self.nanos()))
    }
}

impl StepOffset {
    /// Nanoseconds.
    #[inline]
    pub(crate) fn nanos(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// The adjusted reading in nanoseconds.
    #[inline]
    pub(crate) fn moment(&self, now: Time) -> u64 {
        now.as_nanos().wrapping_add(self.nanos())
    }

    /// Adjusts a reading, updating the offset if the clock stepped relative to `newest`.
    pub(crate) fn adjust(&self, now: Time, newest: u64, tolerance: u64) -> u64 {
        let offset = self.nanos();
        let moment = now.as_nanos().wrapping_add(offset);
        let adjusted = without_step(moment, newest, tolerance);
        if adjusted != moment {
            self.add(offset, adjusted.wrapping_sub(moment));
        }
        adjusted
    }

    /// Adds a step to the offset. If several threads detect the same step, only one adds it.
    #[cold]
    pub(crate) fn add(&self, offset: u64, by: u64) {
        let new_offset = offset.wrapping_add(by);
        let _ = self.0.compare_exchange(offset, new_offset, Ordering::Relaxed, Ordering::Relaxed);
    }
}

/// The single-owner form of [`StepOffset`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct SteadyTime {
    newest: Time,
    step_offset: u64,
}

impl SteadyTime {
    pub(crate) fn starting_at(now: Time) -> Self {
        let mut time = Self::default();
        time.pass(now);
        time
    }

    /// The adjusted reading, which may be slightly behind the latest.
    pub(crate) fn adjust(&mut self, now: Time) -> Time {
        let moment = now.as_nanos().wrapping_add(self.step_offset);
        let adjusted = without_step(moment, self.newest.as_nanos(), SKEW_TOLERANCE_NANOS);
        self.step_offset = self.step_offset.wrapping_add(adjusted.wrapping_sub(moment));
        Time::from_nanos(adjusted)
    }

    /// The adjusted reading, clamped to the latest.
    pub(crate) fn moment(&mut self, now: Time) -> Time {
        self.adjust(now).max(self.newest)
    }

    /// Like [`moment`](Self::moment), and stores the result as the latest.
    pub(crate) fn pass(&mut self, now: Time) -> Time {
        self.newest = self.moment(now);
        self.newest
    }

    pub(crate) fn newest(&self) -> Time {
        self.newest
    }

    /// Converts adjusted time back to the caller's clock.
    pub(crate) fn read(&self, moment: Time) -> Time {
        let newest = self.newest.as_nanos().wrapping_sub(self.step_offset);
        let before = self.newest.since(moment).as_nanos() as u64;
        Time::from_nanos(newest.saturating_sub(before)) + moment.since(self.newest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_goes_on_from_wherever_the_clock_was_set_back() {
        let at = Time::from_millis;
        let shared = StepOffset::default();
        let mut own = SteadyTime::default();
        let mut newest = 0;
        // Pairs of raw and adjusted readings.
        for (read, moment) in [
            (5_000, 5_000),
            (4_200, 5_000),
            (5_100, 5_100),
            (1_000, 5_100),
            (1_500, 5_600),
            (3_601_500, 3_605_600),
            (1_600, 3_605_600),
            (1_700, 3_605_700),
        ] {
            newest = newest.max(shared.adjust(at(read), newest, SKEW_TOLERANCE_NANOS));
            assert_eq!((Time::from_nanos(newest), own.pass(at(read))), (at(moment), at(moment)), "{read}");
        }
        assert_eq!(own.read(at(3_605_800)), at(1_800));
    }

    #[test]
    fn no_series_of_readings_reaches_the_end_of_time() {
        let year = 365 * 24 * 3_600 * 1_000_000_000;
        let wild = [u64::MAX, u64::MAX / 2, 300 * year, 100 * year, 40 * year, 5_u64.wrapping_sub(10)];
        let shared = StepOffset::default();
        let mut own = SteadyTime::default();
        let mut newest = 0;
        for second in 1..1_000_u64 {
            let now = second * 1_000_000_000;
            for read in [now, wild[second as usize % wild.len()], now, now + 1_000_000] {
                newest = newest.max(shared.adjust(Time::from_nanos(read), newest, SKEW_TOLERANCE_NANOS));
                assert_eq!(own.pass(Time::from_nanos(read)).as_nanos(), newest);
                assert_eq!(own.read(own.newest()), Time::from_nanos(read));
            }
            let before = newest;
            newest = shared.adjust(Time::from_nanos(now + 10_000_000), newest, SKEW_TOLERANCE_NANOS);
            assert_eq!(newest - before, 9_000_000, "time goes on after {second} wild readings");
        }
    }
}
