use std::collections::BTreeMap;

use super::dedup::Dedup;
use super::format::{Entry, Id, Replay, decode, encode};
use super::group::GroupState;
use super::millis;
use super::store::{Reader, Store};
use crate::error::{Error, Result, topic_label};
use crate::{Message, Overflow, Published, Retention, TopicConfig};

/// A topic and its groups. Messages stay in the store.
pub(super) struct TopicState {
    pub(super) stream: u64,
    pub(super) config: TopicConfig,
    pub(super) groups: BTreeMap<String, GroupState>,
    pub(super) rejected: u64,
    /// The oldest retained message. The store catches up in `trim`.
    pub(super) first: u64,
    name: String,
    /// The size of the retained messages.
    bytes: u64,
    /// When the oldest message reaches `age_max`.
    expiry: Option<u64>,
    oldest: Reader,
    dedup: Dedup,
}

impl TopicState {
    pub(super) fn load(store: &dyn Store, stream: u64, name: String, config: TopicConfig) -> Result<Self> {
        Ok(Self {
            stream,
            config,
            groups: BTreeMap::new(),
            rejected: 0,
            first: store.range(stream).start,
            name,
            bytes: 0,
            expiry: None,
            oldest: Reader::new(stream),
            dedup: Dedup::load(store, stream + 1)?,
        })
    }

    /// Rebuilds the counters from the messages, and completes changes that a crash cut in two. Returns the latest
    /// stored time, or `now` if that is later.
    pub(super) fn recover(&mut self, store: &mut dyn Store, now: u64) -> Result<u64> {
        let (range, mut reader) = (store.range(self.stream), Reader::new(self.stream));
        let mut latest = self.groups.values().map(|group| group.saved_at).fold(now, u64::max);
        for sequence in range.clone() {
            let record = reader.get(store, sequence)?;
            let (entry, _) = decode::<Entry>(&record)?;
            latest = latest.max(entry.time);
            self.observe(sequence, &entry);
            // Only the last message can lack the record that follows it.
            if sequence + 1 == range.end {
                self.complete_append(store, sequence, &entry)?;
            }
        }
        self.groups.values_mut().for_each(GroupState::finish_loading);
        Ok(latest)
    }

    pub(super) fn publish(
        &mut self,
        store: &mut dyn Store,
        message: &Message,
        now: u64,
    ) -> Result<Published> {
        message.validate(&self.config)?;
        self.dedup.expire(&self.config, now);
        if let Some(sequence) = message.id.as_ref().and_then(|id| self.dedup.sequence_of(id)) {
            return Ok(Published { sequence, duplicate: true });
        }
        Ok(Published { sequence: self.append(store, message, None, now)?, duplicate: false })
    }

    pub(super) fn append(
        &mut self,
        store: &mut dyn Store,
        message: &Message,
        replay: Option<Replay>,
        now: u64,
    ) -> Result<u64> {
        let entry = Entry::new(message, now, replay);
        let max = (store.record_bytes_max() - RECORD_OVERHEAD) as u64;
        if entry.size > max {
            return Err(Error::TooLarge { bytes: entry.size, max });
        }
        while !self.has_room(store, entry.size) {
            let may_drop = self.config.overflow == Overflow::DropOldest;
            if !self.evict_if(store, |_, needed| may_drop || !needed)? {
                self.rejected += 1;
                return Err(Error::Full { what: topic_label(&self.name) });
            }
        }
        let sequence = store.append(self.stream, &[&encode(&entry)?, &message.body])?;
        self.observe(sequence, &entry);
        self.complete_append(store, sequence, &entry)?;
        Ok(sequence)
    }

    /// Applies retention and ends the leases and delays that are due.
    pub(super) fn tick(&mut self, store: &mut dyn Store, now: u64) -> Result<()> {
        let age_max = self.config.age_max.map(millis);
        let is_queue = self.config.retention == Retention::UntilAcked;
        let mut expiry = None;
        while (is_queue || age_max.is_some())
            && self.evict_if(store, |entry, needed| {
                expiry = age_max.map(|age| entry.time.saturating_add(age));
                is_queue && !needed || expiry.is_some_and(|expiry| expiry <= now)
            })?
        {
            expiry = None;
        }
        self.expiry = expiry;
        self.dedup.expire(&self.config, now);
        self.groups.values_mut().try_for_each(|group| group.tick(store, now))
    }

    pub(super) fn next_timer(&self) -> Option<u64> {
        // Rounding keeps an idle topic from committing for each expired message.
        let expiry = self.expiry.map(|expiry| expiry.saturating_add(999) / 1000 * 1000);
        self.groups.values().filter_map(GroupState::next_timer).chain(expiry).min()
    }

    /// Removes evicted messages and expired IDs from the store.
    pub(super) fn trim(&self, store: &mut dyn Store) -> Result<()> {
        store.remove_prefix(self.stream, self.first)?;
        self.dedup.trim(store)
    }

    fn observe(&mut self, sequence: u64, entry: &Entry) {
        self.bytes += entry.size;
        self.groups.values_mut().for_each(|group| group.observe(sequence, entry));
    }

    /// Records a message's ID, or removes the dead letter that it replays. Repeating it has no effect.
    fn complete_append(&mut self, store: &mut dyn Store, sequence: u64, entry: &Entry) -> Result<()> {
        match (entry.replay, entry.id) {
            (Some(replay), _) => {
                let group = self.groups.values_mut().find(|group| group.stream == replay.group);
                group.map_or(Ok(()), |group| group.dead.remove(store, replay.letter))
            }
            (None, Some(id)) if self.dedup.is_behind(sequence) => {
                self.dedup.insert(store, &Id { id, sequence, time: entry.time })
            }
            _ => Ok(()),
        }
    }

    fn has_room(&self, store: &dyn Store, size: u64) -> bool {
        let TopicConfig { retention, messages_max, bytes_max, .. } = self.config;
        let (messages, bytes) = match self.groups.values().next() {
            Some(group) if retention == Retention::UntilAcked => (group.lag(), group.bytes),
            _ => (store.range(self.stream).end - self.first, self.bytes),
        };
        // A queue stores acknowledged messages until all older ones are done. They get an allowance of their own.
        messages < messages_max
            && bytes + size <= bytes_max
            && self.bytes + size <= bytes_max.saturating_mul(2)
    }

    /// Evicts the oldest message if there is one and `decide` agrees, given whether it is still needed.
    fn evict_if(&mut self, store: &dyn Store, decide: impl FnOnce(&Entry, bool) -> bool) -> Result<bool> {
        if self.first == store.range(self.stream).end {
            return Ok(false);
        }
        let record = self.oldest.get(store, self.first)?;
        let (entry, _) = decode::<Entry>(&record)?;
        let awaits_group = self.groups.is_empty() && self.config.retention == Retention::UntilAcked;
        if !decide(&entry, awaits_group || self.groups.values().any(|group| group.needs(self.first, &entry)))
        {
            return Ok(false);
        }
        self.groups.values_mut().for_each(|group| group.evict(self.first, &entry));
        self.bytes -= entry.size;
        self.first += 1;
        Ok(true)
    }
}

/// Room for an entry's framing and a dead letter's reason.
const RECORD_OVERHEAD: usize = 1024;
