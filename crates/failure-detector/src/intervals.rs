//! Sliding windows over heartbeat intervals, and the filters that keep misleading intervals out of them.

use std::collections::VecDeque;
use std::time::Duration;

use crate::detector::nanos;

/// The last intervals between heartbeats, with their mean and deviation in O(1).
///
/// The sums are whole nanoseconds, so a value that leaves takes away exactly what it brought: the variance
/// cannot drift, cannot turn negative and cannot become NaN, however long it runs.
#[derive(Clone, Debug)]
pub(crate) struct Intervals {
    ring: Box<[u64]>,
    next: usize,
    len: usize,
    sum: u64,
    squares: u128,
    /// `1 / len`.
    inverse: f64,
    mean: f64,
    deviation: f64,
}

impl Intervals {
    /// A window over the last `size` intervals, between 1 and [`WINDOW_MAX`].
    pub(crate) fn new(size: usize) -> Self {
        let ring = vec![0; size.clamp(1, WINDOW_MAX)].into_boxed_slice();
        Self { ring, next: 0, len: 0, sum: 0, squares: 0, inverse: 1.0, mean: 0.0, deviation: 0.0 }
    }

    #[inline]
    pub(crate) fn push(&mut self, interval: u64) {
        let interval = interval.min(INTERVAL_MAX);
        if self.len == self.ring.len() {
            let old = self.ring[self.next];
            self.sum -= old;
            self.squares -= u128::from(old) * u128::from(old);
        } else {
            self.len += 1;
            self.inverse = 1.0 / self.len as f64;
        }
        self.ring[self.next] = interval;
        self.next += 1;
        if self.next == self.ring.len() {
            self.next = 0;
        }
        self.sum += interval;
        self.squares += u128::from(interval) * u128::from(interval);
        let count = self.len as u64;
        // n² times the variance, exactly: by Cauchy and Schwarz it is not negative.
        let spread = self.squares * u128::from(count) - u128::from(self.sum) * u128::from(self.sum);
        // The sum of a whole window is no more than 2^62, so the cheaper signed conversion serves.
        self.mean = self.sum as i64 as f64 * self.inverse;
        self.deviation = to_f64(spread).sqrt() * self.inverse;
    }

    /// Forgets all but the last `count`, which must be no more than are held.
    pub(crate) fn keep_last(&mut self, count: usize) {
        let size = self.ring.len();
        let count = count.min(self.len);
        let kept: Vec<u64> =
            (1..=count).rev().map(|back| self.ring[(self.next + size - back) % size]).collect();
        self.next = 0;
        self.len = 0;
        self.sum = 0;
        self.squares = 0;
        for interval in kept {
            self.push(interval);
        }
    }

    /// In nanoseconds; zero while empty.
    pub(crate) fn mean(&self) -> f64 {
        self.mean
    }

    /// The standard deviation in nanoseconds.
    pub(crate) fn deviation(&self) -> f64 {
        self.deviation
    }
}

/// Converts a number below 2^126. The compiler's conversion is a function call. This one takes four
/// instructions, and is exact enough for the square root.
fn to_f64(number: u128) -> f64 {
    (number >> 63) as i64 as f64 * 9_223_372_036_854_775_808.0 + (number as i64 & i64::MAX) as f64
}

/// The largest of the last values, in O(1) amortised.
#[derive(Clone, Debug)]
pub(crate) struct SlidingMax {
    /// A monotonic queue: the position and the value of each sample that no later sample has reached.
    falling: VecDeque<(u64, u64)>,
    count: u64,
    size: u64,
}

impl SlidingMax {
    pub(crate) fn new(size: usize) -> Self {
        Self { falling: VecDeque::new(), count: 0, size: size.clamp(1, WINDOW_MAX) as u64 }
    }

    pub(crate) fn push(&mut self, value: u64) {
        while self.falling.back().is_some_and(|(_, last)| *last <= value) {
            self.falling.pop_back();
        }
        self.falling.push_back((self.count, value));
        self.count += 1;
        while self.falling.front().is_some_and(|(at, _)| at + self.size < self.count) {
            self.falling.pop_front();
        }
    }

    pub(crate) fn max(&self) -> u64 {
        self.falling.front().map_or(0, |(_, value)| *value)
    }
}

/// Filters out catch-up bursts, whose short gaps would shrink the timeout and cause false positives.
///
/// A gap above two intervals creates a debt of the heartbeats that fit in it. Following gaps below a quarter
/// of an interval repay the debt and are not sampled.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BurstFilter {
    debt: u32,
}

impl BurstFilter {
    /// Whether to sample `gap`. `mean` is the usual interval, in nanoseconds.
    #[inline]
    pub(crate) fn admits(&mut self, gap: u64, mean: f64) -> bool {
        // Below 2^63 always, and cheaper than the unsigned conversion.
        let gap = gap.min(i64::MAX as u64) as i64 as f64;
        if gap > 2.0 * mean {
            self.owe(gap, mean);
            return true;
        }
        let held_back = self.debt > 0 && gap < mean * 0.25;
        self.debt = if held_back { self.debt - 1 } else { 0 };
        !held_back
    }

    /// Notes a local pause. The heartbeats that were due during it may arrive in a burst.
    pub(crate) fn skip(&mut self, by: Duration, mean: f64) {
        self.owe(nanos(by) as f64 + mean, mean);
    }

    fn owe(&mut self, gap: f64, mean: f64) {
        self.debt = beats_in(gap, mean);
    }
}

/// Identifies heartbeats queued during a local pause: the first one after it, and a burst of those due during
/// it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PauseBacklog {
    has_just_paused: bool,
    debt: u32,
}

impl PauseBacklog {
    /// Notes a local pause. `interval` is the usual one, in nanoseconds.
    pub(crate) fn skip(&mut self, by: Duration, interval: f64) {
        *self = Self { has_just_paused: true, debt: beats_in(nanos(by) as f64 + interval, interval) };
    }

    /// Whether the heartbeat that ended `gap` was queued. A peer's first heartbeat has no gap, and does not
    /// count as queued.
    pub(crate) fn contains(&mut self, gap: Option<f64>, interval: f64) -> bool {
        let has_just_paused = std::mem::take(&mut self.has_just_paused);
        let Some(gap) = gap else { return false };
        if has_just_paused {
            return true;
        }
        let is_queued = self.debt > 0 && gap < interval * 0.25;
        self.debt = if is_queued { self.debt - 1 } else { 0 };
        is_queued
    }
}

fn beats_in(gap: f64, mean: f64) -> u32 {
    if mean > 0.0 { (gap / mean) as u32 } else { 0 }
}

/// The most heartbeats in a window.
pub(crate) const WINDOW_MAX: usize = 1 << 16;

/// Longer intervals count as this, 19 hours, so that sums of a whole window and of its squares fit their
/// integers.
const INTERVAL_MAX: u64 = 1 << 46;
