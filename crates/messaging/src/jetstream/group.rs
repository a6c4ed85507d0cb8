use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, Weak};

use async_nats::HeaderMap;
use async_nats::header::NATS_EXPECTED_LAST_SUBJECT_SEQUENCE;
use async_nats::jetstream::ErrorCode;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::dead_letters::DeadLetters;
use super::format::{self, Receipt};
use super::topic::{KEY_LANES, RemoteTopic};
use super::{Existing, SETTINGS_LIFE, lock, refused};
use crate::error::{Error, Result, group_label};
use crate::nats::api::{ConsumerInfo, Failure, Retry, Select, StreamInfo, found};
use crate::stored::StoredGroup;
use crate::subject::check_name;
use crate::{GroupConfig, Order, Outcome, Overflow, Retention, Start, Stats, TopicConfig};

/// A consumer group: one pull consumer, or one for each lane if it is ordered.
pub(super) struct RemoteGroup {
    pub(super) topic: Arc<RemoteTopic>,
    pub(super) name: String,
    pub(super) lanes: usize,
    /// Tells this group from an earlier one with its name.
    pub(super) created: String,
    settings: Arc<Settings>,
}

/// A group's settings, and when they were read.
pub(super) type Settings = Mutex<(Arc<GroupConfig>, Instant)>;

/// The count of messages that a group has lost to retention.
#[derive(Default, Serialize, Deserialize)]
struct Dropped {
    total: u64,
    /// Sequence numbers before this one are accounted for.
    before: u64,
}

impl RemoteGroup {
    /// Creates the group if it is missing, and returns the settings that it then has.
    pub(super) async fn open(
        topic: Arc<RemoteTopic>,
        name: &str,
        mut config: GroupConfig,
        existing: Existing,
    ) -> Result<GroupConfig> {
        check_name("group", name)?;
        config.validate()?;
        let (topic_config, StreamInfo { state, .. }) = topic.load().await?;
        if topic_config.retention == Retention::UntilAcked {
            let (names, own) = (topic.api.consumer_names(&topic.stream).await?, format!("{name}~"));
            topic_config
                .check_group(&config, names.iter().filter(|other| !other.starts_with(&own)).count())?;
        }
        // The start is stored as a number, so that all lanes agree on it.
        config.start = match config.start {
            Start::Earliest => Start::Earliest,
            Start::Next => Start::Sequence(state.last_seq + 1),
            Start::Sequence(at) => Start::Sequence(at.clamp(1, state.last_seq + 1)),
        };
        let first = Lane { topic: &topic, group: name, index: 0 };
        let stored = settings(&first.ensure(&config).await?, name)?;
        if existing == Existing::Keep {
            config = stored;
        } else {
            config.check_update(&stored, &topic.name, name)?;
            config.start = stored.start;
        }
        let (description, wanted) = (&format::describe(&StoredGroup(config.clone()))?, &config);
        try_join_all((0..lanes(&config)).map(|index| async move {
            let lane = Lane { index, ..first };
            let info = lane.ensure(wanted).await?;
            if existing == Existing::Update && info.config.description != *description {
                lane.store(wanted, delayed_places(&info, name)?.min(info.num_ack_pending), "").await?;
            }
            Ok::<_, Error>(())
        }))
        .await?;
        remember(&topic, name, config.clone());
        Ok(config)
    }

    pub(super) async fn load(topic: Arc<RemoteTopic>, name: &str) -> Result<Self> {
        check_name("group", name).map_err(|_| missing(&topic, name))?;
        let info = Lane { topic: &topic, group: name, index: 0 }.info().await?;
        let config = settings(&info, name)?;
        let (lanes, settings) = (lanes(&config), remember(&topic, name, config));
        Ok(Self { topic, name: name.to_owned(), lanes, created: info.created, settings })
    }

    pub(super) async fn delete(&self) -> Result<()> {
        self.clear_refunds().await?;
        for kind in ["dead", "dropped"] {
            self.clear(&self.side_subject(kind)).await?;
        }
        // Lane 0 goes last, so that an interrupted deletion can be repeated.
        for lane in (0..self.lanes).rev() {
            self.topic.api.command("CONSUMER.DELETE", &self.lane(lane).path(), Value::Null).await?;
        }
        Ok(())
    }

    /// The settings as they were last read.
    pub(super) fn config(&self) -> Arc<GroupConfig> {
        Arc::clone(&lock(&self.settings).0)
    }

    pub(super) fn is_config_recent(&self) -> bool {
        lock(&self.settings).1.elapsed() < SETTINGS_LIFE
    }

    pub(super) async fn recent_config(&self) -> Result<Arc<GroupConfig>> {
        if self.is_config_recent() { Ok(self.config()) } else { self.read_config().await }
    }

    pub(super) async fn read_config(&self) -> Result<Arc<GroupConfig>> {
        remember(&self.topic, &self.name, settings(&self.lane(0).info().await?, &self.name)?);
        Ok(self.config())
    }

