//! A breaker's settings, and the length of its open periods.

use std::time::Duration;

use super::state::PROBES_MAX;
use super::window::Window;
use crate::clock::nanos;
use crate::error::{InvalidConfig, check_rules};
use crate::rate::Rate;

/// Configuration for a circuit breaker ([`Breaker`](crate::Breaker)).
///
/// ```
/// use std::time::Duration;
/// use quorate_resilience::circuit_breaker::{BreakerConfig, Window};
/// use quorate_resilience::Rate;
///
/// let config = BreakerConfig {
///     window: Window::Calls(50),
///     failure_rate: Rate::percent(30),
///     open_for: Duration::from_secs(2),
///     ..BreakerConfig::default()
/// };
/// assert!(config.check().is_ok());
/// ```
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BreakerConfig {
    /// Sliding window of call results. Default: 60 s in 60 slices.
    pub window: Window,
    /// Failure rate at or above which the breaker opens, above zero. Default: 50 %.
    pub failure_rate: Rate,
    /// Slow-call rate at or above which the breaker opens, above zero. Default: 100 %.
    pub slow_rate: Rate,
    /// Latency at or above which a call is slow. Default: `Duration::MAX` (disabled).
    pub slow_after: Duration,
    /// Calls needed in the window before the breaker can open, at least 1. Capped at the size of a count
    /// window. Default: 20.
    pub minimum_calls: u32,
    /// Number of probe calls admitted and evaluated while half-open, 1 to 255. Default: 5.
    pub probes: u32,
    /// First open period, 1 ms to 1 day. Default: 5 s.
    pub open_for: Duration,
    /// Maximum open period, `open_for` to 1 day. The period doubles after each failed round of probes.
    /// Default: 60 s.
    pub open_max: Duration,
    /// Random variation of the open period in either direction, so that clients do not probe together. The
    /// result stays within `open_max`. Default: 10 %.
    pub jitter: Rate,
    /// Maximum half-open period, 1 ms to 1 day. Default: 60 s.
    ///
    /// After it, the next call or probe result triggers a decision on the probes made so far. That result
    /// counts normally if it took less than this period. Other unfinished probes count as failed.
    pub half_open_max: Duration,
    /// Jitter seed, mixed with the time of opening. Simulated nodes that share a clock need distinct seeds.
    /// Default: 0.
    pub seed: u64,
}

impl Default for BreakerConfig {
    fn default() -> Self {
        Self {
            window: Window::Time { span: Duration::from_secs(60), slices: 60 },
            failure_rate: Rate::percent(50),
            slow_rate: Rate::ALL,
            slow_after: Duration::MAX,
            minimum_calls: 20,
            probes: 5,
            open_for: Duration::from_secs(5),
            open_max: Duration::from_secs(60),
            jitter: Rate::percent(10),
            half_open_max: Duration::from_secs(60),
            seed: 0,
        }
    }
}

impl BreakerConfig {
    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn check(&self) -> Result<(), InvalidConfig> {
        const DAY: Duration = Duration::from_secs(24 * 3600);
        let is_in_range = |duration: Duration| (Duration::from_millis(1)..=DAY).contains(&duration);
        self.window.check()?;
        check_rules([
            ("failure_rate", &self.failure_rate, "above zero", self.failure_rate > Rate::ZERO),
            ("slow_rate", &self.slow_rate, "above zero", self.slow_rate > Rate::ZERO),
            ("minimum_calls", &self.minimum_calls, "at least 1", self.minimum_calls > 0),
            ("probes", &self.probes, "1 to 255", (1..=PROBES_MAX).contains(&self.probes)),
            ("open_for", &self.open_for, "1 ms to a day", is_in_range(self.open_for)),
            ("open_max", &self.open_max, "open_for to a day", (self.open_for..=DAY).contains(&self.open_max)),
            ("half_open_max", &self.half_open_max, "1 ms to a day", is_in_range(self.half_open_max)),
        ])
    }

    /// The minimum that can be reached in the window.
    pub(super) fn reachable_minimum(&self) -> u32 {
        match self.window {
            Window::Calls(calls) => self.minimum_calls.min(calls),
            Window::Time { .. } => self.minimum_calls,
        }
    }

    /// The length of an open period. `number` counts them from zero since the breaker closed, and `random` is
    /// 64 random bits.
    pub(super) fn open_period(&self, number: u32, random: u64) -> Duration {
        let period = u128::from(nanos(self.open_for)) << number.min(64);
        let period = period.min(u128::from(nanos(self.open_max)));
        let spread = period * u128::from(self.jitter.get()) / 1_000_000;
        // Cap the bounds, not the result: otherwise half of all clients would hit the cap and probe together.
        let shortest = period - spread;
        let longest = (period + spread).min(u128::from(nanos(self.open_max)));
        let jittered = shortest + (((longest - shortest) * u128::from(random)) >> 64);
        Duration::from_nanos(u64::try_from(jittered).unwrap_or(u64::MAX))
    }
}
