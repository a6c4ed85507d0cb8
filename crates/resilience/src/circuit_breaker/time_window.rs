//! The time-based sliding window.

use std::time::Duration;

use quorate_core::Time;

use super::state::CallResult;
use super::window::Counts;
use crate::clock;
use crate::clock::step::{SKEW_TOLERANCE_NANOS, StepOffset};
use crate::sync::{AtomicU64, Ordering};

/// A ring of time slices, each aligned to a multiple of its length.
///
/// Each (slice, result kind) pair is one word, `epoch slice count`. A word tagged with another epoch or slice
/// reads as empty, so rotation clears nothing and a stale record fails its compare-and-swap. A result is
/// counted in one word only, so readers cannot see more failures than calls.
///
/// Shorter slices get more bits for the slice number and fewer for the count. A count holds one result per 4
/// ns, and at least 16 million. A slice number repeats after twenty years (198 days for 1 ms slices, 20 days
/// for the shortest). When a count fills, all counts of its slice are halved, preserving the ratios. The
/// epoch has six bits; [`clear_stale_tags`](Self::clear_stale_tags) clears the ring before they repeat.
///
/// The tolerance for clock steps is one window or 1 s, whichever is longer.
pub(crate) struct TimeWindow {
    /// The length of a slice, in nanoseconds.
    slice: u64,
    slices: u64,
    count_bits: u32,
    /// Maximum count.
    full: u64,
    /// The newest slice that was seen.
    latest: AtomicU64,
    step_offset: StepOffset,
    /// When the rates were last evaluated with enough calls, as `epoch:32 slice:32`.
    evaluated: AtomicU64,
    /// Non-zero while a thread is halving counts.
    halving: AtomicU64,
    /// A power of two of slices, so that finding one takes no division.
    words: Box<[AtomicU64]>,
}

/// A call succeeded or failed, and was fast or slow.
const KINDS: usize = 4;
const EPOCH_BITS: u32 = 6;

impl TimeWindow {
    pub(crate) fn new(span: Duration, slices: u32) -> Self {
        let span = clock::nanos(span);
        let words = slices.max(1).next_power_of_two() as usize * KINDS;
        let slice = (span / u64::from(slices.max(1))).max(1);
        let count_bits = (u64::BITS - (slice / 4).leading_zeros()).clamp(24, 46);
        Self {
            slice,
            slices: u64::from(slices.max(1)),
            count_bits,
            full: (1 << count_bits) - 1,
            latest: AtomicU64::new(0),
            step_offset: StepOffset::default(),
            evaluated: AtomicU64::new(u64::MAX),
            halving: AtomicU64::new(0),
            words: (0..words).map(|_| AtomicU64::new(0)).collect(),
        }
    }

    /// The current slice, which does not decrease.
    #[inline]
    fn slice_at(&self, now: Time) -> u64 {
        let latest = self.latest.load(Ordering::Relaxed);
        // Most calls are in the newest slice, and a multiplication is cheaper than a division.
        let begun = latest.wrapping_mul(self.slice);
        let into = self.step_offset.moment(now).wrapping_sub(begun);
        if into < self.slice { latest } else { self.other_slice(now, latest, begun) }
    }

    #[cold]
    fn other_slice(&self, now: Time, latest: u64, begun: u64) -> u64 {
        let tolerance = self.slice.saturating_mul(self.slices).max(SKEW_TOLERANCE_NANOS);
        let slice = self.step_offset.adjust(now, begun, tolerance) / self.slice;
        if slice <= latest { latest } else { slice.max(self.latest.fetch_max(slice, Ordering::Relaxed)) }
    }

    #[inline]
    fn first_word(&self, slice: u64) -> usize {
        (slice as usize & (self.words.len() / KINDS - 1)) * KINDS
    }

