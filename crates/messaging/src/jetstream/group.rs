use std::sync::Arc;
use std::sync::atomic::Ordering;

use async_nats::HeaderMap;
use async_nats::header::NATS_EXPECTED_LAST_SUBJECT_SEQUENCE;
use async_nats::jetstream::ErrorCode;
use async_nats::jetstream::message::StreamMessage;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::api::{ConsumerInfo, StreamInfo, refusal, refused};
use super::format::{self, ATTEMPT, REASON, SEQUENCE, SUBJECT, escape};
use super::topic::{KEY_LANES, RemoteTopic};
use crate::broker::{Lease, Resolution, Settlement};
use crate::error::{Error, Result, group_label};
use crate::stored::StoredGroup;
use crate::subject::check_name;
use crate::{DeadLetter, GroupConfig, Order, Overflow, Retention, Start, Stats, TopicConfig};

/// A consumer group: one pull consumer, or one for each lane if it is ordered.
pub(super) struct RemoteGroup {
    pub(super) topic: Arc<RemoteTopic>,
    pub(super) name: String,
    pub(super) config: GroupConfig,
    /// Tells this group from an earlier one with its name.
    created: String,
}

/// The count of messages that a group has lost to retention.
#[derive(Default, Serialize, Deserialize)]
struct Dropped {
    total: u64,
    /// Sequence numbers before this one are accounted for.
    before: u64,
}

impl RemoteGroup {
    pub(super) async fn create(topic: Arc<RemoteTopic>, name: &str, mut config: GroupConfig) -> Result<()> {
        check_name("group", name)?;
        config.validate()?;
        let (topic_config, state) = topic.load().await?;
        if topic_config.retention == Retention::UntilAcked {
            let (names, own) = (topic.api.consumer_names(&topic.stream).await?, format!("{name}~"));
            topic_config
                .check_group(&config, names.iter().filter(|other| !other.starts_with(&own)).count())?;
        }
        // The start is stored as a number, so that all lanes agree on it.
        config.start = match (Self::load(Arc::clone(&topic), name).await, config.start) {
            (Ok(old), _) => config.check_update(&old.config, &topic.name, name).map(|()| old.config.start)?,
            (Err(Error::NotFound { .. }), Start::Earliest) => Start::Earliest,
            (Err(Error::NotFound { .. }), Start::Next) => Start::Sequence(state.last_seq + 1),
            (Err(Error::NotFound { .. }), Start::Sequence(at)) => {
                Start::Sequence(at.clamp(1, state.last_seq + 1))
            }
            (Err(error), _) => return Err(error),
        };
        let group = Self { topic, name: name.to_owned(), config, created: String::new() };
        group.create_lane(0).await?;
        try_join_all((1..group.lanes()).map(|lane| group.create_lane(lane))).await.map(drop)
    }

    pub(super) async fn load(topic: Arc<RemoteTopic>, name: &str) -> Result<Self> {
        let info = match check_name("group", name) {
            Ok(()) => topic.api.consumer(&topic.stream, &consumer_name(name, 0)).await?,
            Err(_) => None,
        };
        let info = info.ok_or_else(|| missing(&topic, name))?;
        let StoredGroup(config) = format::settings(&info.config.description, name)?;
        config.validate()?;
        Ok(Self { topic, name: name.to_owned(), config, created: info.created })
    }

    pub(super) async fn delete(&self) -> Result<()> {
        let RemoteTopic { api, side_stream, .. } = &*self.topic;
        for kind in ["dead", "dropped"] {
            api.command("STREAM.PURGE", side_stream, json!({ "filter": self.side_subject(kind) })).await?;
        }
        // Lane 0 goes last, so that an interrupted deletion can be repeated.
        for lane in (0..self.lanes()).rev() {
            api.command("CONSUMER.DELETE", &self.consumer_path(lane), Value::Null).await?;
        }
        Ok(())
    }

    pub(super) fn lanes(&self) -> usize {
        if self.config.order == Order::PerKey { KEY_LANES + 1 } else { 1 }
    }

    /// A lane's stream and consumer, as they appear in API subjects.
    pub(super) fn consumer_path(&self, lane: usize) -> String {
        format!("{}.{}", self.topic.stream, consumer_name(&self.name, lane))
    }

    pub(super) async fn consumers(&self) -> Result<Vec<ConsumerInfo>> {
        try_join_all((0..self.lanes()).map(|lane| async move {
            self.consumer(lane).await?.ok_or_else(|| missing(&self.topic, &self.name))
        }))
        .await
    }

