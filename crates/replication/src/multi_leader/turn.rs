//! Processes queued requests and replicated changes in batches, each with one storage read and one write.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut, Bytes, BytesMut};
use quorate_clocks::{Dot, HybridStamp, VersionVector};
use quorate_core::NodeId;

use super::conflicts::{Conflicts, live};
use super::error::Error;
use super::io::{CHANGES, Context, Event, RECORDS, REMOVED, Reply, Request, RequestId, Seen};
use super::message::Place;
use super::node::{Node, Promise, Purpose};
use super::record::{Record, Version};
use super::serve::{after, number_of};
use crate::key::Key;
use crate::storage::{Scanned, Write};
use crate::wire::{Reader, WireError};
use crate::work::Work;

/// What waits for records.
#[derive(Clone, Debug)]
pub(crate) enum Job {
    /// Somebody's request.
    Request { id: RequestId, request: Request },
    /// What another site has of a key.
    Join { from: NodeId, key: Bytes, record: Record },
    /// What another site has of a key whose record can't be read here.
    Mend { from: NodeId, call: u64, key: Bytes, record: Record },
    /// Everything of another site's answer is done: this is how far it goes, and what is reflected with it.
    Advance { from: NodeId, place: Place, behind: Option<u64>, known: Option<VersionVector> },
    /// All that another site has from one key to another.
    Part { from: NodeId, first: Bytes, place: Place, records: Vec<(Bytes, Record)>, known: VersionVector },
    /// A removed key is to be forgotten, if this was its last change.
    Forget { key: Bytes, change: u64 },
}

/// A record, and which change made it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stored {
    /// Zero if there is none.
    pub(crate) change: u64,
    pub(crate) record: Record,
}

pub(crate) struct Entry {
    pub(crate) stored: Stored,
    pub(crate) was_removed: bool,
    pub(crate) fate: Fate,
}

#[derive(PartialEq, Eq)]
pub(crate) enum Fate {
    Unchanged,
    Changed,
    Forgotten,
    /// It can't be read, and stays as it is: taken for missing, it would pass for removed.
    Damaged,
}

impl Job {
    fn key(&self) -> Option<&Bytes> {
        match self {
            Self::Request { request: Request::Write { key, .. } | Request::Read { key }, .. } => Some(key),
            Self::Join { key, .. } | Self::Mend { key, .. } | Self::Forget { key, .. } => Some(key),
            Self::Advance { .. } | Self::Part { .. } => None,
        }
    }
}

impl Node {
    /// Reads what the waiting jobs need, unless a turn is under way.
    pub(crate) fn begin_turn(&mut self) {
        if !self.turn.is_empty() || self.jobs.is_empty() {
            return;
        }
        if let Some(Job::Part { first, .. }) = self.jobs.front() {
            let (from, bytes_max) = (first.clone(), self.config.batch_bytes_max);
            self.turn.extend(self.jobs.pop_front());
            return self.read(Purpose::Turn, |id| Work::Scan { id, keyspace: RECORDS, from, bytes_max });
        }
        let count =
            self.jobs.iter().take(TURN_JOBS_MAX).take_while(|job| !matches!(job, Job::Part { .. })).count();
        self.turn.extend(self.jobs.drain(..count));
        let keys = keys(&self.turn).into_iter().map(|key| Key::new(RECORDS, key)).collect();
        self.read(Purpose::Turn, |id| Work::Read { id, keys, bytes_max: TURN_BYTES_MAX });
    }

    pub(crate) fn turn_read(&mut self, records: Vec<Option<Bytes>>) {
        let mut jobs = std::mem::take(&mut self.turn);
        let keys = keys(&jobs);
        if let Some(left_out) = keys.get(records.len()) {
            // It waits for the next turn, with all that came after it.
            let done = jobs.iter().take_while(|job| job.key() != Some(left_out)).count();
            jobs.drain(done..).rev().for_each(|job| self.jobs.push_front(job));
        }
        let entries = keys.into_iter().zip(records).map(|(key, stored)| (key, entry(stored)));
        let mut entries: BTreeMap<Bytes, Entry> = entries.collect();
        let mut replies = Vec::new();
        for job in jobs {
            let entry = job.key().cloned().and_then(|key| entries.get_mut(&key));
            match (job, entry) {
                (
                    Job::Request { id, request: Request::Read { .. } | Request::Write { seen: Some(_), .. } },
                    Some(Entry { fate: Fate::Damaged, .. }),
                ) => replies.push((id, Err(Error::Damaged))),
                (Job::Join { from, .. }, Some(Entry { fate: Fate::Damaged, .. })) => self.hold(from),
                (Job::Request { id, request }, Some(entry)) => {
                    let result = match request {
                        Request::Write { key, value, seen } => {
                            self.write(&key, entry, value, seen.map(|seen| *seen))
                        }
                        Request::Read { key } => self.seen(&key, &entry.stored.record),
                    };
                    replies.push((id, result));
                }
                (Job::Join { from, key, record }, Some(entry)) => self.join(from, &key, entry, &record),
                (Job::Mend { from, call, key, record }, Some(entry)) => {
                    self.mend((from, call), &key, entry, record);
                }
                (Job::Forget { key, change }, Some(entry)) => self.forget(&key, entry, change),
                (Job::Advance { from, place, behind, known }, _) => {
                    self.store_all(&mut entries);
                    self.advance(from, place, behind, known);
                }
                _ => {}
            }
        }
        self.store_all(&mut entries);
        self.tell_damaged(&entries);
        self.requests = self.requests.saturating_sub(replies.len());
        // Whatever was read or written here is durable when it is told.
        replies.into_iter().for_each(|(id, result)| self.stage.promise(Promise::Reply { id, result }));
        self.forget_next();
    }

