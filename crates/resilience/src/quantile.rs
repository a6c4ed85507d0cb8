//! Latency percentiles in constant memory.

use std::fmt;
use std::time::Duration;

use quorate_core::Time;

use crate::clock;
use crate::clock::step::{SKEW_TOLERANCE_NANOS, StepOffset};
use crate::error::{InvalidConfig, check_rules};
use crate::rate::Rate;
use crate::sync::{AtomicU64, Ordering};

/// A streaming estimate of a latency percentile over a rolling window.
///
/// ```
/// use std::time::Duration;
/// use quorate_resilience::{Quantile, Rate, Time};
///
/// let p95 =
///     Quantile::new(Rate::percent(95), Duration::from_secs(10)).expect("valid config");
/// let now = Time::from_millis(0);
/// assert_eq!(p95.get(now), None, "nothing is known yet");
/// for millis in 1..=1_000 {
///     p95.record(now, Duration::from_millis(millis));
/// }
/// let value = p95.get(Time::from_millis(1_000)).expect("a thousand durations are enough");
/// assert!(Duration::from_millis(950) <= value && value <= Duration::from_millis(980));
/// ```
///
/// # Guarantees
///
/// - An estimate is at least the exact quantile of its samples and at most 1/32 plus 1 µs above it. Samples
///   are clamped to between 1 µs and 1 hour.
/// - The window covers the last one to two spans. There is no estimate with fewer than 20 samples.
/// - Clock steps are handled as described on [`Clock`](crate::clock::Clock), with a tolerance of 1 s or one span,
///   whichever is longer.
///
/// # Cost
///
/// 16 KiB. Recording is two atomic additions. The estimate is cached, and recomputed for a span's first 20
/// samples, then once per 64 samples, and when read at an age above 1/16 of the span. Samples that race with
/// a window rotation may be lost.
#[doc(alias("percentile", "histogram"))]
pub struct Quantile {
    quantile: Rate,
    /// Nanoseconds.
    span: u64,
    /// The newest span that was seen.
    latest: AtomicU64,
    step_offset: StepOffset,
    /// Histograms for even and odd spans.
    counts: [Box<[AtomicU64]>; 2],
    totals: [AtomicU64; 2],
    /// Nanoseconds; zero if there is none.
    value: AtomicU64,
    /// When the value was worked out, in nanoseconds.
    worked_out: AtomicU64,
}

/// Buckets per power of two.
const PARTS: u64 = 32;
/// Smaller under loom, to bound the state space.
const BUCKETS: usize = if cfg!(quorate_loom) { 2 } else { (PARTS as usize) * 32 };
const LONGEST: Duration = Duration::from_secs(3600);
const LEAST: u64 = if cfg!(quorate_loom) { 2 } else { 20 };
const ANEW_EACH: u64 = 64;

