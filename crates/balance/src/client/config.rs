use std::time::Duration;

use quorate_driver::{Checkable, InvalidConfig};
use quorate_resilience::BudgetConfig;
#[cfg(feature = "serde")]
use quorate_resilience::deserialize_duration;

use crate::{Config, Error, Policy};

/// Configuration for a [`Client`](super::Client). A [`Policy`] or [`Config`] converts into one with the other defaults.
///
/// With serde, each field is optional, unknown fields are errors, and durations are text such as `"250ms"`.
#[derive(Clone, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize), serde(default, deny_unknown_fields))]
#[non_exhaustive]
pub struct ClientConfig {
    /// The policy, outlier detection and the timing of health checks.
    pub balancer: Config,
    /// Maximum attempts including the first, at least 1. Default: 3.
    pub attempts: u32,
    /// Time for all attempts to get a response head, 1 ms to 1 day. It starts again with each frame of a streamed request
    /// body. A request's `grpc-timeout` replaces it, and covers the response body too. Default: 30 s.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "deserialize_duration"))]
    pub timeout: Duration,
    /// How long a backend may be silent before the response head, or within a body of known length, 1 ms to 1 day. A
    /// shorter one leaves a frozen backend sooner, but also a slow one. It does not end a gRPC call that has a deadline and
    /// cannot be retried. Default: 10 s.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "deserialize_duration"))]
    pub attempt_timeout: Duration,
    /// Time to resolve, connect and finish the TLS handshake, 1 ms to 1 day. At most half of `attempt_timeout` is used.
    /// Your own transport has its own setting. Default: 3 s.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "deserialize_duration"))]
    pub connect_timeout: Duration,
    /// How long a response body of unknown length may be silent, up to 1 day. Default: zero, which allows any pause, as
    /// event streams need.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "deserialize_duration"))]
    pub stream_idle_timeout: Duration,
    /// The retry budget. A retry on an untried backend whose latest attempt did not fail is free, so the budget limits the
    /// load on failing backends but does not stop failover.
    pub budget: BudgetConfig,
    /// Bytes of each request body that are kept for retries. A longer body is sent, but only once. Default: 1 MiB.
    pub replay_limit: usize,
    /// An idempotent request's response of at most this `Content-Length` is read before it is returned, so that a
    /// truncated one is retried. Default: 64 KiB.
    pub response_buffer: usize,
}

impl ClientConfig {
    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Config`] for the first value that is out of range.
    pub fn check(&self) -> Result<(), Error> {
        let (tick, day) = (Duration::from_millis(1), Duration::from_secs(24 * 3600));
        for (field, value, least, range) in [
            ("timeout", self.timeout, tick, "1 ms to a day"),
            ("attempt_timeout", self.attempt_timeout, tick, "1 ms to a day"),
            ("connect_timeout", self.connect_timeout, tick, "1 ms to a day"),
            ("stream_idle_timeout", self.stream_idle_timeout, Duration::ZERO, "at most a day"),
        ] {
            if !(least..=day).contains(&value) {
                return Err(Error::Config { field, range, value: format!("{value:?}") });
            }
        }
        if self.attempts == 0 {
            return Err(Error::Config { field: "attempts", range: "at least 1", value: "0".into() });
        }
        self.budget.check().map_err(Error::from_health)?;
        self.balancer.check()
    }
}

impl Checkable for ClientConfig {
    fn check(&self) -> Result<(), InvalidConfig> {
        Checkable::check(&self.balancer).map_err(|error| error.within("balancer"))?;
        self.budget
            .check()
            .map_err(|error| Error::from_health(error).into_invalid_config().within("budget"))?;
        Self::check(self).map_err(Error::into_invalid_config)
    }
}

impl Default for ClientConfig {
    fn default() -> Self {
        Config::default().into()
    }
}

impl From<Policy> for ClientConfig {
    fn from(policy: Policy) -> Self {
        Config::from(policy).into()
    }
}

impl From<Config> for ClientConfig {
    fn from(balancer: Config) -> Self {
        Self {
            balancer,
            attempts: 3,
            timeout: Duration::from_secs(30),
            attempt_timeout: Duration::from_secs(10),
            connect_timeout: Duration::from_secs(3),
            stream_idle_timeout: Duration::ZERO,
            budget: BudgetConfig::default(),
            replay_limit: 1 << 20,
            response_buffer: 64 << 10,
        }
    }
}
