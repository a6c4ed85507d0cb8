//! Adaptive timeouts and deadline propagation.
//!
//! [`AdaptiveTimeout`] follows recent latencies, and [`Deadline`] passes the remaining time to downstream
//! services. For a fixed timeout, use [`Stages::timeout`](crate::Stages::timeout).
//!
//! # Example
//!
//! ```
//! use std::time::Duration;
//! use quorate_resilience::timeout::{AdaptiveTimeout, TimeoutConfig};
//! use quorate_resilience::Time;
//!
//! let timeout = AdaptiveTimeout::new(TimeoutConfig::default()).expect("valid config");
//! let now = Time::from_millis(1);
//! assert_eq!(timeout.get(now), Duration::from_secs(1), "nothing is known yet");
//! for _ in 0..100 {
//!     timeout.record(now, Duration::from_millis(20));
//! }
//! let wait = timeout.get(now);
//! assert!(Duration::from_millis(40) <= wait && wait < Duration::from_millis(42));
//! ```

mod deadline;

use std::fmt;
use std::time::Duration;

use quorate_core::Time;

pub use self::deadline::Deadline;
use crate::error::{InvalidConfig, check_rules};
use crate::quantile::Quantile;
use crate::rate::Rate;

/// Configuration for an [`AdaptiveTimeout`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TimeoutConfig {
    /// Latency quantile to track. Default: 99 %.
    pub quantile: Rate,
    /// The timeout as a percentage of that quantile, 100 to 10,000. Default: 200.
    pub percent: u32,
    /// Latency measurement window, 1 ms to 1 hour. Default: 30 s.
    pub span: Duration,
    /// Minimum timeout, above zero. Default: 10 ms.
    pub least: Duration,
    /// Maximum timeout, at least `least`. It is also used until there are enough samples. Default: 1 s.
    pub most: Duration,
}

impl Default for TimeoutConfig {
    fn default() -> Self {
        Self {
            quantile: Rate::percent(99),
            percent: 200,
            span: Duration::from_secs(30),
            least: Duration::from_millis(10),
            most: Duration::from_secs(1),
        }
    }
}

impl TimeoutConfig {
    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn check(&self) -> Result<(), InvalidConfig> {
        Quantile::check_span(self.span)?;
        check_rules([
            ("percent", &self.percent, "100 to 10,000", (100..=10_000).contains(&self.percent)),
            ("least", &self.least, "above zero", !self.least.is_zero()),
            ("most", &self.most, "at least `least`", self.most >= self.least),
        ])
    }
}

/// A timeout that is a multiple of a recent latency percentile.
///
/// A timed-out call is recorded as twice the time waited. With successes alone, the timeout could not grow
/// when the server slows down.
///
/// See the [module documentation](self#example) for an example.
pub struct AdaptiveTimeout {
    config: TimeoutConfig,
    quantile: Quantile,
}

impl AdaptiveTimeout {
    /// Creates a timeout with no samples.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn new(config: TimeoutConfig) -> Result<Self, InvalidConfig> {
        config.check()?;
        Ok(Self { config, quantile: Quantile::new(config.quantile, config.span)? })
    }

    /// Returns the current timeout.
    pub fn get(&self, now: Time) -> Duration {
        let TimeoutConfig { percent, least, most, .. } = self.config;
        let Some(latency) = self.quantile.get(now) else { return most };
        let nanos = latency.as_nanos() * u128::from(percent) / 100;
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX)).clamp(least, most)
    }

    /// Records the latency of a completed call.
    pub fn record(&self, now: Time, took: Duration) {
        self.quantile.record(now, took);
    }

    /// Records a call that timed out after `waited`.
    #[doc(alias("record_timeout"))]
    pub fn record_cut(&self, now: Time, waited: Duration) {
        self.quantile.record(now, waited.saturating_mul(2));
    }

    /// Returns the configuration.
    pub fn config(&self) -> &TimeoutConfig {
        &self.config
    }
}

impl fmt::Debug for AdaptiveTimeout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AdaptiveTimeout({:?}, {:?})", self.config, self.quantile)
    }
}
