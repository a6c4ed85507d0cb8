use quorate_core::Time;

use crate::Beat;

/// A peer's arrival statistics. Uses exponentially weighted averages instead of the papers' sliding windows.
#[derive(Clone, Debug)]
pub(crate) struct Rhythm {
    interval: f64,
    slow: Weighted,
    fast: Weighted,
    /// Arrivals less their places in the sender's schedule.
    offset: Weighted,
    offset_fast: Weighted,
    /// Bertier's margin.
    delay: f64,
    variation: f64,
    last_offset: f64,
    origin: Option<(Time, u64)>,
    /// The longest interval of this block of beats, and of the one before.
    longest: [f64; 2],
    block: u32,
}

impl Rhythm {
    pub(crate) fn new(interval: f64) -> Self {
        let deviation = interval / 4.0;
        Self {
            interval,
            slow: Weighted::new(SLOW, interval, deviation),
            fast: Weighted::new(FAST, interval, deviation),
            offset: Weighted::new(SLOW, 0.0, deviation),
            offset_fast: Weighted::new(FAST, 0.0, deviation),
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

    /// Takes a beat in, with the interval that it ended.
    pub(crate) fn push(&mut self, beat: Beat, gap: Option<f64>) {
        let (origin, first) = *self.origin.get_or_insert((beat.at, beat.seq));
        let relative = beat.at.as_nanos().wrapping_sub(origin.as_nanos()) as i64 as f64;
        let offset = relative - beat.seq.wrapping_sub(first) as i64 as f64 * self.interval;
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
    pub(crate) fn pass(&mut self) {
        self.last_offset = self.offset_fast.mean;
    }

    /// Where each expert expects the next beat, in nanoseconds after the last, and its scale.
    pub(crate) fn expectations(&self) -> [(f64, f64); EXPERTS] {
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
struct Weighted {
    gain: f64,
    count: f64,
    mean: f64,
    variance: f64,
}

impl Weighted {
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
        // A mix of two numbers that are not negative.
        self.variance = (1.0 - gain) * (self.variance + gain * difference * difference);
    }

    fn deviation(&self) -> f64 {
        self.variance.sqrt()
    }
}

pub(crate) const EXPERTS: usize = 9;
/// The place of the fixed timeout among them.
pub(crate) const FIXED: usize = 0;
const SLOW: f64 = 1e-3;
const FAST: f64 = 1.0 / 32.0;
const BERTIER_GAIN: f64 = 0.1;
const BLOCK: u32 = 500;
