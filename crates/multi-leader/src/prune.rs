//! Drops the origins of earlier starts from a record's context, which would otherwise grow with each restart.
//!
//! A pruned record is like one that was deleted, evicted and written again, so pruning counts as the eviction
//! of the last change that had the whole context. A peer that has missed that change resynchronizes, and so
//! drops the versions that the context no longer covers.
//!
//! A write prunes the context that it inherits. A resynchronization, a repair or a client can also supply a
//! long context, which must reach the peers first. [`Pruner`] prunes such a record later, without a new
//! change.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_clocks::VersionVector;
use quorate_core::{StoreId, Time};
use quorate_storage::Scanned;
use quorate_storage::internal::outbox::next_page;

use super::context::Ctx;
use super::entry::{Entry, State};
use super::epochs::store_tag;
use super::index::{Stored, read_entry, write_entry};
use super::io::LONG;
use super::jobs::{Job, Jobs};
use super::origins::{OLD_ORIGINS_MAX, OLD_ORIGINS_MIN, has_version, newest_counts, old_origins};
use super::purpose::Purpose;
use super::record::Record;
use super::serve::Server;

/// Makes periodic passes over the index of long contexts, while it has entries.
#[derive(Clone, Debug)]
pub(crate) struct Pruner {
    /// Where the pass continues; `None` between passes.
    cursor: Option<Bytes>,
    is_reading: bool,
    next_pass: Time,
}

impl Pruner {
    /// The first pass waits for the peers' pulls, which show what they still need.
    pub(crate) fn new(cx: &Ctx) -> Self {
        Self { cursor: None, is_reading: false, next_pass: cx.now + cx.config.pull_wait(0) }
    }

    /// Reads the next page of the index, if it is due.
    pub(crate) fn start(&mut self, cx: &mut Ctx, jobs: &Jobs) {
        if self.is_reading || jobs.lengths().0 > QUEUED_JOBS_MAX {
            return;
        }
        if self.cursor.is_none() && cx.may_have_long && cx.now >= self.next_pass {
            self.next_pass = cx.now + cx.config.pull_wait(0);
            // A shorter vector covers no long context.
            if cx.knowledge.of_any_key().len() >= OLD_ORIGINS_MAX {
                self.cursor = Some(Bytes::new());
                cx.may_have_long = false;
            }
        }
        if let Some(from) = self.cursor.take() {
            self.is_reading = true;
            cx.scan(Purpose::Prune, LONG, from, PAGE_BYTES);
        }
    }

    /// Queues the records that no active peer still has to pull, and removes the obsolete entries.
    pub(crate) fn on_page(&mut self, cx: &mut Ctx, server: &Server, jobs: &mut Jobs, scanned: &Scanned) {
        self.cursor = next_page(scanned);
        self.is_reading = false;
        self.next_pass = cx.now + cx.config.pull_wait(0);
        let pulled = server.tombstones_needed_after(cx);
        for entry in &scanned.records {
            let is_current =
                |(change, key): &(u64, Bytes)| cx.index.get(key).is_some_and(|slot| slot.change == *change);
            let Some((change, key)) = read_entry(LONG, entry).filter(is_current) else {
                cx.out.remove(LONG, entry.0.clone());
                continue;
            };
            cx.may_have_long = true;
            if change <= pulled {
                jobs.push(Job::Prune { key, change });
            }
        }
    }
}

/// Prunes a record that has changed from `before` and is not stored yet.
pub(crate) fn prune(cx: &mut Ctx, server: &Server, key: &Bytes, before: &Record, stored: &mut Stored) {
    let Stored { change, record } = stored;
    // Otherwise two sites could prune and restore each other's entries forever.
    if record.versions == before.versions {
        return;
    }
    let mut old = old_origins(record);
    old.retain(|origin, count| *count == before.context.get(*origin) && !has_version(before, *origin));
    let is_due = old.len() >= OLD_ORIGINS_MIN && server.have_all_pulled(cx, *change)
        || old.len() >= OLD_ORIGINS_MAX && *change <= server.tombstones_needed_after(cx);
    if let Some(kept) = without(&record.context, &old).filter(|_| is_due) {
        if evict(cx, key, &before.context, *change) {
            record.context = kept;
        }
    }
}

/// Prunes the record of this change in place, unless the key has changed since.
pub(crate) fn prune_stored(cx: &mut Ctx, server: &mut Server, key: &Bytes, entry: &mut Entry, change: u64) {
    let Entry { stored, state, unpruned } = entry;
    // Such a read could return the pruned record, and pair it with an older vector that lacks the dropped
    // entries.
    if stored.change != change || *state != State::Unchanged || cx.reads_with_vector > 0 {
        return;
    }
    let Some(kept) = without(&stored.record.context, &old_origins(&stored.record)) else { return };
    if evict(cx, key, &stored.record.context, change) {
        stored.record.context = kept;
        *unpruned = None;
        cx.write_record(key, stored);
        cx.out.write(write_entry(LONG, change, None));
        server.note_change(key, change);
    }
}

/// The context to give a client. It includes the origins that any site may have pruned from the record,
/// because the client can take it to a site that still holds their versions.
pub(crate) fn unpruned_context(cx: &Ctx, key: &[u8], record: &Record) -> VersionVector {
    let mut context = record.context.clone();
    let newest = newest_counts(record);
    // A write of this key that the site knows is in the record, or is replaced.
    for (origin, count) in cx.known_of_key(key).iter() {
        if newest.get(&store_tag(origin)).is_some_and(|newest| count < *newest) && context.get(origin) == 0 {
            // A vector without room claims less than is true, which is safe.
            let _ = context.raise(origin, count);
        }
    }
    context
}

/// Adds a client's context to a record's, except for origins that the record lacks and the site's vector
/// covers.
pub(crate) fn merge_seen(
    cx: &Ctx,
    key: &[u8],
    context: &mut VersionVector,
    seen: &VersionVector,
) -> Option<()> {
    if context.descends(seen) {
        return Some(());
    }
    let known = cx.known_of_key(key);
    for (origin, count) in seen.iter() {
        if context.get(origin) > 0 || count > known.get(origin) {
            context.raise(origin, count).ok()?;
        }
    }
    Some(())
}

/// Counts the change that has this context as evicted. Returns `false` if the context is still needed.
fn evict(cx: &mut Ctx, key: &Bytes, context: &VersionVector, change: u64) -> bool {
    // Only the context shows that a version still in flight is replaced.
    if !cx.known_of_key(key).descends(context) {
        return false;
    }
    // It is a subset of a vector that fits.
    let _ = cx.evicted.all.merge(context);
    cx.evicted.is_dirty = true;
    cx.counts.last_evicted = cx.counts.last_evicted.max(change);
    true
}

fn without(context: &VersionVector, old: &BTreeMap<StoreId, u64>) -> Option<VersionVector> {
    VersionVector::from_counts(context.iter().filter(|(origin, _)| !old.contains_key(origin))).ok()
}

/// A pass pauses while more jobs than this wait.
const QUEUED_JOBS_MAX: usize = 1024;
const PAGE_BYTES: usize = 16 << 10;
