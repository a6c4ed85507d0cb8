use std::time::Duration;

use quorate_resilience::{CheckConfig, HealthConfig, OutlierConfig, Rate};

use crate::Error;

/// The load-balancing algorithm. With serde, names are in snake case, such as `"least_requests"`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Default)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize), serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum Policy {
    /// Each backend in turn. All weights above 0 count as equal.
    RoundRobin,
    /// Smooth weighted round robin: shares follow the weights, and each backend's turns are spread evenly.
    #[doc(alias("SWRR", "WRR"))]
    WeightedRoundRobin,
    /// The backend with the fewest requests in flight for its weight. A pick may visit all backends.
    #[doc(alias("leastconn", "least connections"))]
    LeastRequests,
    /// Power of two choices: of two random backends, the one with fewer requests in flight for its weight.
    #[doc(alias("P2C"))]
    #[default]
    PowerOfTwo,
    /// Power of two choices by latency times requests in flight. The latency estimate is a moving average that jumps
    /// to each new peak. A failure at least doubles it, so a backend that fails fast does not attract requests.
    PeakEwma,
    /// Session affinity on a consistent hash ring; see [`Balancer::pick_by_key`](crate::Balancer::pick_by_key).
    /// Requests without a key use [`PowerOfTwo`](Self::PowerOfTwo).
    #[doc(alias("sticky sessions", "ring hash", "consistent hashing"))]
    Affinity,
}

/// Configuration for a [`Balancer`](crate::Balancer). A [`Policy`] converts into one with the other defaults.
///
/// With serde, each field is optional, unknown fields are errors, and durations are text such as `"250ms"`.
///
/// ```
/// use quorate_balance::{Config, Policy};
///
/// let mut config = Config::from(Policy::PeakEwma);
/// config.zone = Some("eu-west-1a".into());
/// config.slow_start = std::time::Duration::from_secs(30);
/// config.outliers.consecutive = 3;
/// ```
#[derive(Clone, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize), serde(default, deny_unknown_fields))]
#[non_exhaustive]
pub struct Config {
    /// The algorithm. Default: [`Policy::PowerOfTwo`].
    pub policy: Policy,
    /// The caller's zone. Its backends are preferred; the others take retries and failover. Default: none.
    #[doc(alias("locality"))]
    pub zone: Option<String>,
    /// All zones share the requests while less than this fraction of the local zone's weight is healthy. A low value
    /// saves cross-zone traffic but loads the remaining local backends more. Default: 70 %.
    pub zone_failover_below: Rate,
    /// Time for a new or recovered backend to ramp from 10 % to its full weight, up to 1 hour. Backends that are added
    /// to an empty list start at full weight. Default: zero, which disables slow start.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "duration"))]
    pub slow_start: Duration,
    /// Time constant of [`Policy::PeakEwma`], 1 ms to 1 hour. With a shorter one, a backend that was slow is tried
    /// again sooner. Default: 10 s.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "duration"))]
    pub ewma_decay: Duration,
    /// Timing of active health checks. Only [`with_health_check`](crate::Balancer::with_health_check) uses it.
    pub checks: CheckConfig,
    /// Passive outlier detection, from the results that picks record. By default, five consecutive failures eject a
    /// backend for 30 s, and at most 10 % of the backends, or one, are ejected at once.
    pub outliers: OutlierConfig,
    /// Panic threshold: while a smaller fraction of the backends is healthy, health is ignored. Default: zero, which
    /// disables it.
    pub panic_below: Rate,
    /// RNG seed. Default: `None`, a random seed, so that processes do not pick in step. Set it in tests.
    pub seed: Option<u64>,
}

impl Config {
    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Config`] for the first value that is out of range.
    pub fn check(&self) -> Result<(), Error> {
        if !(Duration::from_millis(1)..=Duration::from_secs(3600)).contains(&self.ewma_decay) {
            return Err(self.invalid("ewma_decay", "1 ms to an hour"));
        }
        if self.zone.as_deref() == Some("") {
            return Err(self.invalid("zone", "absent or not empty"));
        }
        self.health().check().map_err(|error| self.invalid(error.field, error.range))
    }

    pub(crate) fn health(&self) -> HealthConfig {
        HealthConfig {
            checks: Some(self.checks),
            outliers: self.outliers,
            slow_start: self.slow_start,
            panic_below: self.panic_below,
            endpoints_max: BACKENDS_MAX,
            seed: self.seed,
        }
    }

    pub(crate) fn invalid(&self, field: &'static str, range: &'static str) -> Error {
        let value: &dyn std::fmt::Debug = match field {
            "zone" => &self.zone.as_deref().unwrap_or_default(),
            "slow_start" => &self.slow_start,
            "ewma_decay" => &self.ewma_decay,
            _ if field.starts_with("checks.") => &self.checks,
            _ => &self.outliers,
        };
        Error::Config { field, range, value: format!("{value:?}") }
    }
}

impl Default for Config {
    fn default() -> Self {
        Policy::default().into()
    }
}

impl From<Policy> for Config {
    fn from(policy: Policy) -> Self {
        Self {
            policy,
            zone: None,
            zone_failover_below: Rate::percent(70),
            slow_start: Duration::ZERO,
            ewma_decay: Duration::from_secs(10),
            checks: CheckConfig::default(),
            outliers: OutlierConfig::default(),
            panic_below: Rate::ZERO,
            seed: None,
        }
    }
}

#[cfg(feature = "serde")]
fn duration<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    let text: String = serde::Deserialize::deserialize(deserializer)?;
    humantime::parse_duration(&text).map_err(serde::de::Error::custom)
}

pub(crate) const BACKENDS_MAX: usize = 100_000;
