//! The statistics of a peer's arrivals, from which the predictors get their estimates.

use crate::detector::Beat;

/// A peer's arrival statistics. Uses exponentially weighted averages instead of the papers' sliding windows.
#[derive(Clone, Debug)]
pub(crate) struct ArrivalStatistics {
    interval: f64,
    /// The intervals, with a long memory and with a short one.
    slow: Ewma,
    fast: Ewma,
    /// Each arrival time minus its time in the sender's schedule.
    offset: Ewma,
    offset_fast: Ewma,
    /// Bertier's margin.
    delay: f64,
    variation: f64,
    last_offset: f64,
    /// The first heartbeat, from which the schedule is counted.
    origin: Option<Beat>,
    /// The longest interval of this block of beats, and of the one before.
    longest: [f64; 2],
    block: u32,
}

impl ArrivalStatistics {
    pub(crate) fn new(interval: f64) -> Self {
        let deviation = interval / 4.0;
        Self {
            interval,
            slow: Ewma::new(SLOW, interval, deviation),
            fast: Ewma::new(FAST, interval, deviation),
            offset: Ewma::new(SLOW, 0.0, deviation),
            offset_fast: Ewma::new(FAST, 0.0, deviation),
            delay: 0.0,
            variation: deviation,
            last_offset: 0.0,
            origin: None,
            longest: [0.0; 2],
            block: 0,
        }
    }

    /// The mean interval in nanoseconds.
    pub(crate) fn mean(&self) -> f64 {
        self.slow.mean
    }

    /// Records a heartbeat, and the interval that it has ended.
    pub(crate) fn push(&mut self, beat: Beat, gap: Option<f64>) {
        let origin = *self.origin.get_or_insert(beat);
        let relative = beat.at.as_nanos().wrapping_sub(origin.at.as_nanos()) as i64 as f64;
        let offset = relative - beat.seq.wrapping_sub(origin.seq) as i64 as f64 * self.interval;
        if let Some(gap) = gap {
            self.slow.push(gap);
            self.fast.push(gap);
            self.longest[0] = self.longest[0].max(gap);
            self.block += 1;
            if self.block == BLOCK {
                self.longest = [0.0, self.longest[0]];
                self.block = 0;
            }
            let error = offset - self.offset.mean - self.delay;
            self.delay += BERTIER_GAIN * error;
            self.variation += BERTIER_GAIN * (error.abs() - self.variation);
        }
        self.offset.push(offset);
        self.offset_fast.push(offset);
        self.last_offset = offset;
    }

    /// Resumes the schedule without sampling this heartbeat.
    pub(crate) fn skip_sample(&mut self) {
        self.last_offset = self.offset_fast.mean;
    }

    /// For each predictor, when it expects the next heartbeat, in nanoseconds after the last, and the scale
    /// of its error.
    pub(crate) fn estimates(&self) -> [(f64, f64); PREDICTORS] {
        let interval = self.interval;
        let due = interval + self.offset.mean - self.last_offset;
        let due_fast = interval + self.offset_fast.mean - self.last_offset;
        let longest = self.longest[0].max(self.longest[1]);
        [
            // A fixed timeout.
            (interval, interval),
            // Chen's schedule with an additive margin; and the later of that and the last beat's own.
            (due, interval),
            (due.max(interval), interval),
            // The accrual tail, over a long memory and a short one.
            (self.slow.mean, self.slow.deviation()),
            (self.fast.mean, self.fast.deviation()),
            // Bertier's margin.
            (due + self.delay, self.variation),
            // The observed extreme.
            (interval, (longest - interval).max(interval * 0.01)),
            // The schedule with the tail of its offsets, long and short.
            (due, self.offset.deviation()),
            (due_fast, self.offset_fast.deviation()),
        ]
    }
}

/// An exponentially weighted mean and variance, which weighs the first values evenly.
#[derive(Clone, Copy, Debug)]
struct Ewma {
    gain: f64,
    count: f64,
    mean: f64,
    variance: f64,
}

impl Ewma {
    fn new(gain: f64, mean: f64, deviation: f64) -> Self {
        Self { gain, count: 1.0, mean, variance: deviation * deviation }
    }

    fn push(&mut self, value: f64) {
        let gain = if self.count * self.gain < 1.0 {
            self.count += 1.0;
            1.0 / self.count
        } else {
            self.gain
        };
        let difference = value - self.mean;
        self.mean += gain * difference;
        // This form has no subtraction that could make the variance negative.
        self.variance = (1.0 - gain) * (self.variance + gain * difference * difference);
    }

    fn deviation(&self) -> f64 {
        self.variance.sqrt()
    }
}

pub(crate) const PREDICTORS: usize = 9;
/// The index of the fixed timeout among the predictors.
pub(crate) const FIXED: usize = 0;
const SLOW: f64 = 1e-3;
const FAST: f64 = 1.0 / 32.0;
const BERTIER_GAIN: f64 = 0.1;
const BLOCK: u32 = 500;
