//! The timeouts and limits of a client and of a server.

use std::time::Duration;

#[cfg(feature = "serde")]
use quorate_core::config::duration;
use quorate_core::{Checkable, InvalidConfig};

/// The settings of a [`Client`](super::Client).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Deserialize, serde::Serialize),
    serde(default, deny_unknown_fields)
)]
#[non_exhaustive]
pub struct ClientConfig {
    /// The servers' [`Config::group`](crate::Config::group()). Default 0.
    pub group: u64,
    /// How long a call retries: 1 ms to an hour. Keep it below half of the servers' `session_timeout`.
    /// Default 15 s.
    #[cfg_attr(feature = "serde", serde(with = "duration"))]
    pub timeout: Duration,
    /// How long a silent server has before the client tries another: 1 ms to an hour. It doubles when a call
    /// has waited that long, so that a slow link still works. Default 1 s.
    #[cfg_attr(feature = "serde", serde(with = "duration"))]
    pub attempt_timeout: Duration,
    /// The most commands and queries in flight, 1 to 65,536. Further ones wait, within their `timeout`. Each
    /// concurrent command holds a session. Default 256.
    pub calls_max: usize,
    /// The most streams that wait on the server, 1 to 65,536. Up to 256 subscriptions share one. Further
    /// streams poll ten times a second. With `calls_max` and 32 more, it should fit the server's limit of
    /// calls from one peer. Default 192.
    pub subscriptions_max: usize,
}

impl ClientConfig {
    /// Sets [`group`](Self::group).
    #[must_use]
    pub fn with_group(self, group: u64) -> Self {
        Self { group, ..self }
    }

    /// Sets [`timeout`](Self::timeout).
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }
}

impl Default for ClientConfig {
    fn default() -> Self {
        let timeout = Duration::from_secs(15);
        let attempt_timeout = Duration::from_secs(1);
        Self { group: 0, timeout, attempt_timeout, calls_max: 256, subscriptions_max: 192 }
    }
}

impl Checkable for ClientConfig {
    fn check(&self) -> Result<(), InvalidConfig> {
        for (field, time) in [("timeout", self.timeout), ("attempt_timeout", self.attempt_timeout)] {
            let allowed = Duration::from_millis(1)..=Duration::from_secs(3600);
            InvalidConfig::require(allowed.contains(&time), field, time, "1ms to 1h")?;
        }
        check_counts(self.calls_max, self.subscriptions_max)
    }
}

/// The settings of a [`Server`](super::Server). The limits apply to each client, which is a node ID.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Deserialize, serde::Serialize),
    serde(default, deny_unknown_fields)
)]
#[non_exhaustive]
pub struct ServerConfig {
    /// Whether clients may change the members, move the leader, and take snapshots and backups. One with a
    /// client's credential also needs `Access::Administer`. Default off.
    pub admin: bool,
    /// The most calls in progress, 1 to 65,536, and as many urgent commands. The client retries a further one
    /// after a pause. Default 256.
    pub calls_max: usize,
    /// The most bytes of requests in progress, at least 1. A larger request is accepted alone. Default 16
    /// MiB.
    pub bytes_max: usize,
    /// The most waiting streams of subscriptions, 1 to 65,536. Default 256.
    pub subscriptions_max: usize,
}

impl ServerConfig {
    /// Turns on [`admin`](Self::admin).
    #[must_use]
    pub fn with_admin(self) -> Self {
        Self { admin: true, ..self }
    }
}

impl Default for ServerConfig {
    fn default() -> Self {
        Self { admin: false, calls_max: 256, bytes_max: 16 << 20, subscriptions_max: 256 }
    }
}

impl Checkable for ServerConfig {
    fn check(&self) -> Result<(), InvalidConfig> {
        InvalidConfig::require(self.bytes_max > 0, "bytes_max", self.bytes_max, "at least 1")?;
        check_counts(self.calls_max, self.subscriptions_max)
    }
}

fn check_counts(calls: usize, subscriptions: usize) -> Result<(), InvalidConfig> {
    let check =
        |field, count| InvalidConfig::require((1..=1 << 16).contains(&count), field, count, "1 to 65536");
    check("calls_max", calls).and(check("subscriptions_max", subscriptions))
}
