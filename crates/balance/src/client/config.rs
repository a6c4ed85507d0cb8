use std::time::Duration;

use quorate_driver::{Checkable, InvalidConfig};
use quorate_resilience::retry::BudgetConfig;

use crate::{Config, Error, Policy};

/// Configuration for a [`Client`](super::Client). A [`Policy`] or [`Config`] converts into one with the other
/// defaults.
///
/// With serde, each field is optional, unknown fields are errors, and durations are text such as `"250ms"`.
///
/// The [manual](crate::manual::client#timeouts-and-retries) shows how the timeouts work together.
#[derive(Clone, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize), serde(from = "file::File"))]
#[non_exhaustive]
pub struct ClientConfig {
    /// The policy, outlier detection and the timing of health checks.
    pub balancer: Config,
    /// Maximum attempts including the first, at least 1. Leaving an unreachable backend for an untried one
    /// uses none. Default: 3.
    pub attempts: u32,
    /// Time for all attempts to get a response head, 1 ms to 1 day. It starts again while a request body is
    /// uploaded, but not for a repeat. A request's `grpc-timeout` replaces it, and covers the response body
    /// too. Default: 30 s, or `attempt_timeout` if that is longer, and none for gRPC.
    ///
    /// Assigning it 30 s changes nothing. To limit gRPC calls to exactly 30 s, use a file or the
    /// [builder](super::Builder::timeout).
    pub timeout: Duration,
    /// How long a backend may be silent before the response head, or within a body of known length, 1 ms to 1
    /// day. The attempt is then cancelled. A shorter one leaves a frozen backend sooner, but also a slow one.
    ///
    /// By default there is none, and slow attempts are hedged. The field then holds 10 s, so assigning it 10
    /// s changes nothing. To cancel attempts after exactly 10 s, use a file or the
    /// [builder](super::Builder::attempt_timeout).
    pub attempt_timeout: Duration,
    /// Time to resolve, connect and finish the TLS handshake, 1 ms to 1 day. At most half of
    /// `attempt_timeout` is used. Your own transport has its own setting. Default: 3 s.
    pub connect_timeout: Duration,
    /// How long a response body of unknown length may be silent, up to 1 day. Default: zero, which allows any
    /// pause, as event streams need.
    pub stream_idle_timeout: Duration,
    /// How long an HTTP/2 connection may be silent before a ping, 10 s to 1 day. Its streams fail unless the
    /// server answers within 20 s. One without streams is closed after 90 s. Zero sends no pings. Your own
    /// transport has its own setting. Default: 5 minutes, the shortest that gRPC servers accept by default.
    pub keepalive_interval: Duration,
    /// The retry budget. Each retry or hedge of a request that may have reached a server is charged to it.
    /// While no backend is in service, each retry is.
    pub budget: BudgetConfig,
    /// Bytes of each request body that are kept for retries. A longer body is sent, but only once. Default: 1
    /// MiB.
    pub replay_limit: usize,
    /// An idempotent request's response of at most this `Content-Length` is read before it is returned, so
    /// that a truncated one is retried. Default: 64 KiB.
    pub response_buffer: usize,
    pub(super) chosen: Chosen,
}

/// The timeouts that the user has set. It does not make configs unequal.
#[derive(Clone, Copy, Eq, Debug, Default)]
pub(super) struct Chosen {
    pub(super) timeout: bool,
    pub(super) attempt_timeout: bool,
}

impl PartialEq for Chosen {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

const DAY: Duration = Duration::from_secs(24 * 3600);

impl ClientConfig {
    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Config`] for the first value that is out of range.
    pub fn check(&self) -> Result<(), Error> {
        let tick = Duration::from_millis(1);
        let keepalive = if self.keepalive_interval.is_zero() { DAY } else { self.keepalive_interval };
        for (field, value, least, range) in [
            ("timeout", self.timeout, tick, "1 ms to a day"),
            ("attempt_timeout", self.attempt_timeout, tick, "1 ms to a day"),
            ("connect_timeout", self.connect_timeout, tick, "1 ms to a day"),
            ("stream_idle_timeout", self.stream_idle_timeout, Duration::ZERO, "at most a day"),
            ("keepalive_interval", keepalive, Duration::from_secs(10), "zero, or 10 s to a day"),
        ] {
            if !(least..=DAY).contains(&value) {
                return Err(Error::Config { field, range, value: format!("{value:?}") });
            }
        }
        if self.attempts == 0 {
            return Err(Error::Config { field: "attempts", range: "at least 1", value: "0".into() });
        }
        self.budget.check().map_err(Error::from_health)?;
        self.balancer.check()
    }

    /// Notes the fields that the user has changed, and lets a long attempt timeout extend the default call
    /// timeout.
    pub(super) fn resolve_timeouts(&mut self) {
        let default = Self::default();
        self.chosen.timeout |= self.timeout != default.timeout;
        self.chosen.attempt_timeout |= self.attempt_timeout != default.attempt_timeout;
        if !self.chosen.timeout {
            self.timeout = self.timeout.max(self.attempt_timeout);
        }
    }

    /// The attempt timeout, if the user has set one.
    pub(super) fn user_attempt_timeout(&self) -> Option<Duration> {
        self.chosen.attempt_timeout.then_some(self.attempt_timeout)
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
            keepalive_interval: Duration::from_secs(300),
            budget: BudgetConfig::default(),
            replay_limit: 1 << 20,
            response_buffer: 64 << 10,
            chosen: Chosen::default(),
        }
    }
}

#[cfg(feature = "serde")]
mod file {
    use quorate_resilience::deserialize_duration;
    use serde::{Deserialize, Deserializer};

    use super::{BudgetConfig, Chosen, ClientConfig, Config, Duration};

    /// The fields that a file sets.
    #[derive(Default, Deserialize)]
    #[serde(default, deny_unknown_fields, rename = "ClientConfig")]
    pub(super) struct File {
        balancer: Config,
        attempts: Option<u32>,
        #[serde(deserialize_with = "duration")]
        timeout: Option<Duration>,
        #[serde(deserialize_with = "duration")]
        attempt_timeout: Option<Duration>,
        #[serde(deserialize_with = "duration")]
        connect_timeout: Option<Duration>,
        #[serde(deserialize_with = "duration")]
        stream_idle_timeout: Option<Duration>,
        #[serde(deserialize_with = "duration")]
        keepalive_interval: Option<Duration>,
        budget: BudgetConfig,
        replay_limit: Option<usize>,
        response_buffer: Option<usize>,
    }

    fn duration<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
        deserialize_duration(deserializer).map(Some)
    }

    impl From<File> for ClientConfig {
        fn from(file: File) -> Self {
            let default = Self::default();
            Self {
                balancer: file.balancer,
                attempts: file.attempts.unwrap_or(default.attempts),
                timeout: file.timeout.unwrap_or(default.timeout),
                attempt_timeout: file.attempt_timeout.unwrap_or(default.attempt_timeout),
                connect_timeout: file.connect_timeout.unwrap_or(default.connect_timeout),
                stream_idle_timeout: file.stream_idle_timeout.unwrap_or(default.stream_idle_timeout),
                keepalive_interval: file.keepalive_interval.unwrap_or(default.keepalive_interval),
                budget: file.budget,
                replay_limit: file.replay_limit.unwrap_or(default.replay_limit),
                response_buffer: file.response_buffer.unwrap_or(default.response_buffer),
                chosen: Chosen {
                    timeout: file.timeout.is_some(),
                    attempt_timeout: file.attempt_timeout.is_some(),
                },
            }
        }
    }
}
