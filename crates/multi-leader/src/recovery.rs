//! Loads the indexes at startup. If they are corrupt, rebuilds them from the records. The site does nothing
//! else meanwhile.
//!
//! Unreadable index entries are deleted, so the stored counts disagree with the indexes until a rebuild has
//! finished. That restarts the rebuild after a crash.

use bytes::Bytes;
use quorate_storage::internal::outbox::next_page;
use quorate_storage::{KeyspaceId, Scanned};

use super::context::Ctx;
use super::index::{Index, Slot, Stored, read_entry, write_entry};
use super::io::{CHANGES, Event, RECORDS, REMOVED};
use super::purpose::{Pass, Purpose};
use super::repair::Repairs;

/// Whether the indexes can be used.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Recovery {
    /// They are loaded once the current batch has ended.
    Due,
    Running,
    Done,
}

impl Recovery {
    pub(crate) const fn new(cx: &Ctx) -> Self {
        if cx.counts.keys == 0 { Self::Done } else { Self::Due }
    }

    pub(crate) fn is_done(self) -> bool {
        self == Self::Done
    }

    /// Schedules a reload of the indexes. Returns `false` if one is already due or running.
    pub(crate) fn schedule(&mut self) -> bool {
        let is_new = self.is_done();
        if is_new {
            *self = Self::Due;
        }
        is_new
    }

    pub(crate) fn start_if_due(&mut self, cx: &mut Ctx) {
        if *self == Self::Due {
            *self = Self::Running;
            cx.index = Index::new(cx.boot.get());
            scan(cx, Pass { keyspace: CHANGES, saw_corruption: false, unlisted: Vec::new() }, Bytes::new());
        }
    }

    pub(crate) fn on_page(&mut self, cx: &mut Ctx, repairs: &mut Repairs, mut pass: Pass, scanned: &Scanned) {
        for entry in &scanned.records {
            if pass.keyspace == RECORDS {
                reindex(cx, repairs, &mut pass, entry);
            } else if !load(cx, pass.keyspace, entry) {
                cx.out.remove(pass.keyspace, entry.0.clone());
                pass.saw_corruption = true;
            }
        }
        match (next_page(scanned), pass.keyspace) {
            (Some(next), _) => scan(cx, pass, next),
            (None, CHANGES) => scan(cx, Pass { keyspace: REMOVED, ..pass }, Bytes::new()),
            (None, REMOVED) => {
                let counted = (cx.index.len(), cx.index.tombstones());
                let is_complete = counted == (cx.counts.keys, cx.counts.tombstones);
                if pass.saw_corruption || !is_complete {
                    cx.event(Event::MetadataDamaged { what: "the change index" });
                }
                if is_complete {
                    *self = Self::Done;
                } else {
                    scan(cx, Pass { keyspace: RECORDS, ..pass }, Bytes::new());
                }
            }
            (None, _) => {
                finish_rebuild(cx, repairs, pass);
                *self = Self::Done;
            }
        }
    }
}

fn scan(cx: &mut Ctx, pass: Pass, from: Bytes) {
    let keyspace = pass.keyspace;
    cx.scan(Purpose::Recover(pass), keyspace, from, PAGE_BYTES);
}

/// Returns whether the index entry is valid.
fn load(cx: &mut Ctx, keyspace: KeyspaceId, entry: &(Bytes, Bytes)) -> bool {
    let Some((change, key)) = read_entry(keyspace, entry) else { return false };
    let is_removed = keyspace == REMOVED;
    if is_removed && cx.index.get(&key).is_none_or(|slot| slot.change != change) {
        return false;
    }
    let before = cx.index.set(&key, Some(Slot { change, is_removed }));
    if let Some(stale) = before.filter(|_| !is_removed) {
        cx.out.write(write_entry(CHANGES, stale.change, None));
    }
    true
}

fn reindex(cx: &mut Ctx, repairs: &mut Repairs, pass: &mut Pass, (key, bytes): &(Bytes, Bytes)) {
    match (Stored::decode(key, bytes), cx.index.get(key)) {
        (Some(Stored { change, record }), slot) if slot.is_none_or(|slot| slot.change == change) => {
            let is_removed = record.is_removed();
            if slot.is_none_or(|slot| slot.is_removed != is_removed) {
                cx.index_key(key, Slot { change, is_removed });
            }
        }
        (_, Some(_)) => repairs.report(cx, key),
        (_, None) => pass.unlisted.push(key.clone()),
    }
}

fn finish_rebuild(cx: &mut Ctx, repairs: &mut Repairs, pass: Pass) {
    // If no key is missing, these are records that corruption has moved to a key that was never written.
    if cx.index.len() < cx.counts.keys {
        for key in pass.unlisted {
            cx.counts.changes += 1;
            cx.index_key(&key, Slot { change: cx.counts.changes, is_removed: false });
            repairs.report(cx, &key);
        }
    }
    cx.counts.keys = cx.index.len();
    cx.counts.tombstones = cx.index.tombstones();
}

const PAGE_BYTES: usize = 1 << 20;
