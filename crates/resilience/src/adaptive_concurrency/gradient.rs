//! The Gradient2 concurrency-limit algorithm, which compares latency with its long-term average.

use std::time::Duration;

use super::{LimitLaw, LimitSample};
use crate::error::{InvalidConfig, check_rules};
use crate::rate::Rate;

/// The Gradient2 algorithm of Netflix's concurrency-limits, for an
/// [`AdaptiveLimiter`](crate::adaptive_concurrency::AdaptiveLimiter).
///
/// It shrinks the limit in proportion to how far a call's latency exceeds the long-term average.
///
/// Unlike the original, it treats a drop as the steepest gradient and excludes it from the average. Otherwise
/// uniform timeouts would become the average, and the limit would keep growing.
///
/// ```
/// use quorate_resilience::adaptive_concurrency::{Gradient, GradientConfig};
/// use quorate_resilience::adaptive_concurrency::{LimitLaw, LimitSample};
/// use quorate_resilience::Time;
///
/// let mut gradient =
///     Gradient::new(GradientConfig { initial: 100, ..GradientConfig::default() })?;
/// let call = |millis| {
///     LimitSample {
///         began: Time::ZERO,
///         now: Time::from_millis(millis),
///         in_flight: 100,
///         dropped: false,
///     }
/// };
/// (0..10).for_each(|_| gradient.sample(&call(10)));
/// assert!(gradient.limit() > 100, "steady latency raises the limit");
/// (0..10).for_each(|_| gradient.sample(&call(50)));
/// assert!(gradient.limit() < 100, "rising latency lowers it");
/// # Ok::<(), quorate_resilience::error::InvalidConfig>(())
/// ```
#[doc(alias("Gradient2"))]
#[derive(Clone, Debug)]
pub struct Gradient {
    config: GradientConfig,
    limit: f64,
    /// Average latency in nanoseconds; `count` tracks the warm-up samples.
    mean: f64,
    count: u32,
}

/// Configuration for [`Gradient`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GradientConfig {
    /// Initial limit, `least` to `most`. Default: 20.
    pub initial: u32,
    /// Minimum limit, at least 1. Default: 20.
    pub least: u32,
    /// Maximum limit, up to 1,000,000. Default: 200.
    pub most: u32,
    /// Queue allowance in calls, up to 1,000. Larger values grow the limit faster. Default: 4.
    pub queue: u32,
    /// Fraction of the distance to the target limit covered per sample, above zero. Default: 20 %.
    pub smoothing: Rate,
    /// Tolerated latency as a percentage of the average, 100 to 1,000. Default: 150.
    pub tolerance_percent: u32,
    /// Length of the exponential moving average in calls, 1 to 1,000,000. Default: 600.
    pub window: u32,
    /// Number of initial calls that use an arithmetic mean, 1 to `window`. Default: 10.
    pub warm_up: u32,
    /// Latency above which a call counts as a drop. Default: 5 s.
    pub timeout: Duration,
}

impl Default for GradientConfig {
    fn default() -> Self {
        Self {
            initial: 20,
            least: 20,
            most: 200,
            queue: 4,
            smoothing: Rate::percent(20),
            tolerance_percent: 150,
            window: 600,
            warm_up: 10,
            timeout: Duration::from_secs(5),
        }
    }
}

impl GradientConfig {
    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn check(&self) -> Result<(), InvalidConfig> {
        check_rules([
            ("least", &self.least, "at least 1", self.least >= 1),
            ("most", &self.most, "`least` to 1,000,000", (self.least..=1_000_000).contains(&self.most)),
            (
                "initial",
                &self.initial,
                "between `least` and `most`",
                (self.least..=self.most).contains(&self.initial),
            ),
            ("queue", &self.queue, "at most 1,000", self.queue <= 1_000),
            ("smoothing", &self.smoothing, "above zero", self.smoothing > Rate::ZERO),
            (
                "tolerance_percent",
                &self.tolerance_percent,
                "100 to 1,000",
                (100..=1_000).contains(&self.tolerance_percent),
            ),
            ("window", &self.window, "1 to 1,000,000", (1..=1_000_000).contains(&self.window)),
            ("warm_up", &self.warm_up, "1 to `window`", (1..=self.window).contains(&self.warm_up)),
        ])
    }
}

impl Gradient {
    /// Creates the algorithm at its initial limit.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn new(config: GradientConfig) -> Result<Self, InvalidConfig> {
        config.check()?;
        Ok(Self { config, limit: config.initial.into(), mean: 0.0, count: 0 })
    }

    /// Returns the limit before rounding down.
    pub fn exact_limit(&self) -> f64 {
        self.limit
    }

    /// Returns the long-term average latency, or zero before the first sample.
    pub fn mean(&self) -> Duration {
        Duration::from_nanos(self.mean as u64)
    }

    fn average(&mut self, rtt: f64) {
        if self.count < self.config.warm_up {
            self.count += 1;
            self.mean += (rtt - self.mean) / f64::from(self.count);
        } else {
            let factor = 2.0 / (f64::from(self.config.window) + 1.0);
            self.mean = self.mean * (1.0 - factor) + rtt * factor;
        }
    }

    fn approach(&mut self, wanted: f64) {
        let share = f64::from(self.config.smoothing.get()) / 1e6;
        let next = self.limit * (1.0 - share) + wanted * share;
        self.limit = next.clamp(self.config.least.into(), self.config.most.into());
    }
}

impl LimitLaw for Gradient {
    fn limit(&self) -> u32 {
        self.limit as u32
    }

    fn sample(&mut self, sample: &LimitSample) {
        if sample.dropped || sample.rtt().is_some_and(|rtt| rtt > self.config.timeout) {
            return self.approach(self.limit * GRADIENT_MIN);
        }
        let Some(rtt) = sample.rtt_nanos() else { return };
        let rtt = rtt as f64;
        self.average(rtt);
        let mean = self.mean;
        // Decay the average faster once a slow period has ended.
        if mean / rtt > 2.0 {
            self.mean *= 0.95;
        }
        if f64::from(sample.in_flight) < self.limit / 2.0 {
            return;
        }
        let tolerance = f64::from(self.config.tolerance_percent) / 100.0;
        let gradient = (tolerance * mean / rtt).clamp(GRADIENT_MIN, 1.0);
        self.approach(self.limit * gradient + f64::from(self.config.queue));
    }
}

/// Minimum gradient, before smoothing.
const GRADIENT_MIN: f64 = 0.5;
