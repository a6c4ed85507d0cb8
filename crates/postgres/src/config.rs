use std::time::Duration;

#[cfg(feature = "serde")]
use quorate_core::config::duration;
use quorate_core::{Checkable, InvalidConfig};

/// The settings of a [`Postgres`](crate::Postgres).
#[derive(Clone, Debug)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Deserialize, serde::Serialize),
    serde(default, deny_unknown_fields)
)]
#[non_exhaustive]
pub struct Config {
    /// The schema for the tables, which holds nothing else: 1 to 63 ASCII letters, digits, `-` and `_`.
    /// Default `quorate`.
    pub schema: String,
    /// How long a call may take, with its waits for a connection, a lock or a restarting server: 100 ms to an
    /// hour. A call that was queued behind a batch can take twice as long. Default 30 s.
    #[cfg_attr(feature = "serde", serde(with = "duration"))]
    pub timeout: Duration,
    /// How often an idle consumer looks for messages: 10 ms to a minute. Retries and delayed messages are up
    /// to this late, and so are all messages without notifications. Default 500 ms.
    #[cfg_attr(feature = "serde", serde(with = "duration"))]
    pub poll_interval: Duration,
    /// Whether to wake other processes with `NOTIFY`, and to `LISTEN` on one more connection. Turn it off
    /// behind a transaction pooler, which delivers no notifications. Default on.
    pub notify: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            schema: "quorate".into(),
            timeout: Duration::from_secs(30),
            poll_interval: Duration::from_millis(500),
            notify: true,
        }
    }
}

impl Checkable for Config {
    fn check(&self) -> Result<(), InvalidConfig> {
        let Self { schema, timeout, poll_interval, .. } = self;
        let is_name = schema.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        let is_reserved =
            schema.starts_with("pg_") || ["public", "information_schema"].contains(&schema.as_str());
        let allowed = "1 to 63 ASCII letters, digits, `-` and `_`, but not `public` or a system schema";
        InvalidConfig::require(
            is_name && !is_reserved && (1..=63).contains(&schema.len()),
            "schema",
            schema,
            allowed,
        )?;
        InvalidConfig::require(
            (100..=3_600_000).contains(&timeout.as_millis()),
            "timeout",
            timeout,
            "100ms to 1h",
        )?;
        InvalidConfig::require(
            (10..=60_000).contains(&poll_interval.as_millis()),
            "poll_interval",
            poll_interval,
            "10ms to 1m",
        )
    }
}
