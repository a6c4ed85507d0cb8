//! The 95th percentile of response times over the last 30 to 60 s.

use std::fmt;
use std::time::Duration;

use quorate_core::Time;

/// A log-linear histogram. An estimate is at most 1/32 plus 1 µs above the exact percentile.
#[derive(Clone)]
pub(super) struct Percentile {
    /// The counts of the current period and of the one before.
    current: Vec<u64>,
    previous: Vec<u64>,
    period: u64,
    /// The number of samples in the current period.
    samples: u64,
    /// The cached estimate.
    estimate: Option<Duration>,
    /// When the estimate was computed, in nanoseconds.
    estimated_at: u64,
}

impl Default for Percentile {
    fn default() -> Self {
        Self {
            current: vec![0; BUCKETS],
            previous: vec![0; BUCKETS],
            period: 0,
            samples: 0,
            estimate: None,
            estimated_at: 0,
        }
    }
}

impl Percentile {
    pub(super) fn record(&mut self, now: Time, took: Duration) {
        let now = self.rotate(now);
        self.current[bucket(took)] += 1;
        self.samples += 1;
        if self.samples <= SAMPLES_MIN || self.samples % 64 == 0 {
            self.estimate = self.compute();
            self.estimated_at = now;
        }
    }

    /// `None` with too few samples.
    pub(super) fn get(&mut self, now: Time) -> Option<Duration> {
        let now = self.rotate(now);
        if now.saturating_sub(self.estimated_at) > PERIOD_NANOS / 16 {
            self.estimate = self.compute();
            self.estimated_at = now;
        }
        self.estimate
    }

    /// Starts a new period if one is due, and returns the time in nanoseconds.
    fn rotate(&mut self, now: Time) -> u64 {
        let period = now.as_nanos() / PERIOD_NANOS;
        for _ in 0..period.saturating_sub(self.period).min(2) {
            std::mem::swap(&mut self.current, &mut self.previous);
            self.current.fill(0);
            self.period = period;
            self.samples = 0;
        }
        now.as_nanos()
    }

    fn compute(&self) -> Option<Duration> {
        let mut counts =
            self.current.iter().zip(&self.previous).map(|(current, previous)| current + previous);
        let total: u64 = counts.clone().sum();
        let mut seen = 0;
        let bucket = counts.position(|count| {
            seen += count;
            total >= SAMPLES_MIN && seen * 20 >= total * 19
        })? as u64;
        // The inverse of `bucket`: the upper bound of this bucket.
        let shift = bucket / STEPS;
        let step = bucket % STEPS + 1;
        Some(Duration::from_micros(shift.checked_sub(1).map_or(step, |shift| (STEPS + step) << shift)))
    }
}

impl fmt::Debug for Percentile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Percentile").field(&self.estimate).finish()
    }
}

/// The first 32 µs have a bucket each, and each later power of two has 32.
fn bucket(took: Duration) -> usize {
    let micros = (took.min(Duration::from_secs(3600)).as_nanos() as u64).saturating_sub(1) / 1000;
    let shift = (micros / STEPS).checked_ilog2().unwrap_or(0);
    (u64::from(shift) * STEPS + (micros >> shift)) as usize
}

const STEPS: u64 = 32;
/// Enough for an hour.
const BUCKETS: usize = 1024;
const PERIOD_NANOS: u64 = 30_000_000_000;
const SAMPLES_MIN: u64 = 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_is_just_above_the_percentile_until_its_samples_expire() {
        let mut percentile = Percentile::default();
        for millis in 1..=1000 {
            percentile.record(Time::ZERO, Duration::from_millis(millis));
        }
        let estimate = percentile.get(Time::from_millis(59_000)).unwrap();
        assert!((950..=980).contains(&estimate.as_millis()), "{estimate:?}");
        assert_eq!(percentile.get(Time::from_millis(61_000)), None);
    }
}
