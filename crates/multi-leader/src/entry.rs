//! A record in memory, between the read of a batch and its write.

use bytes::Bytes;
use quorate_clocks::VersionVector;
use quorate_core::NodeId;

use super::context::Ctx;
use super::index::{Slot, Stored, write_entry};
use super::io::{CHANGES, RECORDS, REMOVED};
use super::origins::is_candidate;
use super::record::Record;

pub(crate) struct Entry {
    pub(crate) stored: Stored,
    pub(crate) state: State,
    /// The record as it was read, if its context may need [pruning](super::prune).
    pub(crate) unpruned: Option<Record>,
}

/// How an entry differs from the storage.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    Unchanged,
    Changed,
    /// It has changed to exactly what this peer sent.
    Copied(NodeId),
    Evicted,
    /// The stored record is unreadable. It is kept, because an absent record would replicate as a delete.
    Corrupt,
}

impl Entry {
    /// Checks what was read for a key against its checksum and the index.
    pub(crate) fn load(cx: &mut Ctx, key: &Bytes, bytes: Option<Bytes>) -> Self {
        let change = cx.index.get(key).map_or(0, |slot| slot.change);
        match bytes.as_ref().and_then(|bytes| Stored::decode(key, bytes)) {
            Some(stored) if stored.change == change => {
                let unpruned = is_candidate(&stored.record).then(|| stored.record.clone());
                Self { stored, state: State::Unchanged, unpruned }
            }
            _ if change > 0 => {
                Self { stored: Stored { change, ..Stored::default() }, state: State::Corrupt, unpruned: None }
            }
            _ => {
                if bytes.is_some() {
                    cx.remove_stray(key);
                }
                Self { stored: Stored::default(), state: State::Unchanged, unpruned: None }
            }
        }
    }

    /// Deletes the versions that a peer has applied, given that it has no record of the key.
    pub(crate) fn delete_known(&mut self, known: &VersionVector) {
        let record = &mut self.stored.record;
        let before = record.versions.len();
        record.versions.retain(|version| !known.contains(version.dot));
        if record.versions.len() < before {
            // The context then covers the evicted delete, so that it reaches the sites that pull from here.
            let _ = record.context.merge(known);
            self.state = State::Changed;
        }
    }

    /// Writes the record as the newest change, or removes it if it is evicted.
    pub(crate) fn store(&mut self, cx: &mut Ctx, key: &Bytes) {
        let Self { stored, state, .. } = self;
        let before = if *state == State::Evicted {
            cx.out.remove(RECORDS, key.clone());
            cx.counts.last_evicted = cx.counts.last_evicted.max(stored.change);
            *stored = Stored::default();
            cx.index.set(key, None)
        } else {
            cx.counts.changes += 1;
            stored.change = cx.counts.changes;
            let is_removed = stored.record.is_removed();
            cx.counts.tombstones += u64::from(is_removed);
            cx.write_record(key, stored);
            cx.index_key(key, Slot { change: stored.change, is_removed })
        };
        if let Some(Slot { change, is_removed }) = before {
            cx.out.write(write_entry(CHANGES, change, None));
            if is_removed {
                cx.out.write(write_entry(REMOVED, change, None));
                cx.counts.tombstones = cx.counts.tombstones.saturating_sub(1);
            }
        }
        cx.counts.keys = cx.index.len();
        *state = State::Unchanged;
    }
}
