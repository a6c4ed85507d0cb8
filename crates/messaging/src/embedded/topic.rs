use std::collections::BTreeMap;
use std::time::SystemTime;

use quorate_core::Outcome;

use super::dedup::Dedup;
use super::format::{Entry, Id, Origin, VACANT, decode, encode, require_format_2};
use super::group::GroupState;
use super::messages::Messages;
use super::millis;
use super::sparse::weight;
use super::store::{Reader, Store};
use crate::Message;
use crate::broker::{Due, Published};
use crate::error::{Error, Result, group_label, topic_label};
use crate::settings::{Overflow, Retention, TopicConfig};

/// A topic and its groups. Messages stay in the store.
pub(super) struct TopicState {
    pub(super) config: TopicConfig,
    pub(super) messages: Messages,
    pub(super) groups: BTreeMap<String, GroupState>,
    pub(super) rejected: u64,
    /// Its entry in the broker's timers.
    pub(super) timer: Option<u64>,
    name: String,
    /// When the oldest message reaches `age_max`.
    expiry: Option<u64>,
    dedup: Dedup,
}

impl TopicState {
    pub(super) fn load(store: &dyn Store, stream: u64, name: String, config: TopicConfig) -> Result<Self> {
        Ok(Self {
            config,
            messages: Messages::new(store, stream),
            groups: BTreeMap::new(),
            rejected: 0,
            timer: None,
            name,
            expiry: None,
            dedup: Dedup::load(store, stream + 1)?,
        })
    }

