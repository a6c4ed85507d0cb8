//! The form of the settings in a config file.

use std::time::Duration;

use quorate_core::config::duration;
use quorate_core::{Checkable, InvalidConfig};
use serde::{Deserialize, Serialize};

use super::{GroupConfig, Order, Overflow, Retention, Start, TopicConfig};

/// The settings of a queue, or of a topic and one group, as read from a config file.
///
/// Each field is optional, an unknown field is an error, and durations are text such as `"250ms"`. On their
/// own, [`TopicConfig`] and [`GroupConfig`] have serde's derived form, which needs each field.
///
/// ```
/// use quorate_messaging::handle::Checkable;
/// use quorate_messaging::settings::QueueConfig;
///
/// let text = r#"{ "topic": { "age_max": "7days" }, "group": { "order": "PerKey", "backoff_min": "250ms" } }"#;
/// let config: QueueConfig = serde_json::from_str(text)?;
/// config.check()?; // Then pass `config.topic` and `config.group` to `Queue::open_with`.
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct QueueConfig {
    /// What is stored.
    #[serde(with = "TopicFields")]
    pub topic: TopicConfig,
    /// How it is delivered.
    #[serde(with = "GroupFields")]
    pub group: GroupConfig,
}

impl Checkable for QueueConfig {
    fn check(&self) -> Result<(), InvalidConfig> {
        self.topic.check().map_err(|error| error.within("topic"))?;
        self.group.check().map_err(|error| error.within("group"))
    }
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "TopicConfig", default = "TopicConfig::default", deny_unknown_fields)]
struct TopicFields {
    retention: Retention,
    messages_max: u64,
    bytes_max: u64,
    #[serde(with = "duration::option")]
    age_max: Option<Duration>,
    overflow: Overflow,
    message_bytes_max: u64,
    #[serde(with = "duration")]
    dedup_window: Duration,
    dedup_ids_max: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "GroupConfig", default = "GroupConfig::default", deny_unknown_fields)]
struct GroupFields {
    filter: String,
    start: Start,
    order: Order,
    #[serde(with = "duration")]
    visibility_timeout: Duration,
    deliveries_max: u32,
    #[serde(with = "duration")]
    backoff_min: Duration,
    #[serde(with = "duration")]
    backoff_max: Duration,
    pending_max: u32,
    dead_letters_max: u32,
}