    pub(super) async fn settle(&self, lease: &Lease, settlement: Settlement) -> Result<()> {
        let (api, message) = (&self.topic.api, &lease.message);
        let nack = |delay: std::time::Duration| match delay.as_nanos() {
            0 => "-NAK".to_owned(),
            nanos => format!("-NAK {{\"delay\":{nanos}}}"),
        };
        match settlement {
            Settlement::Ack => api.acknowledge(&lease.receipt, "+ACK").await,
            Settlement::Extend => api.acknowledge(&lease.receipt, "+WPI").await,
            Settlement::Release => api.acknowledge(&lease.receipt, "-NAK").await,
            Settlement::DeadLetter(reason) => Box::pin(self.dead_letter(lease, &reason)).await,
            Settlement::Nack { reason, .. } if message.attempt >= self.config.deliveries_max => {
                match Box::pin(self.dead_letter(lease, &reason)).await {
                    Err(Error::Full { .. }) => api.acknowledge(&lease.receipt, nack(PARKED)).await,
                    result => result,
                }
            }
            Settlement::Nack { delay, .. } => {
                let delay = self.config.retry_delay(delay, message.sequence, message.attempt);
                api.acknowledge(&lease.receipt, nack(delay)).await
            }
        }
    }

    pub(super) async fn dead_letters(&self, mut after: u64, max: usize) -> Result<Vec<DeadLetter>> {
        let mut letters = Vec::new();
        while letters.len() < max && after < u64::MAX {
            let query = json!({ "seq": after + 1, "next_by_subj": self.side_subject("dead") });
            let Some(found) = self.topic.api.message(&self.topic.side_stream, query).await? else { break };
            after = found.sequence;
            letters.push(decode_letter(found));
        }
        Ok(letters)
    }

    pub(super) async fn resolve(&self, id: u64, resolution: Resolution) -> Result<()> {
        let letter = self.dead_letters(id.wrapping_sub(1), 1).await?.pop().filter(|letter| letter.id == id);
        let letter = letter.ok_or_else(|| DeadLetter::missing(&self.topic.name, &self.name, id))?;
        if resolution == Resolution::Replay {
            let headers = format::copy_headers(&letter.message, &self.name, &format!("replay {id}"));
            self.topic.publish(&letter.message, &headers).await?;
        }
        let request = json!({ "seq": id, "no_erase": true });
        self.topic.api.command("STREAM.MSG.DELETE", &self.topic.side_stream, request).await.map(drop)
    }

    pub(super) async fn stats(&self) -> Result<Stats> {
        let (config, state) = self.topic.load().await?;
        let first = if can_drop(&config) { state.first_seq } else { 0 };
        let consumers = self.consumers().await?;
        let in_flight = consumers.iter().map(|info| info.num_ack_pending).sum();
        Ok(Stats {
            lag: consumers.iter().map(|info| info.num_pending).sum::<u64>() + in_flight,
            in_flight,
            dead_letters: self.count_dead_letters().await?,
            dropped: self.count_dropped(first, &consumers).await?,
            rejected: self.topic.rejected.load(Ordering::Relaxed),
        })
    }

    /// Adds the gap between the group's position and the topic's `first` message to the stored count, which it
    /// returns. The server keeps no such count, and the gap closes with the next delivery.
    pub(super) async fn count_dropped(&self, first: u64, consumers: &[ConsumerInfo]) -> Result<u64> {
        let (api, subject) = (&self.topic.api, self.side_subject("dropped"));
        let next = consumers.iter().map(|info| info.delivered.stream_seq + 1).max().unwrap_or(first);
        let stored = api.message(&self.topic.side_stream, json!({ "last_by_subj": subject })).await?;
        let (version, old) = match stored {
            Some(stored) => (stored.sequence, serde_json::from_slice(&stored.payload).map_err(refused)?),
            None => (0, Dropped::default()),
        };
        let total = old.total.saturating_add(first.saturating_sub(next.max(old.before)));
        if total > old.total {
            let mut headers = HeaderMap::new();
            headers.insert(NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, version.to_string());
            headers.insert("Nats-Rollup", "sub");
            let body = json!(Dropped { total, before: first }).to_string();
            match api.publish(&subject, &headers, body.into()).await? {
                // On a conflict, another process has counted the gap.
                Err(error) if error.error_code() != ErrorCode::STREAM_WRONG_LAST_SEQUENCE => {
                    return Err(refusal(error));
                }
                _ => {}
            }
        }
        Ok(total)
    }

