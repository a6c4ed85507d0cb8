//! Envoy's concurrency-limit algorithm, which measures its baseline latency at low concurrency.

use std::time::Duration;

use quorate_core::{Rng, Time};

use super::{LimitLaw, LimitSample};
use crate::clock::step::SKEW_TOLERANCE_NANOS;
use crate::error::{InvalidConfig, check_rules};
use crate::rate::Rate;

/// The gradient controller of Envoy's adaptive concurrency filter, for an
/// [`AdaptiveLimiter`](crate::adaptive_concurrency::AdaptiveLimiter).
///
/// It periodically measures a baseline latency at low concurrency. After each window the limit becomes
/// `limit * g + sqrt(limit * g)`. Here `g` is the baseline plus a buffer, divided by the window's median
/// latency, clamped to between 0.5 and 2.
///
/// During a measurement, calls beyond [`MinRttConfig::probe_limit`] are rejected. Calls admitted before the
/// measurement are excluded from it.
///
/// Unlike in Envoy, a window with drops shrinks the limit by at least 10 %, and a window that used less than
/// half of the limit does not grow it.
///
/// ```
/// use quorate_resilience::adaptive_concurrency::{LimitLaw, LimitSample};
/// use quorate_resilience::adaptive_concurrency::{MinRtt, MinRttConfig};
/// use quorate_resilience::Time;
///
/// let mut min_rtt =
///     MinRtt::new(MinRttConfig { probe_calls: 5, ..MinRttConfig::default() })?;
/// let call = |n: u64| {
///     let (began, now) = (Time::from_millis(n * 10), Time::from_millis(n * 10 + 10));
///     LimitSample { began, now, in_flight: 3, dropped: false }
/// };
/// (0..5).for_each(|n| min_rtt.sample(&call(n))); // The baseline measurement.
/// assert_eq!((min_rtt.baseline().as_millis(), min_rtt.limit()), (10, 3));
/// (5..15).for_each(|n| min_rtt.sample(&call(n))); // One window at the baseline latency.
/// assert_eq!(min_rtt.limit(), 5);
/// # Ok::<(), quorate_resilience::error::InvalidConfig>(())
/// ```
#[derive(Clone, Debug)]
pub struct MinRtt {
    config: MinRttConfig,
    limit: u32,
    /// Baseline median latency in nanoseconds; zero until measured.
    baseline_nanos: u64,
    /// Calls admitted before this time are ignored.
    epoch: Time,
    measuring: bool,
    window_end: Time,
    probe_at: Time,
    lowest_windows: u32,
    rtts: Vec<u64>,
    dropped: u32,
    most_in_flight: u32,
    rng: Rng,
}

/// Configuration for [`MinRtt`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MinRttConfig {
    /// Limit during a baseline measurement, and the minimum limit; 1 to `most`. Default: 3.
    pub probe_limit: u32,
    /// Calls per baseline measurement, 1 to 512. Default: 50.
    pub probe_calls: u32,
    /// Time between measurements, 1 s to 1 day, plus up to 10 % jitter. Default: 60 s.
    pub probe_every: Duration,
    /// Maximum limit, 1 to 1,000,000. Default: 1,000.
    pub most: u32,
    /// Time between limit updates, 1 ms to 1 minute. Default: 100 ms.
    pub window: Duration,
    /// Tolerated latency above the baseline. Default: 25 %.
    pub buffer: Rate,
    /// RNG seed. Default: `None`, a random seed, so that processes do not synchronize. Set it in tests.
    pub seed: Option<u64>,
}

impl Default for MinRttConfig {
    fn default() -> Self {
        Self {
            probe_limit: 3,
            probe_calls: 50,
            probe_every: Duration::from_secs(60),
            most: 1_000,
            window: Duration::from_millis(100),
            buffer: Rate::percent(25),
            seed: None,
        }
    }
}

impl MinRttConfig {
    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn check(&self) -> Result<(), InvalidConfig> {
        let second = Duration::from_secs(1);
        let day = Duration::from_secs(24 * 3600);
        let windows = Duration::from_millis(1)..=Duration::from_secs(60);
        check_rules([
            ("most", &self.most, "1 to 1,000,000", (1..=1_000_000).contains(&self.most)),
            ("probe_limit", &self.probe_limit, "1 to `most`", (1..=self.most).contains(&self.probe_limit)),
            ("probe_calls", &self.probe_calls, "1 to 512", (1..=RTTS_MAX as u32).contains(&self.probe_calls)),
            ("probe_every", &self.probe_every, "1 s to a day", (second..=day).contains(&self.probe_every)),
            ("window", &self.window, "1 ms to a minute", windows.contains(&self.window)),
        ])
    }
}

/// Maximum samples kept per window.
const RTTS_MAX: usize = 512;
/// This many consecutive windows at the minimum limit indicate a stale baseline and trigger a measurement.
const LOWEST_WINDOWS: u32 = 5;

