use std::time::Duration;

use quorate_driver::InvalidConfig;
use quorate_resilience::Rate;
use quorate_resilience::health::{CheckConfig, HealthConfig, OutlierConfig};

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
    /// Power of two choices by latency times requests in flight. The latency estimate is a moving average
    /// that jumps to each new peak. A failure at least doubles it, and it rises while requests hang.
    PeakEwma,
    /// Session affinity on a consistent hash ring; see
    /// [`Balancer::pick_by_key`](crate::Balancer::pick_by_key). Requests without a key use
    /// [`PowerOfTwo`](Self::PowerOfTwo).
    #[doc(alias("sticky sessions", "ring hash", "consistent hashing"))]
    Affinity,
}

/// Configuration for a [`Balancer`](crate::Balancer). A [`Policy`] converts into one with the other defaults.
///
/// With serde, each field is optional, unknown fields are errors, durations are text such as `"250ms"`, and
/// fractions are text such as `"70%"`.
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
    #[cfg_attr(feature = "serde", serde(deserialize_with = "fields::policy"))]
    pub policy: Policy,
    /// The caller's zone. Its backends are preferred; the others take retries and failover. Default: none.
    #[doc(alias("locality"))]
    #[cfg_attr(feature = "serde", serde(deserialize_with = "fields::zone"))]
    pub zone: Option<String>,
    /// All zones share the requests while less than this fraction of the local zone's weight is healthy. A
    /// low value saves cross-zone traffic but loads the remaining local backends more. Default: 70 %.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "fields::zone_failover_below"))]
    pub zone_failover_below: Rate,
    /// Time for a new, recovered or resumed backend to ramp from 10 % to its full weight, up to 1 hour.
    /// Backends that are added to an empty list start at full weight. Default: zero, which disables slow
    /// start.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "fields::slow_start"))]
    pub slow_start: Duration,
    /// Time constant of [`Policy::PeakEwma`], 1 ms to 1 hour. With a shorter one, a backend that was slow is
    /// tried again sooner. Default: 10 s.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "fields::ewma_decay"))]
    pub ewma_decay: Duration,
    /// Timing of active health checks. Only [`with_health_check`](crate::Balancer::with_health_check) uses
    /// it.
    pub checks: CheckConfig,
    /// Passive outlier detection, from the results that picks record. By default, five consecutive failures
    /// eject a backend for 30 s, and at most 10 % of the backends, or one, are ejected at once. Any further
    /// such backend gets a tenth of its weight until a request succeeds. The last usable backend is not
    /// ejected.
    pub outliers: OutlierConfig,
    /// How long a backend may answer nothing, while others answer, before requests that their callers
    /// drop count as its failures. Only time in which such a request waits counts. Zero disables
    /// the rule. Default: 1 s.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "fields::silence_max"))]
    pub silence_max: Duration,
    /// Panic threshold: while a smaller fraction of the backends is healthy, health is ignored. Default:
    /// zero, which disables it.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "fields::panic_below"))]
    pub panic_below: Rate,
    /// RNG seed. Default: `None`, a random seed, so that processes do not pick in step. Set it in tests.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "fields::seed"))]
    pub seed: Option<u64>,
    /// The value of the label `balancer` in metrics. Give each balancer in a process its own. Default:
    /// `"default"`.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "fields::name"))]
    pub name: String,
}

impl Config {
    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// The first value that is out of range.
    pub fn check(&self) -> Result<(), InvalidConfig> {
        let is_allowed = (Duration::from_millis(1)..=Duration::from_secs(3600)).contains(&self.ewma_decay);
        InvalidConfig::require(is_allowed, "ewma_decay", self.ewma_decay, "1 ms to an hour")?;
        if self.zone.as_deref() == Some("") {
            return Err(InvalidConfig::new("zone", "", "a name or absent"));
        }
        self.health().check()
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
}

impl quorate_driver::Checkable for Config {
    fn check(&self) -> Result<(), InvalidConfig> {
        Self::check(self)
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
            silence_max: Duration::from_secs(1),
            panic_below: Rate::ZERO,
            seed: None,
            name: "default".to_owned(),
        }
    }
}

/// Readers whose errors name the field, which formats such as JSON do not do.
#[cfg(feature = "serde")]
mod fields {
    use quorate_resilience::deserialize_duration;
    use serde::de::{Deserialize, Deserializer, Error};

    use super::{Duration, Policy, Rate};

    pub(super) fn policy<'de, D: Deserializer<'de>>(input: D) -> Result<Policy, D::Error> {
        named("policy", Deserialize::deserialize(input))
    }

    pub(super) fn zone<'de, D: Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
        named("zone", Deserialize::deserialize(input))
    }

    pub(super) fn zone_failover_below<'de, D: Deserializer<'de>>(input: D) -> Result<Rate, D::Error> {
        named("zone_failover_below", Deserialize::deserialize(input))
    }

    pub(super) fn slow_start<'de, D: Deserializer<'de>>(input: D) -> Result<Duration, D::Error> {
        named("slow_start", deserialize_duration(input))
    }

    pub(super) fn ewma_decay<'de, D: Deserializer<'de>>(input: D) -> Result<Duration, D::Error> {
        named("ewma_decay", deserialize_duration(input))
    }

    pub(super) fn silence_max<'de, D: Deserializer<'de>>(input: D) -> Result<Duration, D::Error> {
        named("silence_max", deserialize_duration(input))
    }

    pub(super) fn panic_below<'de, D: Deserializer<'de>>(input: D) -> Result<Rate, D::Error> {
        named("panic_below", Deserialize::deserialize(input))
    }

    pub(super) fn seed<'de, D: Deserializer<'de>>(input: D) -> Result<Option<u64>, D::Error> {
        named("seed", Deserialize::deserialize(input))
    }

    pub(super) fn name<'de, D: Deserializer<'de>>(input: D) -> Result<String, D::Error> {
        named("name", Deserialize::deserialize(input))
    }

    fn named<T, E: Error>(field: &str, value: Result<T, E>) -> Result<T, E> {
        value.map_err(|error| E::custom(format_args!("`{field}`: {}", error.to_string().trim_end())))
    }
}

pub(crate) const BACKENDS_MAX: usize = 100_000;