    /// Compares a stretch of all records with what another site has of it.
    pub(crate) fn part_read(&mut self, scanned: Scanned) {
        let Some(Job::Part { from, place, mut records, known, .. }) = self.turn.pop() else { return };
        // Up to where both are at hand.
        let here = scanned.records.last().filter(|_| !scanned.ended).map(|(key, _)| after(key));
        let end = [&here, &place.cursor].into_iter().flatten().min().cloned();
        let is_within = |key: &Bytes| end.as_ref().is_none_or(|end| key < end);
        let mut entries: BTreeMap<Bytes, Entry> = scanned
            .records
            .into_iter()
            .filter(|(key, _)| is_within(key) && place.scope.contains(key))
            .map(|(key, stored)| (key, entry(Some(stored))))
            .collect();
        let split = records.partition_point(|(key, _)| is_within(key));
        let later = records.split_off(split);
        for (key, record) in &mut records {
            let entry = entries.entry(key.clone()).or_insert_with(|| entry(None));
            let is_gone = |dot| known.contains(dot) && !record.context.contains(dot);
            if entry.stored.record.versions.iter().any(|version| is_gone(version.dot)) {
                // The key was removed there, that was forgotten, and it was written anew.
                let _ = record.context.merge(&known);
            }
            if entry.fate != Fate::Damaged {
                self.join(from, key, entry, record);
            }
        }
        for (key, entry) in &mut entries {
            if records.binary_search_by(|(other, _)| other.cmp(key)).is_ok() {
                continue;
            }
            // It isn't there. What of it is known there was removed.
            let before = entry.stored.record.versions.len();
            entry.stored.record.versions.retain(|version| !known.contains(version.dot));
            if entry.stored.record.versions.len() < before {
                // By a write that is forgotten there: the record says that it reflects it, for those who get it from
                // here.
                let _ = entry.stored.record.context.merge(&known);
                entry.fate = Fate::Changed;
            }
        }
        self.store_all(&mut entries);
        if self.tell_damaged(&entries) {
            self.hold(from);
            return self.advance_part(from, place, known);
        }
        match end {
            Some(end) if Some(&end) != place.cursor.as_ref() => {
                self.jobs.push_front(Job::Part { from, first: end, place, records: later, known });
            }
            _ => self.advance_part(from, place, known),
        }
    }

    /// Whether there are records that can't be read.
    fn tell_damaged(&mut self, entries: &BTreeMap<Bytes, Entry>) -> bool {
        let damaged = entries.iter().filter(|(_, entry)| entry.fate == Fate::Damaged);
        damaged.map(|(key, _)| self.damaged(key)).count() > 0
    }