    async fn consumer(&self, lane: usize) -> Result<Option<ConsumerInfo>> {
        self.topic.api.consumer(&self.topic.stream, &consumer_name(&self.name, lane)).await
    }

    async fn create_lane(&self, lane: usize) -> Result<()> {
        let (config, root, description) =
            (&self.config, &self.topic.root, format::describe(&StoredGroup(self.config.clone()))?);
        if self.consumer(lane).await?.is_some_and(|info| info.config.description == description) {
            return Ok(());
        }
        let (filter, pending_max) = match (config.order, config.filter.as_str()) {
            (Order::Unordered, ">") => (String::new(), config.pending_max),
            (Order::Unordered, filter) => (format!("{root}.log.*.{filter}"), config.pending_max),
            (Order::PerKey, filter) if lane == KEY_LANES => {
                (format!("{root}.log.{lane}.{filter}"), config.pending_max)
            }
            (Order::PerKey, filter) => (format!("{root}.log.{lane}.{filter}"), 1),
        };
        let (policy, start) = match config.start {
            Start::Sequence(sequence) => ("by_start_sequence", sequence),
            _ => ("all", 0),
        };
        let request = json!({
            "stream_name": self.topic.stream,
            "config": {
                "durable_name": consumer_name(&self.name, lane),
                "description": description,
                "deliver_policy": policy,
                "opt_start_seq": start,
                "filter_subject": filter,
                "ack_policy": "explicit",
                "ack_wait": config.visibility_timeout.as_nanos() as u64,
                "max_ack_pending": pending_max,
                // The server would silently skip a message at its limit, so the client counts deliveries.
                "max_deliver": -1,
            },
        });
        let created =
            self.topic.api.command("CONSUMER.DURABLE.CREATE", &self.consumer_path(lane), request).await?;
        created.then_some(()).ok_or_else(|| missing(&self.topic, &self.name))
    }

    /// Stores the dead letter and then acknowledges the message. If that fails, the repeat is deduplicated.
    async fn dead_letter(&self, lease: &Lease, reason: &str) -> Result<()> {
        let (api, message) = (&self.topic.api, &lease.message);
        if self.count_dead_letters().await? >= self.config.dead_letters_max.into() {
            return Err(DeadLetter::full(&self.topic.name, &self.name));
        }
        let mut headers =
            format::copy_headers(message, &self.name, &format!("{} {}", self.created, message.sequence));
        headers.insert(SUBJECT, escape(&message.subject));
        headers.insert(SEQUENCE, message.sequence.to_string());
        headers.insert(ATTEMPT, message.attempt.min(self.config.deliveries_max).to_string());
        headers.insert(REASON, escape(DeadLetter::shorten(reason)));
        api.publish(&self.side_subject("dead"), &headers, message.body.clone()).await?.map_err(refusal)?;
        api.acknowledge(&lease.receipt, "+ACK").await
    }

    async fn count_dead_letters(&self) -> Result<u64> {
        let query = json!({ "subjects_filter": self.side_subject("dead") });
        let info = self.topic.api.call::<StreamInfo>("STREAM.INFO", &self.topic.side_stream, query).await?;
        Ok(info.ok_or_else(|| missing(&self.topic, &self.name))?.state.subjects.values().sum())
    }

    fn side_subject(&self, kind: &str) -> String {
        format!("{}.{kind}.{}", self.topic.root, self.name)
    }
}

/// Whether the topic can remove messages that a group still needs.
pub(super) fn can_drop(config: &TopicConfig) -> bool {
    config.overflow == Overflow::DropOldest || config.age_max.is_some()
}

fn decode_letter(stored: StreamMessage) -> DeadLetter {
    let text = |name| format::text(&stored.headers, name).unwrap_or_default();
    let mut message = format::message(&text(SUBJECT), Some(&stored.headers), stored.payload.clone());
    message.sequence = text(SEQUENCE).parse().unwrap_or(0);
    message.attempt = text(ATTEMPT).parse().unwrap_or(0);
    DeadLetter::new(stored.sequence, message, text(REASON))
}

fn consumer_name(group: &str, lane: usize) -> String {
    format!("{group}~{lane}")
}

fn missing(topic: &RemoteTopic, group: &str) -> Error {
    Error::NotFound { what: group_label(&topic.name, group) }
}

/// The wait before another attempt to enter a full dead-letter queue.
const PARKED: std::time::Duration = std::time::Duration::from_secs(1);
