//! Processes queued requests and replicated changes in batches, each with one storage read and one write.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_clocks::VersionVector;
use quorate_core::NodeId;
use quorate_storage::io::Work;
use quorate_storage::{Key, Scanned, Write};

use super::conflicts::Conflicts;
use super::error::Error;
use super::index::{Slot, Stored, after, write_entry};
use super::io::{CHANGES, Event, RECORDS, REMOVED, Request, RequestId};
use super::message::Place;
use super::node::{Node, Promise, Purpose};
use super::record::{Record, Version};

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

pub(crate) struct Entry {
    pub(crate) stored: Stored,
    pub(crate) fate: Fate,
}

#[derive(PartialEq, Eq)]
pub(crate) enum Fate {
    Unchanged,
    Changed,
    /// It has changed to exactly what this peer sent.
    Copied(NodeId),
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
        let entries = keys.into_iter().zip(records).map(|(key, stored)| self.entry(key, stored));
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
            .map(|(key, stored)| self.entry(key, Some(stored)))
            .collect();
        let split = records.partition_point(|(key, _)| is_within(key));
        let later = records.split_off(split);
        for (key, record) in &mut records {
            let entry = entries.entry(key.clone()).or_insert_with(|| self.entry(key.clone(), None).1);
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

    /// Checks what was read for a key against its checksum and the index.
    fn entry(&mut self, key: Bytes, bytes: Option<Bytes>) -> (Bytes, Entry) {
        let change = self.index.get(&key).map_or(0, |slot| slot.change);
        let entry = match bytes.as_ref().and_then(|bytes| Stored::decode(&key, bytes)) {
            Some(stored) if stored.change == change => Entry { stored, fate: Fate::Unchanged },
            _ if change > 0 => Entry { stored: Stored { change, ..Stored::default() }, fate: Fate::Damaged },
            _ => {
                if bytes.is_some() {
                    self.remove_stray(&key);
                }
                Entry { stored: Stored::default(), fate: Fate::Unchanged }
            }
        };
        (key, entry)
    }

    /// Removes a record that corruption has moved to a key that has none. The key it came from counts as damaged.
    pub(crate) fn remove_stray(&mut self, key: &Bytes) {
        self.stage.write(Write::Record { key: Key::new(RECORDS, key.clone()), record: None });
        self.event(Event::MetadataDamaged { what: "a record's key" });
    }

    /// Whether there are records that can't be read.
    fn tell_damaged(&mut self, entries: &BTreeMap<Bytes, Entry>) -> bool {
        let damaged = entries.iter().filter(|(_, entry)| entry.fate == Fate::Damaged);
        damaged.map(|(key, _)| self.damaged(key)).count() > 0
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
            if !matches!(entry.fate, Fate::Unchanged | Fate::Damaged) {
                self.store(key, entry);
            }
        }
    }

    fn store(&mut self, key: &Bytes, Entry { stored, fate }: &mut Entry) {
        let before = if *fate == Fate::Forgotten {
            self.stage.write(Write::Record { key: Key::new(RECORDS, key.clone()), record: None });
            self.counts.forgotten = self.counts.forgotten.max(stored.change);
            *stored = Stored::default();
            self.index.set(key, None)
        } else {
            self.counts.changes += 1;
            stored.change = self.counts.changes;
            if let Fate::Copied(from) = *fate {
                self.upstreams.entry(from).and_modify(|link| link.received.push(stored.change));
            }
            let is_removed = stored.record.is_removed();
            self.counts.removed += u64::from(is_removed);
            self.stage.write(stored.write(key, &mut self.buffer));
            self.list_key(key, Slot { change: stored.change, is_removed })
        };
        if let Some(Slot { change, is_removed }) = before {
            self.stage.write(write_entry(CHANGES, change, None));
            if is_removed {
                self.stage.write(write_entry(REMOVED, change, None));
                self.counts.removed = self.counts.removed.saturating_sub(1);
            }
        }
        self.audit.iter_mut().for_each(|audit| audit.set(key, stored.change));
        self.counts.keys = self.index.len();
        *fate = Fate::Unchanged;
    }
}

/// The keys of some jobs, in the order in which they are needed.
fn keys(jobs: &[Job]) -> Vec<Bytes> {
    let mut known = BTreeSet::new();
    jobs.iter().filter_map(Job::key).filter(|key| known.insert(*key)).cloned().collect()
}

/// How many jobs make a turn.
const TURN_JOBS_MAX: usize = 1024;
/// How many bytes of records are read for it, unless a single one is longer.
const TURN_BYTES_MAX: usize = 16 << 20;
