//! Runs a batch of jobs on the records that were read for it, and writes those that change.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_storage::Scanned;
use quorate_storage::internal::outbox::{ReadResult, next_page};

use super::apply;
use super::context::Ctx;
use super::entry::{Entry, State};
use super::error::Error;
use super::evict::Evictor;
use super::io::Request;
use super::jobs::{Job, Jobs};
use super::message::Page;
use super::prune::{prune, prune_stored};
use super::pull::Puller;
use super::repair::Repairs;
use super::serve::Server;

/// The components that jobs affect, borrowed for one batch.
pub(crate) struct Batch<'a> {
    pub(crate) cx: &'a mut Ctx,
    pub(crate) jobs: &'a mut Jobs,
    pub(crate) puller: &'a mut Puller,
    pub(crate) server: &'a mut Server,
    pub(crate) repairs: &'a mut Repairs,
    pub(crate) evictor: &'a mut Evictor,
}

type Entries = BTreeMap<Bytes, Entry>;

impl Batch<'_> {
    pub(crate) fn run(mut self, result: ReadResult) {
        match result {
            ReadResult::Records(records) => self.run_jobs(records),
            ReadResult::Page(scanned) => {
                if let Some(Job::Page { from, page }) = self.jobs.take_batch(0).0.pop() {
                    self.compare(from, *page, scanned);
                }
            }
        }
    }

    fn run_jobs(&mut self, records: Vec<Option<Bytes>>) {
        let (jobs, keys) = self.jobs.take_batch(records.len());
        let mut entries = self.load(keys.into_iter().zip(records));
        let mut replies = Vec::new();
        for job in jobs {
            let entry = job.key().and_then(|key| entries.get_mut(key));
            let Self { cx, puller, .. } = self;
            match (job, entry) {
                (
                    Job::Request { id, request: Request::Read { .. } | Request::Write { seen: Some(_), .. } },
                    Some(Entry { state: State::Corrupt, .. }),
                ) => replies.push((id, Err(Error::Damaged))),
                (Job::Request { id, request: Request::Read { key } }, Some(entry)) => {
                    replies.push((id, apply::read(cx, &key, &entry.stored.record)));
                }
                (Job::Request { id, request: Request::Write { key, value, seen } }, Some(entry)) => {
                    let was_corrupt = entry.state == State::Corrupt;
                    let result = apply::write(cx, puller, &key, entry, value, seen.map(|seen| *seen));
                    if was_corrupt && result.is_ok() {
                        // The record may have held writes that the version vector does not cover yet.
                        puller.restart(cx);
                    }
                    replies.push((id, result));
                }
                (Job::Merge { from, key, .. }, Some(Entry { state: State::Corrupt, .. })) => {
                    puller.skip(from, &key)
                }
                (Job::Merge { from, key, record }, Some(entry)) => {
                    apply::merge(cx, puller, self.server, from, &key, entry, &record);
                }
                (Job::Repair { from, call, key, record }, Some(entry)) => {
                    let is_repaired = self.repairs.repair(cx, (from, call), &key, entry, record);
                    if is_repaired {
                        puller.rewind(|_| true);
                    }
                }
                (Job::Evict { key, change }, Some(entry)) => self.evictor.evict(cx, &key, entry, change),
                (Job::Prune { key, change }, Some(entry)) => {
                    prune_stored(cx, self.server, &key, entry, change)
                }
                (Job::Advance { from, progress }, _) => {
                    self.store(&mut entries);
                    if self.puller.advance(self.cx, from, progress) {
                        self.evictor.reconsider();
                    }
                }
                _ => {}
            }
        }
        self.store(&mut entries);
        self.report_corrupt(&entries);
        replies.into_iter().for_each(|(id, result)| self.jobs.reply(self.cx, id, result));
        self.evictor.start(self.cx, self.puller, self.server);
    }

    /// Merges a peer's page with the local records in its range, and deletes the versions that the peer has
    /// deleted.
    fn compare(&mut self, from: NodeId, mut page: Page, scanned: Scanned) {
        let Page { place, records, known, .. } = &mut page;
        // The comparison ends where the shorter of the two ranges does.
        let end = [&next_page(&scanned), &place.cursor].into_iter().flatten().min().cloned();
        let is_within = |key: &Bytes| end.as_ref().is_none_or(|end| key < end);
        let local =
            scanned.records.into_iter().filter(|(key, _)| is_within(key) && place.scope.contains(key));
        let mut entries = self.load(local.map(|(key, stored)| (key, Some(stored))));
        let later = records.split_off(records.partition_point(|(key, _)| is_within(key)));
        for (key, record) in records.iter_mut() {
            let entry = entries.entry(key.clone()).or_insert_with(|| Entry::load(self.cx, key, None));
            let is_deleted = |dot| known.contains(dot) && !record.context.contains(dot);
            if entry.stored.record.versions.iter().any(|version| is_deleted(version.dot)) {
                // The peer deleted the key and evicted the tombstone before the key was written again.
                let _ = record.context.merge(known);
            }
            if entry.state != State::Corrupt {
                apply::merge(self.cx, self.puller, self.server, from, key, entry, record);
            }
        }
        for (key, entry) in &mut entries {
            if records.binary_search_by(|(other, _)| other.cmp(key)).is_err() {
                entry.delete_known(known);
            }
        }
        self.store(&mut entries);
        if let Some(key) = self.report_corrupt(&entries) {
            self.puller.skip(from, key);
        }
        if let Some(end) = end.filter(|end| Some(end) != place.cursor.as_ref()) {
            self.jobs.resume(Job::Page { from, page: Box::new(Page { from: end, records: later, ..page }) });
        } else if self.puller.advance_page(self.cx, from, page) {
            self.evictor.reconsider();
        }
    }

    fn load(&mut self, records: impl Iterator<Item = (Bytes, Option<Bytes>)>) -> Entries {
        let load = |(key, stored)| {
            let entry = Entry::load(self.cx, &key, stored);
            (key, entry)
        };
        records.map(load).collect()
    }

    fn store(&mut self, entries: &mut Entries) {
        for (key, entry) in entries {
            let state = entry.state;
            if matches!(state, State::Unchanged | State::Corrupt) {
                continue;
            }
            if let Some(before) = entry.unpruned.take().filter(|_| state != State::Evicted) {
                prune(self.cx, self.server, key, &before, &mut entry.stored);
            }
            entry.store(self.cx, key);
            if let State::Copied(from) = state {
                self.puller.note_copy(from, entry.stored.change);
            }
            self.server.note_change(key, entry.stored.change);
            let was_corrupt = self.repairs.forget(key);
            self.puller.rewind(|skipped| was_corrupt || skipped == key);
        }
    }

    /// Starts the repair of the corrupt records, and returns the key of one.
    fn report_corrupt<'e>(&mut self, entries: &'e Entries) -> Option<&'e Bytes> {
        let corrupt = entries.iter().filter(|(_, entry)| entry.state == State::Corrupt);
        corrupt.fold(None, |_, (key, _)| {
            self.repairs.report(self.cx, key);
            Some(key)
        })
    }
}
