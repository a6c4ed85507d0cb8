//! One prediction of the next heartbeat, with the history of its errors.

use super::histogram::Histogram;

/// It scores an interval as `(interval - expected) / scale`.
#[derive(Clone, Debug)]
pub(crate) struct Predictor {
    /// When the next heartbeat is expected, in nanoseconds after the last.
    expected: f64,
    /// The unit of the prediction's error, in nanoseconds.
    scale: f64,
    /// The weighted sums of the earlier values of both, for the mean wait.
    expected_sum: f64,
    scale_sum: f64,
    histogram: Histogram,
}

impl Predictor {
    pub(crate) fn new(interval: f64) -> Self {
        Self {
            expected: interval,
            scale: interval,
            expected_sum: 0.0,
            scale_sum: 0.0,
            histogram: Histogram::new(),
        }
    }

    /// Records a weighted interval. Halves the history once it exceeds `horizon` heartbeats.
    pub(crate) fn learn(&mut self, gap: f64, weight: f64, horizon: f64) {
        self.histogram.add((gap - self.expected) / self.scale, weight);
        self.expected_sum += self.expected * weight;
        self.scale_sum += self.scale * weight;
        if self.histogram.total() > horizon {
            self.histogram.halve();
            self.expected_sum *= 0.5;
            self.scale_sum *= 0.5;
        }
    }

    pub(crate) fn set_estimate(&mut self, (expected, scale): (f64, f64)) {
        self.expected = expected;
        self.scale = scale.max(SCALE_MIN);
    }

    /// The score that this fraction of intervals exceeds.
    pub(crate) fn score(&self, tail: f64) -> f64 {
        self.histogram.quantile(tail)
    }

    /// The mean wait if all deadlines had been at this score.
    pub(crate) fn cost(&self, score: f64) -> f64 {
        (self.expected_sum + score * self.scale_sum) / self.histogram.total().max(1.0)
    }

    /// The wait from the last beat, in nanoseconds.
    pub(crate) fn wait(&self, score: f64) -> f64 {
        self.expected + score * self.scale
    }

    /// The fraction of intervals that last longer than this silence.
    pub(crate) fn tail(&self, silence: f64) -> f64 {
        self.tail_at((silence - self.expected) / self.scale)
    }

    /// The fraction of intervals that exceed this score.
    pub(crate) fn tail_at(&self, score: f64) -> f64 {
        self.histogram.tail(score)
    }
}

/// A microsecond.
const SCALE_MIN: f64 = 1e3;