    fn write(
        &mut self,
        key: &Bytes,
        entry: &mut Entry,
        value: Option<Bytes>,
        seen: Option<Context>,
    ) -> Result<Reply, Error> {
        let is_damaged = entry.fate == Fate::Damaged;
        if is_damaged {
            // It replaces all that was known here of the key.
            entry.stored.record.context = self.with_own(self.knowledge.of_key(key));
        }
        let record = &mut entry.stored.record;
        let invalid = |field, reason| Error::Invalid { field, reason };
        if value.as_ref().is_some_and(|value| value.len() > self.config.value_bytes_max) {
            return Err(invalid("value", "exceeds `Config::value_bytes_max`"));
        }
        if value.is_none() && seen.is_none() && record.is_removed() && !is_damaged {
            return Ok(Reply::Written);
        }
        let mut context = record.context.clone();
        let seen =
            seen.unwrap_or_else(|| Context { versions: context.clone(), latest: HybridStamp::default() });
        let (replaced, latest) = (seen.versions, seen.latest);
        let dot = Dot::new(self.store, self.counts.writes + 1);
        let dot = dot.ok_or_else(|| invalid("site", "its write counter is exhausted"))?;
        let merged = context.merge(&replaced).and_then(|()| context.raise(dot.actor(), dot.counter()));
        merged.map_err(|_| invalid("seen", "has more sites than a version vector holds"))?;
        let mut versions = record.versions.clone();
        // Whatever the clocks say, a write is later than what it replaces: a site that knows only that, and one that knows only the
        // write, must come to the same end of a conflict with a third. What can't be looked at any more is any of these.
        let unseen = if is_damaged {
            self.counts.latest
        } else if versions.is_empty() {
            self.counts.buried
        } else {
            0
        };
        let latest = versions.iter().map(|version| version.stamp).fold(latest, Ord::max);
        let latest = latest.max(HybridStamp::from_u64(unseen));
        versions.retain(|version| !replaced.contains(version.dot));
        if !matches!(self.config.conflicts, Conflicts::LastWriter) {
            let (versions_max, bytes_max) = (self.config.versions_max, self.config.record_bytes_max);
            if versions.len() >= versions_max {
                return Err(Error::Versions { limit: versions_max });
            }
            let values = versions.iter().map(|version| &version.value).chain([&value]).flatten();
            if values.map(Bytes::len).sum::<usize>() > bytes_max {
                return Err(Error::TooLong { limit: bytes_max });
            }
        }
        let _ = self.clock.observe(self.now, latest);
        let stamp = self.clock.next(self.now, HybridStamp::default());
        let stamp = stamp.map_err(|_| invalid("clock", "not set; send `Input::Wall` first"))?;
        let after =
            latest.as_u64().checked_add(1).ok_or_else(|| invalid("seen", "its timestamp is out of range"))?;
        let stamp = stamp.max(HybridStamp::from_u64(after));
        self.counts.writes = dot.counter();
        self.counts.latest = self.counts.latest.max(stamp.as_u64());
        versions.push(Version { dot, stamp, value });
        versions.sort_by_key(|version| version.dot);
        self.conflict(key, |conflicts| conflicts.settle(&mut versions));
        *record = Record { context, versions };
        entry.fate = Fate::Changed;
        Ok(Reply::Written)
    }

    fn seen(&self, key: &Bytes, record: &Record) -> Result<Reply, Error> {
        let latest = record.versions.iter().map(|version| version.stamp).max().unwrap_or_default();
        let (values, context) =
            (live(&record.versions), Context { versions: record.context.clone(), latest });
        let seen = |value| Box::new(Seen { value, values, context });
        match self.config.conflicts.resolve(key, &record.versions) {
            Ok(value) => Ok(Reply::Read(seen(value))),
            Err(_) => Err(Error::Unsettled(seen(None))),
        }
    }

    fn join(&mut self, from: NodeId, key: &Bytes, entry: &mut Entry, theirs: &Record) {
        let known = self.with_own(self.knowledge.of_key(key));
        let Entry { stored: Stored { change, record }, .. } = entry;
        if *record == Record::default() && theirs.is_removed() && known.descends(&theirs.context) {
            // It was removed here too, and is forgotten: to remember it again would send it round for ever.
            return;
        }
        let before = record.clone();
        let mut lost = Err(());
        self.conflict(key, |conflicts| {
            lost = record.join(theirs, &known, conflicts).map_err(drop);
            lost.clone().unwrap_or_default()
        });
        if lost.is_err() || record.versions.len() > VERSIONS_MAX {
            *record = before;
            self.hold(from);
            return self.event(Event::Refused { from, reason: "a record with too many sites or versions" });
        }
        // The other has had this record, and has come to another since: it must hear of this one again.
        let has_had = self.downstreams.get(&from).is_some_and(|there| *change <= there.position);
        if *record != before || (record != theirs && has_had) {
            entry.fate = Fate::Changed;
        }
    }

    /// Settles a conflict, and tells what was lost.
    pub(crate) fn conflict(&mut self, key: &Bytes, settle: impl FnOnce(Conflicts) -> Vec<Version>) {
        let lost = settle(self.config.conflicts);
        if !lost.is_empty() {
            self.event(Event::Conflict { key: key.clone(), lost });
        }
    }

    /// Writes what has changed, each record as the newest change.
    fn store_all(&mut self, entries: &mut BTreeMap<Bytes, Entry>) {
        for (key, entry) in entries {
            if matches!(entry.fate, Fate::Changed | Fate::Forgotten) {
                self.store(key, entry);
            }
        }
    }

