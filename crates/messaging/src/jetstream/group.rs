use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, Weak};

use async_nats::HeaderMap;
use async_nats::header::NATS_EXPECTED_LAST_SUBJECT_SEQUENCE;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::Instant;

use super::consumer::{Lane, Settings, lanes, missing};
use super::dead_letters::DeadLetters;
use super::format;
use super::topic::RemoteTopic;
use super::{Existing, SETTINGS_LIFE, lock, refused};
use crate::broker::Stats;
use crate::error::{Error, Result};
use crate::nats::api::{ConsumerInfo, Retry, Select, StreamInfo, found};
use crate::settings::{GroupConfig, Overflow, Retention, Start, TopicConfig};
use crate::subject::check_name;

/// A consumer group: one pull consumer, or one for each lane if it is ordered.
pub(super) struct RemoteGroup {
    pub(super) topic: Arc<RemoteTopic>,
    pub(super) name: String,
    pub(super) lanes: usize,
    /// Tells this group from an earlier one with its name.
    pub(super) created: String,
    settings: Arc<Cached>,
}

/// A group's settings, and when they were read.
pub(super) type Cached = Mutex<(Arc<Settings>, Instant)>;

/// How the number of messages that are delayed or wait for a retry has just changed.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Waiting {
    More,
    Fewer,
}

