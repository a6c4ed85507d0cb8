//! The AIMD concurrency-limit algorithm.

use std::time::Duration;

use super::{LimitLaw, LimitSample};
use crate::error::{InvalidConfig, check_rules};
use crate::rate::Rate;

/// Additive increase, multiplicative decrease (Chiu and Jain, 1989), for an
/// [`AdaptiveLimiter`](crate::adaptive_concurrency::AdaptiveLimiter).
///
/// A success raises the limit by one and a drop scales it down. Use it when failures are the only reliable
/// overload signal.
///
/// ```
/// use quorate_resilience::adaptive_concurrency::{Aimd, AimdConfig, LimitLaw, LimitSample};
/// use quorate_resilience::Time;
///
/// let mut aimd = Aimd::new(AimdConfig { initial: 19, ..AimdConfig::default() })?;
/// let success = LimitSample {
///     began: Time::ZERO,
///     now: Time::from_millis(10),
///     in_flight: 19,
///     dropped: false,
/// };
/// aimd.sample(&success);
/// assert_eq!(aimd.limit(), 20);
/// aimd.sample(&LimitSample { dropped: true, ..success });
/// assert_eq!(aimd.limit(), 18); // 90 % of 20
/// # Ok::<(), quorate_resilience::error::InvalidConfig>(())
/// ```
#[derive(Clone, Debug)]
pub struct Aimd {
    config: AimdConfig,
    limit: u32,
}

/// Configuration for [`Aimd`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AimdConfig {
    /// Initial limit, `least` to `most`. Default: 20.
    pub initial: u32,
    /// Minimum limit, at least 1. Default: 1.
    pub least: u32,
    /// Maximum limit, up to 1,000,000. Default: 200.
    pub most: u32,
    /// Factor applied to the limit after a drop, below 100 %. The result is rounded down. Default: 90 %.
    pub backoff: Rate,
    /// Latency above which a call counts as a drop. Default: 5 s.
    pub timeout: Duration,
}

impl Default for AimdConfig {
    fn default() -> Self {
        Self { initial: 20, least: 1, most: 200, backoff: Rate::percent(90), timeout: Duration::from_secs(5) }
    }
}

impl AimdConfig {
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
            ("backoff", &self.backoff, "below 100 %", self.backoff < Rate::ALL),
        ])
    }
}

impl Aimd {
    /// Creates the algorithm at its initial limit.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn new(config: AimdConfig) -> Result<Self, InvalidConfig> {
        config.check()?;
        Ok(Self { config, limit: config.initial })
    }
}

impl LimitLaw for Aimd {
    fn limit(&self) -> u32 {
        self.limit
    }

    fn sample(&mut self, sample: &LimitSample) {
        if sample.dropped || sample.rtt().is_some_and(|rtt| rtt > self.config.timeout) {
            let kept = u64::from(self.limit) * u64::from(self.config.backoff.get()) / 1_000_000;
            self.limit = (kept as u32).max(self.config.least);
        } else if sample.in_flight.saturating_mul(2) >= self.limit {
            self.limit = (self.limit + 1).min(self.config.most);
        }
    }
}