    pub(super) fn lane(&self, index: usize) -> Lane<'_> {
        Lane { topic: &self.topic, group: &self.name, index }
    }

    pub(super) async fn consumers(&self) -> Result<Vec<ConsumerInfo>> {
        try_join_all((0..self.lanes).map(|lane| self.lane(lane).info())).await
    }

    /// Keeps delayed messages from using up the places of `pending_max`, since the server counts them as in flight.
    pub(super) async fn make_room_for_delayed(&self) -> Result<()> {
        let lane = self.lane(self.lanes - 1);
        let info = lane.info().await?;
        let config = settings(&info, &self.name)?;
        if info.num_ack_pending > delayed_places(&info, &self.name)? + u64::from(config.pending_max) / 2 {
            lane.store(&config, 2 * info.num_ack_pending, "update").await?;
        }
        Ok(())
    }

    /// The deliveries of a message that were given back unprocessed. The server counts them, but they are no attempts.
    pub(super) async fn refunds(&self, sequence: u64) -> Result<u32> {
        let RemoteTopic { api, side_stream, .. } = &*self.topic;
        let stored = api.get(side_stream, Select::Last(&self.refund_subject(sequence))).await?;
        stored.map_or(Ok(0), |stored| serde_json::from_slice(&stored.payload).map_err(refused))
    }

    /// Records that the delivery with this receipt, which has the number `attempt`, is none.
    pub(super) async fn refund(&self, receipt: &Receipt, attempt: u32) -> Result<()> {
        let mut headers = HeaderMap::new();
        headers.insert(format::ROLLUP, "sub");
        let count = receipt.deliveries.saturating_sub(attempt).saturating_add(1).to_string();
        let subject = self.refund_subject(receipt.sequence);
        Ok(self.topic.api.publish(&subject, &headers, count.into(), Retry::Always).await.map(drop)?)
    }

    pub(super) async fn clear_refund(&self, sequence: u64) -> Result<()> {
        self.clear(&self.refund_subject(sequence)).await
    }

    pub(super) async fn clear_refunds(&self) -> Result<()> {
        let own = self.side_subject("dropped") + "~";
        let subjects = self.side_info(&format!("{}.dropped.*", self.topic.root)).await?.state.subjects;
        let subjects: Vec<_> = subjects.keys().filter(|subject| subject.starts_with(&own)).collect();
        for chunk in subjects.chunks(64) {
            try_join_all(chunk.iter().map(|subject| self.clear(subject))).await?;
        }
        Ok(())
    }

    pub(super) async fn stats(&self) -> Result<Stats> {
        let (config, info) = self.topic.load().await?;
        let first = if can_drop(&config) { info.state.first_seq } else { 0 };
        let consumers = self.consumers().await?;
        let in_flight = consumers.iter().map(|info| info.num_ack_pending).sum();
        Ok(Stats {
            lag: consumers.iter().map(|info| info.num_pending).sum::<u64>() + in_flight,
            in_flight,
            dead_letters: DeadLetters(self).count().await?,
            dropped: self.count_dropped(first, &consumers).await?,
            rejected: self.topic.rejected.load(Ordering::Relaxed),
        })
    }

    /// Adds the gap between the group's position and the topic's `first` message to the stored count, which it
    /// returns. The server keeps no such count, and the gap closes with the next delivery.
    pub(super) async fn count_dropped(&self, first: u64, consumers: &[ConsumerInfo]) -> Result<u64> {
        let (api, subject) = (&self.topic.api, self.side_subject("dropped"));
        let next = consumers.iter().map(|info| info.delivered.stream_seq + 1).max().unwrap_or(first);
        let (version, old) = match api.get(&self.topic.side_stream, Select::Last(&subject)).await? {
            Some(stored) => (stored.sequence, serde_json::from_slice(&stored.payload).map_err(refused)?),
            None => (0, Dropped::default()),
        };
        let total = old.total.saturating_add(first.saturating_sub(next.max(old.before)));
        if total > old.total {
            let mut headers = HeaderMap::new();
            headers.insert(NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, version.to_string());
            headers.insert(format::ROLLUP, "sub");
            // On a conflict, another process has counted the gap.
            let body = json!(Dropped { total, before: first }).to_string();
            api.publish(&subject, &headers, body.into(), Retry::Always).await?;
        }
        Ok(total)
    }

    pub(super) fn side_subject(&self, kind: &str) -> String {
        format!("{}.{kind}.{}", self.topic.root, self.name)
    }

    /// The side stream, with the counts of the subjects that match a filter.
    pub(super) async fn side_info(&self, filter: &str) -> Result<StreamInfo> {
        let info =
            self.topic.api.call("STREAM.INFO", &self.topic.side_stream, json!({ "subjects_filter": filter }));
        found(info.await)?.ok_or_else(|| missing(&self.topic, &self.name))
    }

    /// Release 0.1.1 resets the side stream's subjects, so this uses one of those. No group name has a `~`.
    fn refund_subject(&self, sequence: u64) -> String {
        format!("{}~{sequence}", self.side_subject("dropped"))
    }

    async fn clear(&self, subject: &str) -> Result<()> {
        let RemoteTopic { api, side_stream, .. } = &*self.topic;
        Ok(api.command("STREAM.PURGE", side_stream, json!({ "filter": subject })).await.map(drop)?)
    }
}

