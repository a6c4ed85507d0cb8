use std::time::Duration;

use quorate_driver::{Checkable, InvalidConfig};
#[cfg(feature = "serde")]
use quorate_resilience::deserialize_duration;
use quorate_resilience::retry::BudgetConfig;

use crate::{Config, Policy};

/// Configuration for a [`Client`](super::Client). A [`Policy`] or [`Config`] converts into one with the other
/// defaults.
///
/// With serde, each field is optional, unknown fields are errors, and durations are text such as `"250ms"`.
///
/// The [manual](crate::manual::client#timeouts-and-retries) shows how the timeouts work together.
#[derive(Clone, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize), serde(default, deny_unknown_fields))]
#[non_exhaustive]
pub struct ClientConfig {
    /// The policy, outlier detection and the timing of health checks.
    pub balancer: Config,
    /// Maximum attempts including the first, at least 1. Leaving an unreachable backend for an untried one
    /// uses none. Default: 3.
    pub attempts: u32,
    /// Time for the whole call, 1 ms to 1 day: the upload, all attempts and the response body. A request's
    /// own timeout or `grpc-timeout` replaces it.
    ///
    /// Default: none. A call then waits for its response head for 30 s after its upload last advanced, or for
    /// `attempt_timeout` if that is longer. A gRPC call then has no limit.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "some_duration"))]
    pub timeout: Option<Duration>,
    /// How long a backend may be silent before the response head, or within a body of known length, 1 ms to 1
    /// day. The attempt is then cancelled. A shorter one leaves a frozen backend sooner, but also a slow one.
    ///
    /// Default: none. A slow read is then hedged, and a write has the call's whole time.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "some_duration"))]
    pub attempt_timeout: Option<Duration>,
    /// Time to resolve, connect and finish the TLS handshake, 1 ms to 1 day. At most half of
    /// `attempt_timeout` is used. Your own transport has its own setting. Default: 3 s.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "deserialize_duration"))]
    pub connect_timeout: Duration,
    /// How long a response body of unknown length may be silent, up to 1 day. Default: zero, which allows any
    /// pause, as event streams need.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "deserialize_duration"))]
    pub stream_idle_timeout: Duration,
    /// How long an HTTP/2 connection may be silent before a ping, 10 s to 1 day. Its streams fail unless the
    /// server answers within 20 s. One without streams is closed after 90 s. Zero sends no pings. Your own
    /// transport has its own setting. Default: 5 minutes, the shortest that gRPC servers accept by default.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "deserialize_duration"))]
    pub keepalive_interval: Duration,
    /// The retry budget. A retry or hedge of a request that may have reached a server is charged to it, apart
    /// from the first failover after a broken connection. While no backend is in service, the retry of an
    /// unsent request is charged too.
    pub budget: BudgetConfig,
    /// Bytes of each request body that are kept for retries. A longer body is sent, but only once. Default: 1
    /// MiB.
    pub replay_limit: usize,
    /// An idempotent request's response of at most this `Content-Length` is read before it is returned, so
    /// that a truncated one is retried. Default: 64 KiB.
    pub response_buffer: usize,
}

const DEFAULT_HEAD_TIMEOUT: Duration = Duration::from_secs(30);
const DAY: Duration = Duration::from_secs(24 * 3600);

impl ClientConfig {
    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// The first value that is out of range.
    pub fn check(&self) -> Result<(), InvalidConfig> {
        let tick = Duration::from_millis(1);
        let keepalive = if self.keepalive_interval.is_zero() { DAY } else { self.keepalive_interval };
        for (field, value, least, range) in [
            ("timeout", self.timeout.unwrap_or(DAY), tick, "1 ms to a day"),
            ("attempt_timeout", self.attempt_timeout.unwrap_or(DAY), tick, "1 ms to a day"),
            ("connect_timeout", self.connect_timeout, tick, "1 ms to a day"),
            ("stream_idle_timeout", self.stream_idle_timeout, Duration::ZERO, "at most a day"),
            ("keepalive_interval", keepalive, Duration::from_secs(10), "zero, or 10 s to a day"),
        ] {
            InvalidConfig::require((least..=DAY).contains(&value), field, value, range)?;
        }
        InvalidConfig::require(self.attempts > 0, "attempts", self.attempts, "at least 1")?;
        self.budget.check().map_err(|error| error.within("budget"))?;
        self.balancer.check().map_err(|error| error.within("balancer"))
    }

    /// How long a call without a limit waits for its response head.
    pub(super) fn head_timeout(&self) -> Duration {
        DEFAULT_HEAD_TIMEOUT.max(self.attempt_timeout.unwrap_or_default())
    }

    /// How long a backend or service discovery may take before the wait counts as its failure.
    pub(super) fn patience(&self) -> Duration {
        self.attempt_timeout.unwrap_or(Duration::from_secs(10))
    }
}

impl Checkable for ClientConfig {
    fn check(&self) -> Result<(), InvalidConfig> {
        Self::check(self)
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
            timeout: None,
            attempt_timeout: None,
            connect_timeout: Duration::from_secs(3),
            stream_idle_timeout: Duration::ZERO,
            keepalive_interval: Duration::from_secs(300),
            budget: BudgetConfig::default(),
            replay_limit: 1 << 20,
            response_buffer: 64 << 10,
        }
    }
}

#[cfg(feature = "serde")]
fn some_duration<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    deserialize_duration(deserializer).map(Some)
}
