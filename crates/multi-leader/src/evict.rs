//! Evicts the oldest tombstones when there are more than `removed_max`.

use bytes::Bytes;
use quorate_clocks::VersionVector;
use quorate_storage::Scanned;
use quorate_storage::io::Work;

use super::index::{number, read_entry};
use super::io::REMOVED;
use super::node::{Node, Purpose};
use super::stamp::time_of;
use super::turn::{Entry, Fate, Job};

/// The deletes that this site has applied but has no tombstone for.
#[derive(Clone, Debug, Default)]
pub(crate) struct Evicted {
    /// Covers all of them.
    pub(crate) all: VersionVector,
    /// Covers those learned in a resynchronization. They were never in the change index, so a peer that lacks them
    /// must resynchronize too, whatever its position.
    pub(crate) unlisted: VersionVector,
    /// Whether this differs from the stored entry.
    pub(crate) is_dirty: bool,
}

impl Evicted {
    /// Takes over a peer's evicted deletes. `known` is what this site had applied before.
    pub(crate) fn inherit(&mut self, theirs: &VersionVector, known: &VersionVector) {
        let new = theirs.delta_since(known);
        // Both are subsets of vectors that fit.
        let _ = (self.all.merge(&new), self.unlisted.merge(&new));
        self.is_dirty |= !new.is_empty();
    }
}

impl Node {
    /// Reads the oldest tombstones, if some can be evicted.
    pub(crate) fn forget_next(&mut self) {
        let spare = self.config.removed_max / 8;
        let are_many = self.counts.removed > self.config.removed_max.saturating_add(spare);
        let are_left = self.unforgettable < self.counts.changes;
        if are_many && are_left && self.evictable() >= self.oldest_removed {
            let from = number(self.unforgettable + 1);
            self.read(Purpose::Forget, |id| Work::Scan {
                id,
                keyspace: REMOVED,
                from,
                bytes_max: PAGE_BYTES,
            });
        }
    }

    pub(crate) fn removed_read(&mut self, scanned: Scanned) {
        let surplus = self.counts.removed.saturating_sub(self.config.removed_max) as usize;
        let evictable = self.evictable();
        for (at, entry) in scanned.records.iter().take(surplus).enumerate() {
            let Some((change, key)) = read_entry(REMOVED, entry) else { return self.index_damaged() };
            if at == 0 {
                self.oldest_removed = change;
            }
            if change > evictable {
                break;
            }
            self.jobs.push_back(Job::Forget { key, change });
        }
    }

    /// Evicts the tombstone of this change, unless the key has changed since.
    pub(crate) fn forget(&mut self, key: &Bytes, entry: &mut Entry, change: u64) {
        let Entry { stored, fate } = entry;
        if stored.change != change || !matches!(fate, Fate::Unchanged | Fate::Damaged) {
            return;
        }
        let known = self.known_of_key(key);
        let is_damaged = *fate == Fate::Damaged;
        // Only the tombstone shows that a version still on its way is deleted. A corrupt one is repaired first.
        if !known.descends(&stored.record.context) || is_damaged && !self.upstreams.is_empty() {
            self.unforgettable = self.unforgettable.max(change);
            return;
        }
        let _ = self.evicted.all.merge(if is_damaged { &known } else { &stored.record.context });
        self.evicted.is_dirty = true;
        let stamps = stored.record.versions.iter().map(|version| time_of(version.stamp));
        let plausible = stamps.filter(|stamp| !self.is_far_ahead(*stamp)).map(|stamp| stamp.as_u64());
        self.counts.buried = plausible.fold(self.counts.buried, Ord::max);
        *fate = Fate::Forgotten;
    }

    /// Returns the last change whose tombstone may be evicted.
    fn evictable(&mut self) -> u64 {
        self.stable().min(self.awaited())
    }
}

const PAGE_BYTES: usize = 16 << 10;