    /// Rebuilds the counters from the messages, and completes changes that a crash cut in two. Returns the
    /// latest stored time, or `now` if that is later.
    pub(super) fn recover(&mut self, store: &mut dyn Store, now: u64) -> Result<u64> {
        let mut latest = self.groups.values().map(|group| group.saved.time).fold(now, u64::max);
        self.messages.load_relocated(store)?;
        let relocated = Vec::from_iter(self.messages.relocated.ids_after(0));
        for &sequence in &relocated {
            let record = self.messages.read(store, sequence)?;
            let (entry, _) = decode::<Entry>(&record)?;
            self.groups.values_mut().for_each(|group| group.observe(sequence, &entry));
        }
        self.release(relocated);
        let range = store.range(self.messages.stream);
        let mut reader = Reader::new(self.messages.stream);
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

    pub(super) fn group(&mut self, name: &str) -> Result<(&mut GroupState, &Messages)> {
        let group = self.groups.get_mut(name).filter(|_| name != VACANT);
        Ok((group.ok_or_else(|| Error::NotFound { what: group_label(&self.name, name) })?, &self.messages))
    }

    /// A delay comes with the wall clock's time at the call.
    pub(super) fn publish(
        &mut self,
        store: &mut dyn Store,
        message: &Message,
        due: Option<(Due, SystemTime)>,
        now: u64,
    ) -> Result<Published> {
        message.validate(&self.config)?;
        let delay = due.map(|(due, called)| due.delay(message, &self.config, called)).transpose()?;
        self.dedup.expire(&self.config, now);
        if let Some(sequence) = message.id.as_ref().and_then(|id| self.dedup.sequence_of(id)) {
            return Ok(Published { sequence, duplicate: true });
        }
        // Both terms are rounded down, and the message must not be early.
        let due = delay.filter(|delay| !delay.is_zero()).map(|delay| now + millis(delay) + 2);
        let origin = due.map_or(Origin::Published, Origin::Delayed);
        Ok(Published { sequence: self.append(store, message, origin, now)?, duplicate: false })
    }

    pub(super) fn append(
        &mut self,
        store: &mut dyn Store,
        message: &Message,
        origin: Origin,
        now: u64,
    ) -> Result<u64> {
        let entry = Entry::new(message, now, origin);
        let max = (store.record_bytes_max() - RECORD_OVERHEAD) as u64;
        if entry.size > max {
            return Err(Error::TooLarge { bytes: entry.size, max });
        }
        self.release_finished();
        while !self.has_room(store, entry.size) {
            if !self.make_room(store)? {
                self.rejected += 1;
                return Err(Error::Full { what: topic_label(&self.name) });
            }
        }
        if entry.due().is_some() {
            require_format_2(store)?;
        }
        let sequence = store.append(self.messages.stream, &[&encode(&entry)?, &message.body])?;
        self.observe(sequence, &entry);
        self.complete_append(store, sequence, &entry)?;
        Ok(sequence)
    }

    /// Applies the age limits, and ends the leases and delays that are due.
    pub(super) fn tick(&mut self, store: &mut dyn Store, now: u64) -> Result<()> {
        self.expiry = None;
        if let Some(age_max) = self.config.age_max.map(millis) {
            let mut expiry = None;
            while self.evict_if(store, self.messages.oldest(), |entry, _| {
                expiry = Some(entry.time.saturating_add(age_max)).filter(|expiry| *expiry > now);
                expiry.is_none()
            })? {}
            self.expiry = expiry;
        }
        self.dedup.expire(&self.config, now);
        self.groups.values_mut().try_for_each(|group| group.tick(store, &self.messages, now))
    }

    pub(super) fn next_timer(&self, now: u64) -> Option<u64> {
        // Rounding keeps an idle topic from committing for each expired message or ID.
        let round =
            |time: Option<u64>, unit: u64| time.map(|time| time.saturating_add(unit - 1) / unit * unit);
        let expiries = [round(self.expiry, 1000), round(self.dedup.expiry(&self.config), 10_000)];
        self.groups.values().map(|group| group.next_timer(now)).chain(expiries).flatten().min()
    }

    /// Stages the groups' progress and the removals. It has staged everything if the store still has room.
    pub(super) fn save(&mut self, store: &mut dyn Store, now: u64) -> Result<()> {
        self.groups.values_mut().try_for_each(|group| group.save(store, &self.messages, now))?;
        self.release_finished();
        if self.config.retention == Retention::UntilAcked {
            while self.evict_unneeded(store)?
                || self.is_mostly_finished(store) && store.may_compact() && self.relocate(store)?
            {
            }
        }
        self.messages.trim(store)?;
        self.dedup.trim(store)
    }

    /// Removes those of these messages that are relocated and that no group holds.
    pub(super) fn release(&mut self, sequences: Vec<u64>) {
        for sequence in sequences {
            if sequence < self.messages.first && !self.groups.values().any(|group| group.holds(sequence)) {
                self.messages.relocated.remove(sequence);
            }
        }
    }

    fn release_finished(&mut self) {
        let first = self.messages.first;
        let finished = self.groups.values_mut().flat_map(|group| group.finished.drain(..));
        let relocated = finished.filter(|sequence| *sequence < first).collect();
        self.release(relocated);
    }

    fn observe(&mut self, sequence: u64, entry: &Entry) {
        self.messages.observe(entry.size);
        self.groups.values_mut().for_each(|group| group.observe(sequence, entry));
    }

    /// Records a message's ID, or removes the dead letter that it replays. Repeating it has no effect.
    fn complete_append(&mut self, store: &mut dyn Store, sequence: u64, entry: &Entry) -> Result<()> {
        match (entry.origin, entry.id) {
            (Origin::Replayed(replay), _) => {
                let group = self.groups.values_mut().find(|group| group.stream == replay.group);
                group.map_or(Ok(()), |group| group.dead.remove(store, replay.letter))
            }
            (_, Some(id)) if self.dedup.is_behind(sequence) => {
                self.dedup.insert(store, &Id { id, sequence, time: entry.time })
            }
            _ => Ok(()),
        }
    }

    fn has_room(&self, store: &dyn Store, size: u64) -> bool {
        let TopicConfig { retention, messages_max, bytes_max, .. } = self.config;
        let (messages, bytes) = match self.groups.values().next() {
            Some(group) if retention == Retention::UntilAcked => (group.lag(), group.bytes),
            _ => (self.messages.len(store), self.messages.bytes()),
        };
        messages < messages_max && bytes + size <= bytes_max
    }

    /// Evicts or relocates one message, if that can lead to room.
    fn make_room(&mut self, store: &mut dyn Store) -> Result<bool> {
        if self.config.overflow == Overflow::DropOldest {
            return self.evict_if(store, self.messages.oldest(), |_, _| true);
        }
        if self.evict_unneeded(store)? {
            return Ok(true);
        }
        let retained = self.messages.len(store);
        if self.config.retention != Retention::Limits
            || self.groups.values().any(|group| group.lag() >= retained)
        {
            return Ok(false);
        }
        if !store.has_room() {
            store.commit().map_err(|error| match error {
                Error::DiskFull { .. } => Error::DiskFull { outcome: Outcome::NotDone },
                error => error,
            })?;
        }
        self.relocate(store)
    }

    /// Whether the finished messages in a queue's range outweigh the others.
    fn is_mostly_finished(&self, store: &dyn Store) -> bool {
        let Some(group) = self.groups.values().next() else { return false };
        let relocated = weight(self.messages.relocated.len(), self.messages.relocated.bytes());
        let live = (weight(group.lag(), group.bytes) + group.dead.pinned_weight()).saturating_sub(relocated);
        let allowed = store.garbage_allowed().min(self.config.bytes_max);
        self.messages.range_weight(store).saturating_sub(live) > live.max(allowed)
    }

    /// Relocates the first message of the range, unless a group has yet to read it.
    fn relocate(&mut self, store: &mut dyn Store) -> Result<bool> {
        let sequence = self.messages.first;
        let Some(record) = self.messages.peek(store, sequence)? else { return Ok(false) };
        let (entry, _) = decode::<Entry>(&record)?;
        if self.groups.values().any(|group| group.has_unread(sequence, &entry)) {
            return Ok(false);
        }
        self.groups.values_mut().for_each(|group| group.skip(sequence));
        self.messages.relocate(store, &record, entry.size).map(|()| true)
    }

    fn evict_unneeded(&mut self, store: &dyn Store) -> Result<bool> {
        self.evict_if(store, self.messages.first, |_, needed| !needed)
    }

    /// Evicts the oldest message or the first of the range if `decide` agrees, given whether it is still
    /// needed.
    fn evict_if(
        &mut self,
        store: &dyn Store,
        sequence: u64,
        decide: impl FnOnce(&Entry, bool) -> bool,
    ) -> Result<bool> {
        let Some(record) = self.messages.peek(store, sequence)? else { return Ok(false) };
        let (entry, _) = decode::<Entry>(&record)?;
        let needed = self.groups.is_empty() && self.config.retention == Retention::UntilAcked
            || self.groups.values().any(|group| group.holds(sequence) || group.has_unread(sequence, &entry));
        if !decide(&entry, needed) || self.groups.values().any(|group| group.dead.pins(sequence)) {
            return Ok(false);
        }
        self.groups.values_mut().for_each(|group| group.evict(sequence, &entry));
        self.messages.remove(sequence, entry.size);
        Ok(true)
    }
}

/// Room for an entry's framing and a dead letter's reason.
const RECORD_OVERHEAD: usize = 1024;