    /// Fast path: counts a success in an already evaluated slice. Returns `false` if it was not counted.
    #[inline]
    pub(crate) fn try_count_success(&self, epoch: u32, now: Time) -> bool {
        let latest = self.latest.load(Ordering::Relaxed);
        let into = self.step_offset.moment(now).wrapping_sub(latest.wrapping_mul(self.slice));
        if into >= self.slice || self.evaluated.load(Ordering::Relaxed) != mark(epoch, latest) {
            return false;
        }
        let word = &self.words[self.first_word(latest)];
        let empty = self.empty(epoch, latest);
        let mut seen = word.load(Ordering::Relaxed);
        while self.count(seen, empty).is_some_and(|count| count < self.full) {
            match word.compare_exchange_weak(seen, seen + 1, Ordering::Relaxed, Ordering::Relaxed) {
                Ok(_) => return true,
                Err(current) => seen = current,
            }
        }
        false
    }

    /// Records a result unless its epoch has ended. Returns the counts if they need evaluating.
    pub(crate) fn record(
        &self,
        epoch: u32,
        now: Time,
        result: CallResult,
        is_current: impl Fn() -> bool,
    ) -> Option<Counts> {
        loop {
            let slice = self.slice_at(now);
            let empty = self.empty(epoch, slice);
            let first = self.first_word(slice);
            let word = &self.words[first + kind(result)];
            let seen = word.load(Ordering::Relaxed);
            let next = if let Some(count) = self.count(seen, empty) {
                if count == self.full {
                    if self.halve(first, kind(result), empty) {
                        continue;
                    }
                    // Another thread is halving. Losing one result in millions is better than waiting.
                    return (result.failed || result.slow).then(|| self.counts(epoch, now));
                }
                seen + 1
            } else if !is_current() {
                return None;
            } else if self.latest.load(Ordering::Relaxed) != slice {
                continue;
            } else {
                empty + 1
            };
            if word.compare_exchange_weak(seen, next, Ordering::Relaxed, Ordering::Relaxed).is_ok() {
                let good = !result.failed && !result.slow;
                let evaluated = self.evaluated.load(Ordering::Relaxed) == mark(epoch, slice);
                // In an evaluated slice, a success can only lower the rates.
                return (!good || !evaluated).then(|| self.counts(epoch, now));
            }
        }
    }

    /// Halves a slice's counts: bad results first, so that the rates do not briefly rise, and the full count
    /// last, to signal completion. Returns `false` if another thread is doing so.
    #[cold]
    fn halve(&self, first: usize, full: usize, empty: u64) -> bool {
        if self.halving.compare_exchange(0, 1, Ordering::Acquire, Ordering::Relaxed).is_err() {
            return false;
        }
        let seen = self.words[first + full].load(Ordering::Relaxed);
        if self.count(seen, empty) == Some(self.full) {
            for kind in (0..KINDS).rev().filter(|kind| *kind != full).chain([full]) {
                let halved = |seen| self.count(seen, empty).map(|count| empty + count / 2);
                let _ = self.words[first + kind].fetch_update(Ordering::Relaxed, Ordering::Relaxed, halved);
            }
        }
        self.halving.store(0, Ordering::Release);
        true
    }

    /// Records that the window was evaluated with enough calls.
    pub(crate) fn mark_evaluated(&self, epoch: u32, now: Time) {
        self.evaluated.store(mark(epoch, self.slice_at(now)), Ordering::Relaxed);
    }

    /// Clears stale epoch tags before they repeat. Called before `epoch` is published.
    pub(crate) fn clear_stale_tags(&self, epoch: u32) {
        if epoch % (1 << (EPOCH_BITS - 1)) == 0 {
            for word in &self.words {
                word.store(0, Ordering::Relaxed);
            }
        }
    }

    pub(crate) fn counts(&self, epoch: u32, now: Time) -> Counts {
        let latest = self.slice_at(now);
        let mut sums = [0; KINDS];
        for slice in (latest + 1).saturating_sub(self.slices)..=latest {
            let first = self.first_word(slice);
            let empty = self.empty(epoch, slice);
            for (sum, word) in sums.iter_mut().zip(&self.words[first..first + KINDS]) {
                *sum += self.count(word.load(Ordering::Relaxed), empty).unwrap_or(0);
            }
        }
        let [_, slow, failed, failed_slowly] = sums;
        Counts { total: sums.iter().sum(), failed: failed + failed_slowly, slow: slow + failed_slowly }
    }

