//! The settings of the JetStream store and of its streams.

use std::fmt::Debug;
use std::time::Duration;

use quorate_core::{Checkable, InvalidConfig};
use quorate_messaging::nats::api::StreamConfig;
use serde_json::json;

use crate::Error;

/// The settings of a [`JetStream`](super::JetStream) store.
///
/// With the `serde` feature it is read from the fields `name`, which is required, `timeout` (text such as
/// `"30s"`), `replicas` and `bytes_max`. An unknown field is an error.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize), serde(deny_unknown_fields))]
pub struct JetStreamConfig {
    pub(super) name: String,
    #[cfg_attr(
        feature = "serde",
        serde(default = "default_timeout", with = "quorate_core::config::duration")
    )]
    pub(super) timeout: Duration,
    replicas: Option<usize>,
    bytes_max: Option<u64>,
}

const fn default_timeout() -> Duration {
    Duration::from_secs(30)
}

impl Checkable for JetStreamConfig {
    fn check(&self) -> Result<(), InvalidConfig> {
        self.violation()
            .map_or(Ok(()), |(field, value, allowed)| Err(InvalidConfig::new(field, value, allowed)))
    }
}

impl JetStreamConfig {
    /// A store with this name: 1 to 64 of `a-z`, `A-Z`, `0-9` and `-`.
    ///
    /// It uses the JetStream streams `NAME` and `NAME_values`, and the subjects `cqrs.NAME.>`.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), timeout: default_timeout(), replicas: None, bytes_max: None }
    }

    /// Sets the number of servers that store each commit: 1 to 5. With 3, one server can fail.
    ///
    /// By default, a new store has 3 on a cluster and 1 on a single server, and an existing store may have
    /// any number.
    #[must_use]
    pub fn with_replicas(self, replicas: usize) -> Self {
        Self { replicas: Some(replicas), ..self }
    }

    /// Sets how long a request is retried: above zero and up to an hour. Default: 30 s.
    ///
    /// With a timeout shorter than a leader election, which can take 10 s, calls fail during one.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets the size limit of a new store: at least 1 MiB. Appends beyond it fail with [`Error::Full`].
    /// Default: none.
    ///
    /// A NATS account with `max_bytes_required` needs it, and reserves it for each of the two streams. An
    /// existing store keeps its limit, which is the `max_bytes` of its streams.
    #[must_use]
    pub fn with_bytes_max(self, bytes_max: u64) -> Self {
        Self { bytes_max: Some(bytes_max), ..self }
    }

    pub(super) fn validate(&self) -> Result<(), Error> {
        let Some((field, value, allowed)) = self.violation() else { return Ok(()) };
        Err(Error::Invalid { field, reason: format!("{value:?} is not {allowed}") })
    }

    /// The first field that is out of range, its value and what it allows.
    fn violation(&self) -> Option<(&'static str, &dyn Debug, &'static str)> {
        let Self { name, timeout, replicas, bytes_max } = self;
        let plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        if !plain || !(1..=64).contains(&name.len()) {
            Some(("name", name, "1 to 64 of a-z, A-Z, 0-9 and `-`"))
        } else if let Some(replicas @ (0 | 6..)) = replicas {
            Some(("replicas", replicas, "1 to 5"))
        } else if timeout.is_zero() || *timeout > Duration::from_secs(3600) {
            Some(("timeout", timeout, "above zero and up to an hour"))
        } else if let Some(bytes @ ..0x10_0000) = bytes_max {
            Some(("bytes_max", bytes, "at least 1 MiB"))
        } else {
            None
        }
    }

    pub(super) fn subject(&self, kind: &str, rest: &str) -> String {
        format!("cqrs.{}.{kind}.{rest}", self.name)
    }

    pub(super) fn values_stream(&self) -> String {
        format!("{}_values", self.name)
    }

    pub(super) fn streams(&self) -> [StreamConfig; 2] {
        let stream = |name, kind| StreamConfig {
            description: MARKER.to_owned(),
            num_replicas: self.replicas.unwrap_or(0),
            max_bytes: self.bytes_max.map_or(-1, |bytes| bytes.try_into().unwrap_or(i64::MAX)),
            ..StreamConfig::new(name, vec![self.subject(kind, ">")])
        };
        let source = self.subject("events", ">");
        let destination = self.subject("stored", ">");
        let events = StreamConfig {
            discard: "new".to_owned(),
            deny_delete: true,
            deny_purge: true,
            duplicate_window: Duration::from_secs(120).as_nanos() as u64,
            republish: json!({ "src": source, "dest": destination, "headers_only": true }),
            ..stream(self.name.clone(), "events")
        };
        [events, StreamConfig { max_msgs_per_subject: 1, ..stream(self.values_stream(), "values") }]
    }
}

/// Checks that an existing stream can be used in place of the wanted one. Operators may add size limits.
pub(super) fn check(wanted: &StreamConfig, found: &StreamConfig) -> Result<(), Error> {
    let duration = |nanos| format!("{:?}", Duration::from_nanos(nanos));
    let settings = |config: &StreamConfig| {
        [
            ("description", format!("{:?}", config.description)),
            ("subjects", format!("{:?}", config.subjects)),
            ("num_replicas", if wanted.num_replicas == 0 { 0 } else { config.num_replicas }.to_string()),
            ("storage", config.storage.clone()),
            ("retention", config.retention.clone()),
            ("discard", config.discard.clone()),
            ("max_age", duration(config.max_age)),
            ("max_msgs_per_subject", config.max_msgs_per_subject.max(0).to_string()),
            ("duplicate_window", duration(config.duplicate_window.min(wanted.duplicate_window))),
        ]
    };
    match settings(wanted).into_iter().zip(settings(found)).find(|(wanted, found)| wanted != found) {
        Some(((field, needed), (_, value))) => {
            let reason =
                format!("the JetStream stream {} has {value}, but this store needs {needed}", found.name);
            Err(Error::Invalid { field, reason })
        }
        None => Ok(()),
    }
}

const MARKER: &str = "quorate-cqrs 1";
