//! The settings of health checks and outlier detection.

use std::time::Duration;

use crate::error::{InvalidConfig, check_rules};
use crate::rate::Rate;

/// Configuration for [`Health`](crate::health::Health) and [`SharedHealth`](crate::health::SharedHealth).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HealthConfig {
    /// Active health checks, enabled by default. With `None`, endpoints are usable unless ejected.
    pub checks: Option<CheckConfig>,
    /// Passive outlier detection.
    pub outliers: OutlierConfig,
    /// Time for a new or recovered endpoint to ramp from 10 % to full weight, up to 1 hour. Zero disables
    /// slow start. Default: 30 s.
    pub slow_start: Duration,
    /// Panic threshold: if a smaller fraction of endpoints is usable, all are used, on the assumption that
    /// the checks or the network are at fault. Zero disables it. Default: 50 %.
    #[doc(alias("panic threshold"))]
    pub panic_below: Rate,
    /// Maximum endpoints, 1 to 100,000. Default: 10,000.
    pub endpoints_max: usize,
    /// RNG seed. Default: `None`, a random seed, so that processes do not synchronize. Set it in tests.
    pub seed: Option<u64>,
}

/// Configuration for active health checks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CheckConfig {
    /// Check interval, 1 ms to 1 hour, minus up to 10 % jitter. Default: 5 s.
    pub every: Duration,
    /// Check timeout, 1 ms to 1 hour. Default: 1 s.
    pub timeout: Duration,
    /// Consecutive passes to become healthy, 1 to 1,000. An endpoint's first check decides alone. Default: 2.
    pub rise: u32,
    /// Consecutive failures to become unhealthy, 1 to 1,000. Default: 3.
    pub fall: u32,
}

/// Configuration for outlier detection, which ejects endpoints whose calls fail. It is modelled on Envoy's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OutlierConfig {
    /// Consecutive failures that eject an endpoint, up to 1,000,000. Zero disables the rule. Default: 5.
    pub consecutive: u32,
    /// Interval between rate evaluations, 1 ms to 1 hour. Default: 10 s.
    pub every: Duration,
    /// Failure rate per interval that ejects an endpoint. [`Rate::ZERO`] disables the rule. Default: 85 %.
    pub failure_rate: Rate,
    /// Distance below the mean success rate that ejects an endpoint, in thousandths of a standard deviation,
    /// up to 10,000. Needs five endpoints with `minimum_calls`. Zero disables the rule. Default: 1,900.
    pub deviations: u32,
    /// Minimum distance below the mean for the `deviations` rule. It prevents ejection for a single failure
    /// when all other endpoints are perfect. Default: 5 %.
    pub least_distance: Rate,
    /// Calls per interval that an endpoint needs for the rate rules to apply, at least 1. Default: 100.
    pub minimum_calls: u64,
    /// Base ejection time, 1 ms to `eject_max`. Default: 30 s.
    ///
    /// Repeated ejections last one, two, three times as long, up to `eject_max`. Each healthy interval
    /// (`every`) that the endpoint spends wholly in service takes one step back. Active checks can end an
    /// ejection sooner; see [`Health`](crate::health::Health#guarantees).
    pub eject_for: Duration,
    /// Maximum ejection time, up to 1 day. Default: 5 minutes.
    pub eject_max: Duration,
    /// Maximum fraction of endpoints ejected at once, rounded down. A non-zero value allows at least one
    /// ejection if there are two or more endpoints. Default: 10 %.
    pub ejected_max: Rate,
}

impl Default for HealthConfig {
    fn default() -> Self {
        Self {
            checks: Some(CheckConfig::default()),
            outliers: OutlierConfig::default(),
            slow_start: Duration::from_secs(30),
            panic_below: Rate::percent(50),
            endpoints_max: 10_000,
            seed: None,
        }
    }
}

impl Default for CheckConfig {
    fn default() -> Self {
        Self { every: Duration::from_secs(5), timeout: Duration::from_secs(1), rise: 2, fall: 3 }
    }
}

impl Default for OutlierConfig {
    fn default() -> Self {
        Self {
            consecutive: 5,
            every: Duration::from_secs(10),
            failure_rate: Rate::percent(85),
            deviations: 1_900,
            least_distance: Rate::percent(5),
            minimum_calls: 100,
            eject_for: Duration::from_secs(30),
            eject_max: Duration::from_secs(300),
            ejected_max: Rate::percent(10),
        }
    }
}

impl HealthConfig {
    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn check(&self) -> Result<(), InvalidConfig> {
        let least = Duration::from_millis(1);
        let hour = Duration::from_secs(3600);
        let day = Duration::from_secs(24 * 3600);
        let checks = self.checks.unwrap_or_default();
        let outliers = &self.outliers;
        check_rules([
            ("checks.every", &checks.every, "1 ms to an hour", (least..=hour).contains(&checks.every)),
            ("checks.timeout", &checks.timeout, "1 ms to an hour", (least..=hour).contains(&checks.timeout)),
            ("checks.rise", &checks.rise, "1 to 1,000", (1..=1_000).contains(&checks.rise)),
            ("checks.fall", &checks.fall, "1 to 1,000", (1..=1_000).contains(&checks.fall)),
            (
                "outliers.consecutive",
                &outliers.consecutive,
                "at most 1,000,000",
                outliers.consecutive <= 1_000_000,
            ),
            ("outliers.every", &outliers.every, "1 ms to an hour", (least..=hour).contains(&outliers.every)),
            ("outliers.deviations", &outliers.deviations, "at most 10,000", outliers.deviations <= 10_000),
            ("outliers.minimum_calls", &outliers.minimum_calls, "at least 1", outliers.minimum_calls > 0),
            ("outliers.eject_max", &outliers.eject_max, "at most a day", outliers.eject_max <= day),
            (
                "outliers.eject_for",
                &outliers.eject_for,
                "1 ms to `outliers.eject_max`",
                (least..=outliers.eject_max).contains(&outliers.eject_for),
            ),
            ("slow_start", &self.slow_start, "at most an hour", self.slow_start <= hour),
            (
                "endpoints_max",
                &self.endpoints_max,
                "1 to 100,000",
                (1..=100_000).contains(&self.endpoints_max),
            ),
        ])
    }
}

impl CheckConfig {
    /// Applies the rules of [`HealthConfig::check`], which names the fields `checks.*`.
    pub(crate) fn validate(&self) -> Result<(), InvalidConfig> {
        HealthConfig { checks: Some(*self), ..HealthConfig::default() }.check()
    }
}

impl OutlierConfig {
    /// Applies the rules of [`HealthConfig::check`], which names the fields `outliers.*`.
    pub(crate) fn validate(&self) -> Result<(), InvalidConfig> {
        HealthConfig { outliers: *self, ..HealthConfig::default() }.check()
    }
}
