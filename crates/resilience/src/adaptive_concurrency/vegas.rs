//! The Vegas concurrency-limit algorithm, which estimates the server's queue.

use quorate_core::Rng;

use super::{LimitLaw, LimitSample};
use crate::error::{InvalidConfig, check_rules};

/// TCP Vegas (Brakmo and Peterson, 1995) as adapted by Netflix's concurrency-limits, for an
/// [`AdaptiveLimiter`](crate::adaptive_concurrency::AdaptiveLimiter).
///
/// It estimates the server's queue length from how far latency exceeds the minimum seen. Let
/// `L = max(1, floor(log10(limit)))`. A queue of at most `L` adds `6 * L` to the limit, and one below `3 * L`
/// adds `L`. A queue above `6 * L`, or a drop, subtracts `L`.
///
/// The baseline is reset periodically ([`VegasConfig::probe`]), so that a permanently slower server is not
/// mistaken for an overloaded one.
///
/// ```
/// use quorate_resilience::adaptive_concurrency::{LimitLaw, LimitSample, Vegas, VegasConfig};
/// use quorate_resilience::Time;
///
/// let mut vegas = Vegas::new(VegasConfig { initial: 20, ..VegasConfig::default() })?;
/// let call = |millis| {
///     LimitSample {
///         began: Time::ZERO,
///         now: Time::from_millis(millis),
///         in_flight: 20,
///         dropped: false,
///     }
/// };
/// vegas.sample(&call(10)); // Sets the baseline.
/// vegas.sample(&call(10)); // No queue.
/// assert_eq!(vegas.limit(), 26);
/// vegas.sample(&call(20)); // Twice the baseline: an estimated queue of 13 calls.
/// assert_eq!(vegas.limit(), 25);
/// # Ok::<(), quorate_resilience::error::InvalidConfig>(())
/// ```
#[derive(Clone, Debug)]
pub struct Vegas {
    config: VegasConfig,
    limit: u32,
    /// Minimum latency in nanoseconds; zero until measured.
    base: u64,
    samples: u64,
    /// Samples between baseline resets; zero until chosen.
    probe_after: u64,
    rng: Rng,
}

/// Configuration for [`Vegas`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct VegasConfig {
    /// Initial limit, 1 to `most`. Default: 20.
    pub initial: u32,
    /// Maximum limit, 1 to 1,000,000. Default: 1,000.
    pub most: u32,
    /// Resets the baseline after `probe * limit` calls, minus up to 50 % jitter. Up to 1,000,000; zero
    /// disables resets. Default: 30.
    pub probe: u32,
    /// RNG seed. Default: `None`, a random seed, so that processes do not synchronize. Set it in tests.
    pub seed: Option<u64>,
}

impl Default for VegasConfig {
    fn default() -> Self {
        Self { initial: 20, most: 1_000, probe: 30, seed: None }
    }
}

impl VegasConfig {
    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn check(&self) -> Result<(), InvalidConfig> {
        check_rules([
            ("most", &self.most, "1 to 1,000,000", (1..=1_000_000).contains(&self.most)),
            ("initial", &self.initial, "1 to `most`", (1..=self.most).contains(&self.initial)),
            ("probe", &self.probe, "at most 1,000,000", self.probe <= 1_000_000),
        ])
    }
}

impl Vegas {
    /// Creates the algorithm at its initial limit.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn new(config: VegasConfig) -> Result<Self, InvalidConfig> {
        config.check()?;
        let rng = Rng::from_seed(crate::seed::or_own(config.seed));
        Ok(Self { config, limit: config.initial, base: 0, samples: 0, probe_after: 0, rng })
    }

    /// Returns the baseline latency, or zero before it is first measured.
    pub fn baseline(&self) -> std::time::Duration {
        std::time::Duration::from_nanos(self.base)
    }

    fn is_probe_due(&mut self) -> bool {
        if self.config.probe == 0 {
            return false;
        }
        if self.probe_after == 0 {
            let longest = u64::from(self.config.probe) * u64::from(self.limit);
            self.probe_after = self.rng.range(longest / 2..longest + 1).max(1);
        }
        self.samples += 1;
        if self.samples < self.probe_after {
            return false;
        }
        self.samples = 0;
        self.probe_after = 0;
        true
    }
}

impl LimitLaw for Vegas {
    fn limit(&self) -> u32 {
        self.limit
    }

    fn sample(&mut self, sample: &LimitSample) {
        let step = self.limit.max(10).ilog10();
        // A drop signals overload but is not a valid latency sample.
        if sample.dropped {
            self.limit = self.limit.saturating_sub(step).max(1);
            return;
        }
        let Some(rtt) = sample.rtt_nanos() else { return };
        if self.is_probe_due() || self.base == 0 || rtt < self.base {
            self.base = rtt;
            return;
        }
        if sample.in_flight.saturating_mul(2) < self.limit {
            return;
        }
        // Vegas's estimate of the queued calls: `limit * (1 - baseline / rtt)`.
        let queue = (u128::from(self.limit) * u128::from(rtt - self.base)).div_ceil(u128::from(rtt));
        let step_wide = u128::from(step);
        self.limit = if queue <= step_wide {
            self.limit.saturating_add(6 * step).min(self.config.most)
        } else if queue < 3 * step_wide {
            self.limit.saturating_add(step).min(self.config.most)
        } else if queue > 6 * step_wide {
            self.limit.saturating_sub(step).max(1)
        } else {
            self.limit
        };
    }
}
