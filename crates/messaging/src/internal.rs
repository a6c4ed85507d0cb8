//! The rules that `quorate-postgres` and `quorate-cqrs` share with this crate. Any release may change them.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::task::{AbortHandle, JoinError};
use tracing::Instrument;

use crate::broker::DeadLetter;
use crate::error::Result;
pub use crate::json::{decode_json, encode_json};
use crate::settings::{GroupConfig, TopicConfig};
use crate::stored::{StoredGroup, StoredTopic};
pub use crate::worker::current::{current_receipt, handler_time_left, note_acknowledgement};
use crate::{Error, error, subject};

pub fn check_name(field: &'static str, name: &str) -> Result<()> {
    subject::check_name(field, name)
}

pub fn check_topic_update(new: &TopicConfig, old: &TopicConfig, topic: &str) -> Result<()> {
    new.check_update(old, topic)
}

pub fn check_group_update(new: &GroupConfig, old: &GroupConfig, topic: &str, group: &str) -> Result<()> {
    new.check_update(old, topic, group)
}

pub fn check_group(topic: &TopicConfig, group: &GroupConfig, others: usize) -> Result<()> {
    topic.check_group(group, others)
}

pub fn topic_label(topic: &str) -> String {
    error::topic_label(topic)
}

pub fn group_label(topic: &str, group: &str) -> String {
    error::group_label(topic, group)
}

pub fn shorten(reason: &str) -> &str {
    DeadLetter::shorten(reason)
}

pub fn missing_dead_letter(topic: &str, group: &str, id: u64) -> Error {
    DeadLetter::missing(topic, group, id)
}

pub fn full_dead_letters(topic: &str, group: &str) -> Error {
    DeadLetter::full(topic, group)
}

pub fn encode_topic(config: &TopicConfig) -> String {
    serde_json::to_string(&StoredTopic(config.clone())).expect("settings are plain data")
}

pub fn decode_topic(json: &str) -> Result<TopicConfig> {
    serde_json::from_str(json).map(|StoredTopic(config)| config).map_err(Error::storage)
}

pub fn encode_group(config: &GroupConfig) -> String {
    serde_json::to_string(&StoredGroup(config.clone())).expect("settings are plain data")
}

pub fn decode_group(json: &str) -> Result<GroupConfig> {
    serde_json::from_str(json).map(|StoredGroup(config)| config).map_err(Error::storage)
}

pub const EXHAUSTED: &str = DeadLetter::EXHAUSTED;

pub fn postgres_schema<T>(topic: &crate::Topic<T>) -> Option<&str> {
    topic.broker.postgres_schema()
}

/// Runs `work` so that it goes on while the caller is not polled, and so releases the locks that it holds or
/// is handed.
///
/// The first poll is the caller's, which keeps the order of arrival, and needs no task if `work` need not
/// wait.
///
/// # Cancel safety
/// Dropping the future aborts `work`.
pub async fn in_abortable_task<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> std::result::Result<T, JoinError> {
    // The type is erased, because Tokio's task code is compiled again for each type of future.
    let mut work: BoxFuture<'static, T> = Box::pin(work);
    if let Some(output) = work.as_mut().now_or_never() {
        return Ok(output);
    }
    let task = tokio::spawn(work.in_current_span());
    let _abort = AbortOnDrop(task.abort_handle());
    task.await
}

struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}
