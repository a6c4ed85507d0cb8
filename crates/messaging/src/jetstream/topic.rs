use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_nats::HeaderMap;
use async_nats::jetstream::ErrorCode;
use futures_util::future::try_join_all;
use serde_json::{Value, json};

use tokio::time::{Instant, timeout};

use super::api::{Api, StreamState, refusal, unavailable};
use super::format;
use crate::error::{Error, Result, topic_label};
use crate::stored::StoredTopic;
use crate::{Message, Outcome, Overflow, Published, Retention, TopicConfig};

/// A topic: one stream of messages, and a side stream for its groups' dead letters and counters.
#[derive(Debug)]
pub(super) struct RemoteTopic {
    pub(super) api: Arc<Api>,
    pub(super) name: String,
    pub(super) stream: String,
    pub(super) side_stream: String,
    /// The start of all its subjects.
    pub(super) root: String,
    pub(super) rejected: AtomicU64,
    payload_max: u64,
    allowance: Mutex<Option<Allowance>>,
    /// Held by the one publisher that asks for a new allowance.
    renewal: tokio::sync::Mutex<()>,
}

/// What this process may publish before it asks the server again.
///
/// NATS 2.9 leaves its own overhead out when it admits a message under `max_bytes`, and then deletes the oldest
/// message to fit it in. So under `Overflow::Reject`, the client enforces the limit.
#[derive(Debug)]
struct Allowance {
    config: TopicConfig,
    bytes: u64,
    messages: u64,
    granted: Instant,
}

impl RemoteTopic {
    pub(super) fn new(api: Arc<Api>, name: &str) -> Self {
        let namespace = &api.config.namespace;
        Self {
            name: name.to_owned(),
            stream: format!("{namespace}~{name}"),
            side_stream: format!("{namespace}~{name}~side"),
            root: format!("{namespace}.{name}"),
            rejected: AtomicU64::new(0),
            payload_max: api.client.server_info().max_payload as u64,
            renewal: tokio::sync::Mutex::new(()),
            allowance: Mutex::new(None),
            api,
        }
    }

    pub(super) async fn create(&self, config: &TopicConfig) -> Result<()> {
        config.validate()?;
        let old = self.api.stream(&self.stream).await?.map(|info| info.config);
        let default_replicas = if self.api.client.server_info().cluster.is_some() { 3 } else { 1 };
        let replicas =
            self.api.config.replicas.or(old.as_ref().map(|old| old.num_replicas)).unwrap_or(default_replicas);
        let (root, description) = (&self.root, format::describe(&StoredTopic(config.clone()))?);
        if let Some(old) = &old {
            config.check_update(
                &format::settings::<StoredTopic>(&old.description, &self.stream)?.0,
                &self.name,
            )?;
            if old.description == description && old.num_replicas == replicas {
                return Ok(());
            }
        }
        let drops = config.overflow == Overflow::DropOldest;
        let limit = |value: u64| i64::try_from(value).unwrap_or(-1);
        // A lower limit would make the server delete the oldest messages, so clients enforce that instead.
        let held =
            old.as_ref().filter(|_| !drops).map_or(0, |old| u64::try_from(old.max_msgs).unwrap_or(u64::MAX));
        let side = json!({
            "name": self.side_stream,
            "subjects": [format!("{root}.dead.*"), format!("{root}.dropped.*")],
            "num_replicas": replicas,
            "storage": "file",
            "allow_rollup_hdrs": true,
        });
        let main = json!({
            "name": self.stream,
            "description": description,
            "subjects": [format!("{root}.log.>")],
            "num_replicas": replicas,
            "storage": "file",
            "retention": if config.retention == Retention::UntilAcked { "workqueue" } else { "limits" },
            "discard": if drops { "old" } else { "new" },
            "max_msgs": limit(config.messages_max.max(held)),
            "max_bytes": if drops { limit(config.bytes_max) } else { -1 },
            "max_age": config.age_max.unwrap_or_default().as_nanos() as u64,
            "duplicate_window": config.effective_dedup_window().as_nanos() as u64,
        });
        // The topic exists once its main stream does, so that comes last.
        let verb = if old.is_some() { "STREAM.UPDATE" } else { "STREAM.CREATE" };
        self.api.command(verb, &self.side_stream, side).await?;
        self.api.command(verb, &self.stream, main).await?;
        *self.allowance() = None;
        Ok(())
    }

    pub(super) async fn delete(&self) -> Result<()> {
        let found = self.load().await;
        if matches!(found, Ok(_) | Err(Error::NotFound { .. })) {
            self.api.command("STREAM.DELETE", &self.stream, Value::Null).await?;
            self.api.command("STREAM.DELETE", &self.side_stream, Value::Null).await?;
            *self.allowance() = None;
        }
        found.map(drop)
    }

    pub(super) async fn load(&self) -> Result<(TopicConfig, StreamState)> {
        let info = self.api.stream(&self.stream).await?;
        let info = info.ok_or_else(|| Error::NotFound { what: topic_label(&self.name) })?;
        Ok((format::settings::<StoredTopic>(&info.config.description, &self.stream)?.0, info.state))
    }