impl Quantile {
    /// Creates an estimator of `quantile` over `span`, 1 ms to 1 hour.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn new(quantile: Rate, span: Duration) -> Result<Self, InvalidConfig> {
        Self::check_span(span)?;
        let counts = [(); 2].map(|()| (0..BUCKETS).map(|_| AtomicU64::new(0)).collect());
        Ok(Self {
            quantile,
            span: clock::nanos(span),
            latest: AtomicU64::new(0),
            step_offset: StepOffset::default(),
            counts,
            totals: [AtomicU64::new(0), AtomicU64::new(0)],
            value: AtomicU64::new(0),
            worked_out: AtomicU64::new(0),
        })
    }

    pub(crate) fn check_span(span: Duration) -> Result<(), InvalidConfig> {
        let spans = Duration::from_millis(1)..=LONGEST;
        check_rules([("span", &span, "1 ms to an hour", spans.contains(&span))])
    }

    /// Records a latency. Omit cancelled calls, whose duration reflects only the caller's timeout.
    pub fn record(&self, now: Time, took: Duration) {
        let moment = self.moment(now);
        let half = (self.advance(moment) & 1) as usize;
        self.counts[half][bucket_of(took)].fetch_add(1, Ordering::Relaxed);
        let before = self.totals[half].fetch_add(1, Ordering::Relaxed);
        if before % ANEW_EACH == ANEW_EACH - 1 || before < LEAST {
            self.work_out(moment);
        }
    }

    /// Returns the estimate, or `None` if there are too few samples.
    pub fn get(&self, now: Time) -> Option<Duration> {
        let moment = self.moment(now);
        self.advance(moment);
        let age = moment.saturating_sub(self.worked_out.load(Ordering::Relaxed));
        if age > self.span / 16 {
            self.work_out(moment);
        }
        match self.value.load(Ordering::Relaxed) {
            0 => None,
            nanos => Some(Duration::from_nanos(nanos)),
        }
    }

    /// The time in nanoseconds, adjusted for clock steps and clamped to the latest span's start.
    fn moment(&self, now: Time) -> u64 {
        let begun = self.latest.load(Ordering::Relaxed).wrapping_mul(self.span);
        self.step_offset.adjust(now, begun, self.span.max(SKEW_TOLERANCE_NANOS)).max(begun)
    }

    fn work_out(&self, moment: u64) {
        let [even, odd] = &self.counts;
        let counts = || even.iter().zip(odd).map(|(a, b)| at(a) + at(b));
        let total: u64 = counts().sum();
        let rank = (u128::from(total) * u128::from(self.quantile.get())).div_ceil(1_000_000).max(1);
        let mut below = 0;
        let found = counts().position(|count| {
            below += u128::from(count);
            below >= rank
        });
        let value = if total < LEAST { 0 } else { found.map_or(0, upper_edge) };
        self.value.store(value, Ordering::Relaxed);
        self.worked_out.store(moment, Ordering::Relaxed);
    }

    /// The current span. The first thread to reach it clears its histogram; concurrent samples may be lost.
    fn advance(&self, moment: u64) -> u64 {
        let latest = self.latest.load(Ordering::Relaxed);
        let span = moment / self.span;
        if span <= latest {
            return latest;
        }
        if self.latest.compare_exchange(latest, span, Ordering::Relaxed, Ordering::Relaxed).is_ok() {
            self.clear((span & 1) as usize);
            if span > latest + 1 {
                self.clear((span & 1) as usize ^ 1);
            }
        }
        span
    }

    fn clear(&self, half: usize) {
        for count in self.counts[half].iter() {
            count.store(0, Ordering::Relaxed);
        }
        self.totals[half].store(0, Ordering::Relaxed);
    }
}

/// Copies the samples into an independent estimator.
impl Clone for Quantile {
    fn clone(&self) -> Self {
        let copy = |count: &AtomicU64| AtomicU64::new(at(count));
        Self {
            quantile: self.quantile,
            span: self.span,
            latest: copy(&self.latest),
            step_offset: self.step_offset.clone(),
            counts: [0, 1].map(|half: usize| self.counts[half].iter().map(copy).collect()),
            totals: [0, 1].map(|half: usize| copy(&self.totals[half])),
            value: copy(&self.value),
            worked_out: copy(&self.worked_out),
        }
    }
}

impl fmt::Debug for Quantile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Quantile({}, {:?})",
            self.quantile,
            Duration::from_nanos(self.value.load(Ordering::Relaxed))
        )
    }
}

fn at(count: &AtomicU64) -> u64 {
    count.load(Ordering::Relaxed)
}

/// Durations up to 32 us have a bucket a microsecond; above, a power of two has 32.
fn bucket_of(took: Duration) -> usize {
    let micros = u64::try_from(took.min(LONGEST).as_nanos().div_ceil(1_000)).unwrap_or(u64::MAX);
    let below = micros.saturating_sub(1);
    let Some(octave) = (below / PARTS).checked_ilog2() else { return below as usize };
    let part = (below >> octave) - PARTS;
    (((u64::from(octave) + 1) * PARTS + part) as usize).min(BUCKETS - 1)
}

/// The longest duration of a bucket, in nanoseconds.
fn upper_edge(bucket: usize) -> u64 {
    let octave = bucket as u64 / PARTS;
    let part = bucket as u64 % PARTS;
    let micros = if octave == 0 { part + 1 } else { (PARTS + part + 1) << (octave - 1) };
    micros * 1_000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_at_most_a_thirty_second_below_its_edge() {
        let mut micros = 1_u64;
        while micros < 3_600_000_000 {
            for near in [micros - 1, micros, micros + 1, micros + micros / 3] {
                let took = Duration::from_micros(near.clamp(1, 3_600_000_000));
                let edge = Duration::from_nanos(upper_edge(bucket_of(took)));
                assert!(
                    took <= edge && edge <= took + took / 32 + Duration::from_micros(1),
                    "{took:?} in {edge:?}"
                );
            }
            micros = micros * 11 / 10 + 1;
        }
        assert_eq!(upper_edge(bucket_of(Duration::ZERO)), 1_000);
        assert!(upper_edge(bucket_of(Duration::MAX)) >= 3_600_000_000_000);
    }
}