    fn store(&mut self, key: &Bytes, entry: &mut Entry) {
        let mut put = |keyspace, key: Bytes, record| {
            self.stage.write(Write::Record { key: Key::new(keyspace, key), record });
        };
        let Entry { stored: Stored { change, record }, was_removed, fate } = entry;
        let removed_there = *change > 0 && *was_removed;
        if *change > 0 {
            put(CHANGES, number(*change), None);
        }
        if removed_there {
            put(REMOVED, number(*change), None);
            self.counts.removed = self.counts.removed.saturating_sub(1);
        }
        if *fate == Fate::Forgotten {
            put(RECORDS, key.clone(), None);
            self.counts.forgotten = self.counts.forgotten.max(*change);
            *entry = Entry { stored: Stored::default(), was_removed: false, fate: Fate::Unchanged };
            return;
        }
        self.counts.changes += 1;
        *change = self.counts.changes;
        put(CHANGES, number(*change), Some(key.clone()));
        *was_removed = record.is_removed();
        if *was_removed {
            put(REMOVED, number(*change), Some(key.clone()));
            self.counts.removed += 1;
        }
        let mut value = BytesMut::new();
        value.put_u64_le(*change);
        record.put(&mut value);
        put(RECORDS, key.clone(), Some(value.freeze()));
        *fate = Fate::Unchanged;
    }

    /// Forgets the oldest removed keys, if there are too many.
    fn forget_next(&mut self) {
        let spare = self.config.removed_max / 8;
        let are_many = self.counts.removed > self.config.removed_max + spare;
        let are_left = self.unforgettable < self.counts.changes;
        if are_many && are_left && self.awaited() >= self.oldest_removed {
            let from = number(self.unforgettable + 1);
            self.read(Purpose::Forget, |id| Work::Scan {
                id,
                keyspace: REMOVED,
                from,
                bytes_max: FORGET_BYTES,
            });
        }
    }

    pub(crate) fn removed_read(&mut self, scanned: Scanned) {
        let surplus = self.counts.removed.saturating_sub(self.config.removed_max) as usize;
        let awaited = self.awaited();
        let removed =
            scanned.records.into_iter().filter_map(|(change, key)| Some((number_of(&change)?, key)));
        for (at, (change, key)) in removed.take(surplus).enumerate() {
            if at == 0 {
                self.oldest_removed = change;
            }
            if change > awaited {
                break;
            }
            self.jobs.push_back(Job::Forget { key, change });
        }
    }

    /// Forgets a key that was removed with this change, unless it has changed since.
    fn forget(&mut self, key: &Bytes, entry: &mut Entry, change: u64) {
        let Entry { stored, was_removed, fate } = entry;
        if *fate == Fate::Damaged {
            // That it is among the removed ones says enough.
            (stored.change, *was_removed, *fate) = (change, true, Fate::Forgotten);
        } else if stored.change == change && stored.record.is_removed() {
            if !self.with_own(self.knowledge.of_key(key)).descends(&stored.record.context) {
                // What was removed may still come, and nothing but this record tells that it is old.
                self.unforgettable = self.unforgettable.max(change);
                return;
            }
            let stamps = stored.record.versions.iter().map(|version| version.stamp.as_u64());
            self.counts.buried = stamps.fold(self.counts.buried, Ord::max);
            *fate = Fate::Forgotten;
        } else if stored.change != change {
            // If it couldn't be read when it was written over, it is still listed where it was.
            for keyspace in [CHANGES, REMOVED] {
                self.stage.write(Write::Record { key: Key::new(keyspace, number(change)), record: None });
            }
        }
    }
}

impl Stored {
    pub(crate) fn from_bytes(bytes: Bytes) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes);
        let stored = Self { change: reader.u64()?, record: Record::read(&mut reader)? };
        reader.finish()?;
        Ok(stored)
    }
}

/// The keys of some jobs, in the order in which they are needed.
fn keys(jobs: &[Job]) -> Vec<Bytes> {
    let mut known = BTreeSet::new();
    jobs.iter().filter_map(Job::key).filter(|key| known.insert(*key)).cloned().collect()
}

fn entry(stored: Option<Bytes>) -> Entry {
    let read = stored.map(Stored::from_bytes).transpose();
    let fate = if read.is_err() { Fate::Damaged } else { Fate::Unchanged };
    let stored = read.ok().flatten().unwrap_or_default();
    let was_removed = stored.record.is_removed();
    Entry { stored, was_removed, fate }
}

pub(crate) fn number(change: u64) -> Bytes {
    Bytes::copy_from_slice(&change.to_be_bytes())
}

/// How many versions a record can have.
const VERSIONS_MAX: usize = u16::MAX as usize;
/// How many jobs make a turn.
const TURN_JOBS_MAX: usize = 1024;
/// How many bytes of records are read for it, unless a single one is longer.
const TURN_BYTES_MAX: usize = 16 << 20;
/// How many bytes of removed keys are looked at together.
const FORGET_BYTES: usize = 16 << 10;