    pub(super) async fn publish(&self, message: &Message, headers: &HeaderMap) -> Result<Published> {
        // The server closes the connection of a client that exceeds its limit.
        let framing: usize =
            headers.iter().flat_map(|(_, values)| values).map(|value| value.as_str().len()).sum();
        let (bytes, max) = ((message.body.len() + framing) as u64, self.payload_max.saturating_sub(HEADROOM));
        if bytes > max {
            return Err(Error::TooLarge { bytes, max });
        }
        let lane = message
            .key
            .as_ref()
            .map_or(KEY_LANES, |key| crc32fast::hash(key.as_bytes()) as usize % KEY_LANES);
        let subject = format!("{}.log.{lane}.{}", self.root, message.subject);
        let mut purged = true;
        for _ in 0..PURGES_MAX {
            if self.admit(message).await? {
                match self.api.publish(&subject, headers, message.body.clone()).await? {
                    Ok(ack) => return Ok(Published { sequence: ack.seq, duplicate: ack.duplicate }),
                    Err(error) if is_full(&error) => {}
                    Err(error) => return Err(refusal(error)),
                }
            }
            // Another publisher may have purged meanwhile, so one more attempt follows a purge that finds nothing.
            if !purged {
                break;
            }
            purged = Box::pin(self.purge_acknowledged()).await.map_err(not_done)?;
        }
        self.rejected.fetch_add(1, Ordering::Relaxed);
        Err(Error::Full { what: topic_label(&self.name) })
    }

    /// The part of a stream subject that the publisher chose, and its lane.
    pub(super) fn split_subject<'a>(&self, subject: &'a str) -> (usize, &'a str) {
        let rest = subject.get(self.root.len() + ".log.".len()..).unwrap_or_default();
        rest.split_once('.').map_or((0, rest), |(lane, subject)| (lane.parse().unwrap_or(0), subject))
    }

    /// Validates a message, and returns whether the limits leave room for it.
    async fn admit(&self, message: &Message) -> Result<bool> {
        if self.spend(message)? { Ok(true) } else { Box::pin(self.renew_and_spend(message)).await }
    }

    async fn renew_and_spend(&self, message: &Message) -> Result<bool> {
        let renewal = timeout(self.api.config.retry_timeout, self.renewal.lock()).await;
        let _renewal = renewal.map_err(|elapsed| unavailable(Outcome::NotDone, elapsed))?;
        if self.spend(message)? {
            return Ok(true);
        }
        let (config, state) = self.load().await.map_err(not_done)?;
        message.validate(&config)?;
        let (free, places) = if config.overflow == Overflow::Reject {
            (config.bytes_max.saturating_sub(state.bytes), config.messages_max.saturating_sub(state.messages))
        } else {
            (u64::MAX, u64::MAX)
        };
        // The server's overhead and other publishers use up the rest.
        let (bytes, messages) = ((free / 8).saturating_sub(message.size()), places / 8);
        *self.allowance() = Some(Allowance { config, bytes, messages, granted: Instant::now() });
        Ok(message.size() <= free && places > 0)
    }

    /// Takes the message's size from the allowance, if that is fresh and large enough.
    fn spend(&self, message: &Message) -> Result<bool> {
        let mut allowance = self.allowance();
        let Some(allowance) =
            allowance.as_mut().filter(|allowance| allowance.granted.elapsed() < ALLOWANCE_LIFE)
        else {
            return Ok(false);
        };
        message.validate(&allowance.config)?;
        let rest = allowance.bytes.checked_sub(message.size()).zip(allowance.messages.checked_sub(1));
        Ok(rest.map(|rest| (allowance.bytes, allowance.messages) = rest).is_some())
    }

    fn allowance(&self) -> MutexGuard<'_, Option<Allowance>> {
        self.allowance.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes some of the oldest messages if every group has acknowledged them. Returns whether there were any.
    async fn purge_acknowledged(&self) -> Result<bool> {
        let (config, state) = self.load().await?;
        if config.retention == Retention::UntilAcked || state.messages == 0 {
            return Ok(false);
        }
        let names = self.api.consumer_names(&self.stream).await?;
        let consumers = try_join_all(names.iter().map(|name| self.api.consumer(&self.stream, name))).await?;
        let busy = consumers.iter().flatten().filter(|info| info.num_pending + info.num_ack_pending > 0);
        let wanted = state.first_seq + state.messages.div_ceil(16);
        let keep_from = busy.map(|info| info.ack_floor.stream_seq + 1).fold(wanted, u64::min);
        Ok(keep_from > state.first_seq
            && self.api.command("STREAM.PURGE", &self.stream, json!({ "seq": keep_from })).await?)
    }
}

fn is_full(error: &async_nats::jetstream::Error) -> bool {
    error.error_code() == ErrorCode::STREAM_STORE_FAILED && error.to_string().contains("maximum")
}

/// The failure of a request that comes before the publish.
fn not_done(error: Error) -> Error {
    match error {
        Error::Unavailable { source, .. } => Error::Unavailable { outcome: Outcome::NotDone, source },
        error => error,
    }
}

/// Keys are hashed to this many subjects. An ordered group has one message in flight on each. Messages without a key
/// take one more lane, which has no such limit.
pub(super) const KEY_LANES: usize = 16;
/// Room for header names and for what a dead letter adds.
const HEADROOM: u64 = 4096;
const PURGES_MAX: usize = 256;
const ALLOWANCE_LIFE: Duration = Duration::from_secs(1);