impl MinRtt {
    /// Creates the algorithm, which starts by measuring the baseline.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn new(config: MinRttConfig) -> Result<Self, InvalidConfig> {
        config.check()?;
        Ok(Self {
            config,
            limit: config.probe_limit,
            baseline_nanos: 0,
            epoch: Time::ZERO,
            measuring: true,
            window_end: Time::MAX,
            probe_at: Time::MAX,
            lowest_windows: 0,
            rtts: Vec::with_capacity(RTTS_MAX),
            dropped: 0,
            most_in_flight: 0,
            rng: Rng::from_seed(crate::seed::or_own(config.seed)),
        })
    }

    /// Returns whether a baseline measurement is in progress.
    pub fn is_measuring(&self) -> bool {
        self.measuring
    }

    /// Returns the baseline latency, or zero before it is first measured.
    pub fn baseline(&self) -> Duration {
        Duration::from_nanos(self.baseline_nanos)
    }

    fn start_measurement(&mut self, now: Time) {
        self.measuring = true;
        self.epoch = now;
        self.limit = self.config.probe_limit;
        self.clear();
    }

    /// Reschedules timers that a clock step back left too far in the future.
    fn handle_clock_step(&mut self, now: Time) {
        // Tolerate concurrent completions that are reported out of order.
        let tolerance = self.config.window.max(Duration::from_nanos(SKEW_TOLERANCE_NANOS));
        if self.epoch > now + tolerance {
            return self.start_measurement(now);
        }
        if self.measuring {
            return;
        }
        let window = now + self.config.window;
        let probe = now + self.config.probe_every;
        if self.window_end > window + tolerance {
            self.window_end = window;
        }
        if self.probe_at > probe + self.config.probe_every / 10 + tolerance {
            self.probe_at = probe;
        }
    }

    fn clear(&mut self) {
        self.rtts.clear();
        self.dropped = 0;
        self.most_in_flight = 0;
    }

    fn finish_measurement(&mut self, now: Time) {
        self.baseline_nanos = median(&mut self.rtts);
        self.measuring = false;
        self.lowest_windows = 0;
        let jitter = self.rng.duration(Duration::ZERO..self.config.probe_every / 10);
        self.probe_at = now + self.config.probe_every + jitter;
        self.window_end = now + self.config.window;
        self.clear();
    }

    fn close_window(&mut self, now: Time) {
        let before = self.limit;
        let mut next = if self.rtts.is_empty() {
            before
        } else {
            step(before, self.baseline_nanos, median(&mut self.rtts), self.config.buffer)
        };
        // A limit that was less than half used has not been tested, so it does not grow.
        if self.most_in_flight.saturating_mul(2) < before {
            next = next.min(before);
        }
        if self.dropped > 0 {
            next = next.min(before - before.div_ceil(10));
        }
        self.limit = next.clamp(self.config.probe_limit, self.config.most);
        let is_lowest = self.limit == self.config.probe_limit && next <= before;
        self.lowest_windows = if is_lowest { self.lowest_windows + 1 } else { 0 };
        self.window_end = now + self.config.window;
        self.clear();
        if self.lowest_windows >= LOWEST_WINDOWS {
            self.start_measurement(now);
        }
    }
}

impl LimitLaw for MinRtt {
    fn limit(&self) -> u32 {
        self.limit
    }

    fn sample(&mut self, sample: &LimitSample) {
        self.handle_clock_step(sample.now);
        // A call from before the measurement began ran under the previous limit.
        if sample.began < self.epoch {
            return;
        }
        if sample.dropped {
            self.dropped = self.dropped.saturating_add(1);
        } else if self.rtts.len() < RTTS_MAX {
            self.rtts.extend(sample.rtt_nanos());
        }
        self.most_in_flight = self.most_in_flight.max(sample.in_flight);
        if self.measuring {
            if self.rtts.len() >= self.config.probe_calls as usize {
                self.finish_measurement(sample.now);
            }
        } else if sample.now >= self.probe_at {
            self.start_measurement(sample.now);
        } else if sample.now >= self.window_end {
            self.close_window(sample.now);
        }
    }
}

fn median(rtts: &mut [u64]) -> u64 {
    let middle = rtts.len() / 2;
    *rtts.select_nth_unstable(middle).1
}

fn step(limit: u32, baseline_nanos: u64, rtt: u64, buffer: Rate) -> u32 {
    let buffered = baseline_nanos as f64 * (1.0 + f64::from(buffer.get()) / 1e6);
    let gradient = (buffered / rtt as f64).clamp(0.5, 2.0);
    let grown = f64::from(limit) * gradient;
    (grown + grown.sqrt()) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn envoy_gradient_steps_are_the_known_ones() {
        let step = |limit, rtt| step(limit, 100, rtt, Rate::percent(25));
        assert_eq!(
            [(3, 100), (10, 100), (100, 125), (100, 250), (100, 1_000), (100, 50)].map(|(l, r)| step(l, r)),
            [5, 16, 110, 57, 57, 214]
        );
        let ramp: Vec<u32> =
            std::iter::successors(Some(3), |limit| Some(step(*limit, 100))).take(9).collect();
        assert_eq!(ramp, [3, 5, 8, 13, 20, 30, 43, 61, 84]);
    }
}