/// One of a group's consumers.
#[derive(Clone, Copy)]
pub(super) struct Lane<'a> {
    topic: &'a RemoteTopic,
    group: &'a str,
    index: usize,
}

impl Lane<'_> {
    /// The stream and consumer, as they appear in subjects.
    pub(super) fn path(self) -> String {
        format!("{}.{}", self.topic.stream, self.name())
    }

    pub(super) async fn info(self) -> Result<ConsumerInfo> {
        self.find().await?.ok_or_else(|| missing(self.topic, self.group))
    }

    fn name(self) -> String {
        format!("{}~{}", self.group, self.index)
    }

    async fn find(self) -> Result<Option<ConsumerInfo>, Failure> {
        self.topic.api.consumer(&self.topic.stream, &self.name()).await
    }

    /// Creates the consumer unless it exists, and waits until it has a leader.
    async fn ensure(self, config: &GroupConfig) -> Result<ConsumerInfo> {
        if let Some(info) = self.find().await? {
            return Ok(info);
        }
        self.store(config, 0, "create").await?;
        let unknown = || Failure::transient(Outcome::Unknown, "the servers do not list the new consumer yet");
        let attempt = || async { self.find().await?.ok_or_else(unknown) };
        Ok(self.topic.api.retry(&self.path(), Retry::Always, attempt).await?)
    }

    /// `action` is `create`, `update` or empty for either. NATS 2.9 ignores it.
    async fn store(self, config: &GroupConfig, delayed_places: u64, action: &str) -> Result<()> {
        let (root, lane) = (&self.topic.root, self.index);
        let filter = match (config.order, config.filter.as_str()) {
            (Order::Unordered, ">") => String::new(),
            (Order::Unordered, filter) => format!("{root}.log.*.{filter}"),
            (Order::PerKey, filter) => format!("{root}.log.{lane}.{filter}"),
        };
        let is_keyed = lane + 1 < lanes(config);
        let (policy, start) = match config.start {
            Start::Sequence(sequence) => ("by_start_sequence", sequence),
            _ => ("all", 0),
        };
        let request = json!({
            "stream_name": self.topic.stream,
            "action": action,
            "config": {
                "durable_name": self.name(),
                "description": format::describe(&StoredGroup(config.clone()))?,
                "deliver_policy": policy,
                "opt_start_seq": start,
                "filter_subject": filter,
                "ack_policy": "explicit",
                "ack_wait": config.visibility_timeout.as_nanos() as u64,
                "max_ack_pending": if is_keyed { 1 } else { u64::from(config.pending_max) + delayed_places },
                // The server would silently skip a message at its limit, so the client counts deliveries.
                "max_deliver": -1,
            },
        });
        match self.topic.api.command("CONSUMER.DURABLE.CREATE", &self.path(), request).await {
            Err(failure) if failure.is(&[ErrorCode::CONSUMER_ALREADY_EXISTS]) => Ok(()),
            result => result?.then_some(()).ok_or_else(|| missing(self.topic, self.group)),
        }
    }
}

/// Whether the topic can remove messages that a group still needs.
pub(super) fn can_drop(config: &TopicConfig) -> bool {
    config.overflow == Overflow::DropOldest || config.age_max.is_some()
}

fn lanes(config: &GroupConfig) -> usize {
    if config.order == Order::PerKey { KEY_LANES + 1 } else { 1 }
}

fn settings(info: &ConsumerInfo, group: &str) -> Result<GroupConfig> {
    let StoredGroup(config) = format::settings(&info.config.description, group)?;
    config.validate().map(|()| config)
}

/// How far the consumer's limit is above `pending_max`.
fn delayed_places(info: &ConsumerInfo, group: &str) -> Result<u64> {
    let limit = u64::try_from(info.config.max_ack_pending).unwrap_or(u64::MAX / 4);
    Ok(limit.saturating_sub(settings(info, group)?.pending_max.into()))
}

/// Gives new settings to this broker's users of the group.
fn remember(topic: &RemoteTopic, group: &str, config: GroupConfig) -> Arc<Settings> {
    let (mut groups, read) = (lock(&topic.groups), (Arc::new(config), Instant::now()));
    if let Some(settings) = groups.get(group).and_then(Weak::upgrade) {
        *lock(&settings) = read;
        return settings;
    }
    let settings = Arc::new(Mutex::new(read));
    groups.retain(|_, settings| settings.strong_count() > 0);
    groups.insert(group.to_owned(), Arc::downgrade(&settings));
    settings
}

fn missing(topic: &RemoteTopic, group: &str) -> Error {
    Error::NotFound { what: group_label(&topic.name, group) }
}