/// What the server does not know about a message's deliveries.
#[derive(Default)]
pub(super) struct Attempts {
    /// The deliveries that were given back unprocessed. The server counts them, but they are no attempts.
    pub(super) refunds: u32,
    /// The last attempt that is known to have ended with a settlement, or 0.
    pub(super) answered: u32,
}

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
        topic.note_existing();
        if topic_config.retention == Retention::UntilAcked {
            let names = topic.api.consumer_names(&topic.stream).await?;
            let own = format!("{name}~");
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
        let initial = Settings::new(GroupConfig { order: config.order.resolve(None), ..config.clone() });
        let ensure = async {
            let stored = Settings::of(&first.ensure(&initial).await?, name)?;
            if existing == Existing::Update {
                config.check_update(&stored.config, &topic.name, name)?;
                config.start = stored.config.start;
                config.order = stored.config.order;
            }
            let all = (0..lanes(&stored.config)).map(|index| Lane { index, ..first }.ensure(&stored));
            Ok::<_, Error>((try_join_all(all).await?, stored))
        };
        // NATS 2.9 takes the creation of an existing consumer for an update, so only one client may create
        // it.
        let (consumers, stored) = if topic.api.is_at_least([2, 10, 0]) || is_complete(first).await? {
            ensure.await?
        } else {
            topic.locked(name, "create", ensure).await?
        };
        let settings = match existing {
            Existing::Keep => stored,
            Existing::Update => update(first, &consumers, config, &stored).await?,
        };
        remember(&topic, name, settings.clone());
        Ok(settings.config)
    }

    pub(super) async fn load(topic: Arc<RemoteTopic>, name: &str) -> Result<Self> {
        check_name("group", name).map_err(|_| missing(&topic, name))?;
        let info = Lane { topic: &topic, group: name, index: 0 }.info().await?;
        let settings = Settings::of(&info, name)?;
        let lanes = lanes(&settings.config);
        let settings = remember(&topic, name, settings);
        Ok(Self { topic, name: name.to_owned(), lanes, created: info.created, settings })
    }

    pub(super) async fn delete(&self) -> Result<()> {
        self.clear_all_attempts().await?;
        for kind in ["dead", "dropped"] {
            self.topic.clear(&self.side_subject(kind)).await?;
        }
        // Lane 0 goes last, so that an interrupted deletion can be repeated.
        for lane in (0..self.lanes).rev() {
            self.topic.api.delete("CONSUMER", &self.lane(lane).path()).await?;
        }
        Ok(())
    }

    /// The settings as they were last read.
    pub(super) fn settings(&self) -> Arc<Settings> {
        Arc::clone(&lock(&self.settings).0)
    }

    pub(super) fn are_settings_recent(&self) -> bool {
        lock(&self.settings).1.elapsed() < SETTINGS_LIFE
    }

    pub(super) async fn recent_settings(&self) -> Result<Arc<Settings>> {
        if self.are_settings_recent() { Ok(self.settings()) } else { self.read_settings().await }
    }

    pub(super) async fn read_settings(&self) -> Result<Arc<Settings>> {
        remember(&self.topic, &self.name, Settings::of(&self.lane(0).info().await?, &self.name)?);
        Ok(self.settings())
    }

    pub(super) fn lane(&self, index: usize) -> Lane<'_> {
        Lane { topic: &self.topic, group: &self.name, index }
    }

    pub(super) async fn consumers(&self) -> Result<Vec<ConsumerInfo>> {
        try_join_all((0..self.lanes).map(|lane| self.lane(lane).info())).await
    }

    /// Keeps messages that are delayed or wait for a retry from using up the places of `pending_max`, since
    /// the server counts them as in flight.
    pub(super) async fn fit_limit(&self, waiting: Waiting) -> Result<()> {
        let lane = self.lane(self.lanes - 1);
        let info = lane.info().await?;
        let settings = Settings::of(&info, &self.name)?;
        let pending = info.num_ack_pending;
        let is_tight = pending > settings.delayed_places + u64::from(settings.config.pending_max) / 2;
        if (is_tight && waiting == Waiting::More) || settings.delayed_places > 4 * pending {
            lane.store(&Settings { delayed_places: 2 * pending, ..settings }, "update").await?;
        }
        Ok(())
    }

    pub(super) async fn attempts(&self, sequence: u64) -> Result<Attempts> {
        let RemoteTopic { api, side_stream, .. } = &*self.topic;
        let stored = api.get(side_stream, Select::Last(&self.attempts_subject(sequence))).await?;
        let Some(stored) = stored else { return Ok(Attempts::default()) };
        let refunds = serde_json::from_slice(&stored.payload).map_err(refused)?;
        let answered = format::text(&stored.headers, format::ANSWERED).and_then(|text| text.parse().ok());
        Ok(Attempts { refunds, answered: answered.unwrap_or(0) })
    }

    pub(super) async fn store_attempts(&self, sequence: u64, attempts: Attempts) -> Result<()> {
        let mut headers = HeaderMap::new();
        headers.insert(format::ROLLUP, "sub");
        headers.insert(format::ANSWERED, attempts.answered.to_string());
        let body = attempts.refunds.to_string().into();
        Ok(self
            .topic
            .api
            .publish(&self.attempts_subject(sequence), &headers, body, Retry::Always)
            .await
            .map(drop)?)
    }

    pub(super) async fn clear_attempts(&self, sequence: u64) -> Result<()> {
        self.topic.clear(&self.attempts_subject(sequence)).await
    }

    pub(super) async fn clear_all_attempts(&self) -> Result<()> {
        for chunk in Vec::from_iter(recorded(&self.topic, &self.name).await?).chunks(64) {
            try_join_all(chunk.iter().map(|&sequence| self.clear_attempts(sequence))).await?;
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

    /// Adds the gap between the group's position and the topic's `first` message to the stored count, which
    /// it returns. The server keeps no such count, and the gap closes with the next delivery.
    pub(super) async fn count_dropped(&self, first: u64, consumers: &[ConsumerInfo]) -> Result<u64> {
        let api = &self.topic.api;
        let subject = self.side_subject("dropped");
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

    /// An existing side stream has fixed subjects, so this uses one of those. No group name has a `~`.
    fn attempts_subject(&self, sequence: u64) -> String {
        format!("{}~{sequence}", self.side_subject("dropped"))
    }
}

/// Whether the topic can remove messages that a group still needs.
pub(super) fn can_drop(config: &TopicConfig) -> bool {
    config.overflow == Overflow::DropOldest || config.age_max.is_some()
}

/// The messages for which a group has stored [`Attempts`], and that it has not acknowledged since.
pub(super) async fn recorded(topic: &RemoteTopic, group: &str) -> Result<BTreeSet<u64>> {
    let query = json!({ "subjects_filter": format!("{}.dropped.*", topic.root) });
    let info: Option<StreamInfo> = found(topic.api.call("STREAM.INFO", &topic.side_stream, query).await)?;
    let subjects = info.ok_or_else(|| missing(topic, group))?.state.subjects;
    let own = format!("{}.dropped.{group}~", topic.root);
    Ok(subjects.keys().filter_map(|subject| subject.strip_prefix(&own)?.parse().ok()).collect())
}

/// Whether all of a group's consumers exist.
async fn is_complete(first: Lane<'_>) -> Result<bool> {
    let Some(info) = first.find().await? else { return Ok(false) };
    let others = 1..lanes(&Settings::of(&info, first.group)?.config);
    Ok(try_join_all(others.map(|index| Lane { index, ..first }.find())).await?.iter().all(Option::is_some))
}

/// Gives a group's consumers new settings, and returns those of the first.
async fn update(
    first: Lane<'_>,
    consumers: &[ConsumerInfo],
    config: GroupConfig,
    stored: &Settings,
) -> Result<Settings> {
    // A waiting consumer has yet to hear of a shorter lease.
    let is_shorter = config.visibility_timeout < stored.ack_wait;
    let is_idle =
        consumers.iter().all(|info| info.num_ack_pending == 0 && !(is_shorter && info.num_waiting > 0));
    let ack_wait = if is_idle { config.visibility_timeout } else { stored.ack_wait };
    let store = async |index: usize| {
        let old = Settings::of(&consumers[index], first.group)?;
        let delayed_places = old.delayed_places.min(consumers[index].num_ack_pending);
        let new = Settings { config: config.clone(), ack_wait, delayed_places };
        if (&new.config, new.ack_wait) != (&old.config, old.ack_wait) {
            Lane { index, ..first }.store(&new, "").await?;
        }
        Ok::<_, Error>(new)
    };
    // Consumers read the settings from the first lane, so it comes last.
    try_join_all((1..consumers.len()).map(store)).await?;
    store(0).await
}

/// Gives new settings to this broker's users of the group.
fn remember(topic: &RemoteTopic, group: &str, settings: Settings) -> Arc<Cached> {
    let mut groups = lock(&topic.groups);
    let read = (Arc::new(settings), Instant::now());
    if let Some(settings) = groups.get(group).and_then(Weak::upgrade) {
        *lock(&settings) = read;
        return settings;
    }
    let settings = Arc::new(Mutex::new(read));
    groups.retain(|_, settings| settings.strong_count() > 0);
    groups.insert(group.to_owned(), Arc::downgrade(&settings));
    settings
}
