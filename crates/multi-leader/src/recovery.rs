//! Loads the indexes at startup. If they are corrupt or in storage format 1, rebuilds them from the records, which it
//! migrates to format 2. The site does nothing else meanwhile.
//!
//! Unreadable index entries are deleted, so the stored counts disagree with the indexes until a rebuild has finished.
//! That restarts the rebuild after a crash.

use bytes::Bytes;
use quorate_storage::io::Work;
use quorate_storage::{Key, KeyspaceId, Scanned, Write};

use super::index::{Index, Slot, Stored, after, read_entry, write_entry};
use super::io::{CHANGES, Event, RECORDS, REMOVED};
use super::node::{Node, Purpose};

/// Whether the indexes can be used.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Recovery {
    /// They are loaded once the current turn has ended.
    Due,
    Running,
    Done,
}

/// A recovery in progress.
#[derive(Clone, Debug)]
pub(crate) struct Pass {
    keyspace: KeyspaceId,
    saw_corruption: bool,
    /// The keys of corrupt records that have no index entry.
    unlisted: Vec<Bytes>,
}

impl Node {
    /// Abandons the replies in progress, which peers request again, and reloads the indexes.
    pub(crate) fn index_damaged(&mut self) {
        if self.recovery == Recovery::Done {
            self.recovery = Recovery::Due;
            self.downstreams.clear();
            self.audit = None;
        }
    }

    pub(crate) fn recover(&mut self) {
        if self.recovery == Recovery::Due && self.turn.is_empty() {
            (self.recovery, self.index) = (Recovery::Running, Index::new(self.boot.get()));
            self.scan(Pass { keyspace: CHANGES, saw_corruption: false, unlisted: Vec::new() }, Bytes::new());
        }
    }

    pub(crate) fn recovery_scanned(&mut self, mut pass: Pass, scanned: Scanned) {
        for entry in &scanned.records {
            if pass.keyspace == RECORDS {
                self.reindex(&mut pass, entry);
            } else if !self.load(pass.keyspace, entry) {
                self.stage
                    .write(Write::Record { key: Key::new(pass.keyspace, entry.0.clone()), record: None });
                pass.saw_corruption = true;
            }
        }
        let next = scanned.records.last().filter(|_| !scanned.ended).map(|(key, _)| after(key));
        let is_migrating = self.identity.format_1_from.is_some();
        if pass.keyspace == RECORDS && is_migrating {
            let from = self.identity.format_1_from.take();
            self.identity.format_1_from = next.clone().and(next.clone().max(from));
            self.write_identity();
        }
        match (next, pass.keyspace) {
            (Some(next), _) => self.scan(pass, next),
            (None, CHANGES) => self.scan(Pass { keyspace: REMOVED, ..pass }, Bytes::new()),
            (None, REMOVED) => {
                let counted = (self.index.len(), self.index.tombstones());
                let is_complete = counted == (self.counts.keys, self.counts.removed);
                if !is_migrating && (pass.saw_corruption || !is_complete) {
                    self.event(Event::MetadataDamaged { what: "the change index" });
                }
                if is_complete {
                    self.recovery = Recovery::Done;
                } else {
                    self.scan(Pass { keyspace: RECORDS, ..pass }, Bytes::new());
                }
            }
            (None, _) => self.rebuilt(pass),
        }
    }

    fn scan(&mut self, pass: Pass, from: Bytes) {
        let keyspace = pass.keyspace;
        self.read(Purpose::Recover(pass), |id| Work::Scan { id, keyspace, from, bytes_max: PAGE_BYTES });
    }

    /// Returns whether the index entry is valid.
    fn load(&mut self, keyspace: KeyspaceId, entry: &(Bytes, Bytes)) -> bool {
        let Some((change, key)) = read_entry(keyspace, entry) else { return false };
        let is_removed = keyspace == REMOVED;
        if is_removed && self.index.get(&key).is_none_or(|slot| slot.change != change) {
            return false;
        }
        let before = self.index.set(&key, Some(Slot { change, is_removed }));
        if let Some(stale) = before.filter(|_| !is_removed) {
            self.stage.write(write_entry(CHANGES, stale.change, None));
        }
        true
    }

    fn reindex(&mut self, pass: &mut Pass, (key, bytes): &(Bytes, Bytes)) {
        let stored = if self.identity.format_1_from.as_ref().is_some_and(|from| key >= from) {
            let stored = Stored::decode_format_1(bytes.clone());
            stored.inspect(|stored| self.stage.write(stored.write(key, &mut self.buffer)))
        } else {
            Stored::decode(key, bytes)
        };
        match (stored, self.index.get(key)) {
            (Some(Stored { change, record }), slot) if slot.is_none_or(|slot| slot.change == change) => {
                let is_removed = record.is_removed();
                if slot.is_none_or(|slot| slot.is_removed != is_removed) {
                    self.list_key(key, Slot { change, is_removed });
                }
            }
            (_, Some(_)) => self.damaged(key),
            (_, None) => pass.unlisted.push(key.clone()),
        }
    }

    fn rebuilt(&mut self, pass: Pass) {
        // If no key is missing, these are records that corruption has moved to a key that was never written.
        if self.index.len() < self.counts.keys {
            for key in pass.unlisted {
                self.counts.changes += 1;
                self.list_key(&key, Slot { change: self.counts.changes, is_removed: false });
                self.damaged(&key);
            }
        }
        (self.counts.keys, self.counts.removed) = (self.index.len(), self.index.tombstones());
        self.recovery = Recovery::Done;
    }

    /// Adds a key's index entries, and returns where it was listed before.
    pub(crate) fn list_key(&mut self, key: &Bytes, slot: Slot) -> Option<Slot> {
        self.stage.write(write_entry(CHANGES, slot.change, Some(key)));
        if slot.is_removed {
            self.stage.write(write_entry(REMOVED, slot.change, Some(key)));
        }
        self.index.set(key, Some(slot))
    }
}

const PAGE_BYTES: usize = 1 << 20;