    /// The word's count, if its slice and epoch match `empty`.
    #[inline]
    fn count(&self, word: u64, empty: u64) -> Option<u64> {
        // Any other tag gives a difference above the maximum count.
        Some(word.wrapping_sub(empty)).filter(|count| *count <= self.full)
    }

    /// The tagged word with a count of zero.
    #[inline]
    fn empty(&self, epoch: u32, slice: u64) -> u64 {
        u64::from(epoch) << (u64::BITS - EPOCH_BITS) | (slice << self.count_bits & (u64::MAX >> EPOCH_BITS))
    }
}

/// The index of a result among the words of its slice.
fn kind(result: CallResult) -> usize {
    usize::from(result.failed) << 1 | usize::from(result.slow)
}

fn mark(epoch: u32, slice: u64) -> u64 {
    u64::from(epoch) << 32 | (slice & 0xffff_ffff)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A one-slice window with `total` calls, 10 % of them failed.
    fn counted(span: Duration, total: u64) -> TimeWindow {
        let window = TimeWindow::new(span, 1);
        let empty = window.empty(3, 0);
        window.words[0].store(empty + total * 9 / 10, Ordering::Relaxed);
        window.words[kind(CallResult { failed: true, slow: false })]
            .store(empty + total / 10, Ordering::Relaxed);
        window
    }

    #[test]
    fn shares_stay_right_when_a_count_is_full() {
        for span in [Duration::from_millis(1), Duration::from_secs(1), Duration::from_secs(24 * 3_600)] {
            let most = TimeWindow::new(span, 1).full;
            let window = counted(span, most);
            for call in 0..most / 9 {
                let result = CallResult { failed: call % 10 == 0, slow: false };
                window.record(3, Time::ZERO, result, || true);
                if call > 100 && window.counts(3, Time::ZERO).total < most * 6 / 10 {
                    break;
                }
                if call == 1_000 {
                    // Skip ahead to just below the maximum count.
                    let empty = window.empty(3, 0);
                    window.words[0].store(empty + most - 3, Ordering::Relaxed);
                    window.words[2].store(empty + most / 9, Ordering::Relaxed);
                }
            }
            let Counts { total, failed, .. } = window.counts(3, Time::ZERO);
            assert!(total < most * 6 / 10, "it was halved: {total}");
            assert!(failed * 11 > total && failed * 9 < total, "{failed} of {total}");
        }
    }

    #[test]
    fn a_full_count_is_halved_by_one_thread_alone() {
        let window = counted(Duration::from_secs(1), 1_000);
        window.words[0].store(window.empty(3, 0) + window.full, Ordering::Relaxed);
        let good = CallResult { failed: false, slow: false };
        let bad = CallResult { failed: true, slow: false };
        let counts = || window.counts(3, Time::ZERO);
        // While another thread halves, the full count is left alone and failures are still evaluated.
        window.halving.store(1, Ordering::Relaxed);
        let before = counts();
        window.record(3, Time::ZERO, good, || true);
        assert!(window.record(3, Time::ZERO, bad, || true).is_some());
        assert_eq!((counts().total, counts().failed), (before.total + 1, before.failed + 1));
        // A thread that saw the full count before the halving must not halve again.
        window.halving.store(0, Ordering::Relaxed);
        window.record(3, Time::ZERO, good, || true);
        assert_eq!(counts().failed, before.failed.div_ceil(2));
        assert!(window.halve(window.first_word(0), 0, window.empty(3, 0)));
        assert_eq!(counts().failed, before.failed.div_ceil(2));
        assert_eq!(window.halving.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn a_number_that_comes_again_is_far_away() {
        for (span, days) in [
            (Duration::from_micros(100), 19),
            (Duration::from_millis(1), 190),
            (Duration::from_millis(100), 365 * 20),
            (Duration::from_secs(60), 365 * 20),
            (Duration::from_secs(24 * 3_600), 365 * 20),
        ] {
            let window = TimeWindow::new(span, 1);
            let numbers = 1_u128 << (u64::BITS - EPOCH_BITS - window.count_bits);
            assert!(numbers * span.as_nanos() / 86_400_000_000_000 >= days, "{span:?}");
            assert_ne!(window.empty(1, 0), window.empty(2, 0));
            assert_ne!(window.empty(1, 0), window.empty(1, 1));
        }
    }
}
