//! Checks the pages of a resynchronization for records that corruption has moved away. The peer deletes the
//! keys that a page lacks, so such a record must be repaired first.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_storage::Scanned;

use super::index::{Index, IndexCorrupt};
use super::place::Place;

/// The keys of the change index, in order. It exists only while a peer resynchronizes.
#[derive(Clone, Debug)]
pub(crate) struct Audit {
    /// Each key, with a change since which it has had a record.
    keys: BTreeMap<Bytes, u64>,
    /// The last change that was loaded.
    loaded: u64,
    /// The last change to load. Later ones are added as they are made.
    last: u64,
}

impl Audit {
    pub(crate) fn new(last: u64) -> Self {
        Self { keys: BTreeMap::new(), loaded: 0, last }
    }

    /// Notes a key's latest change; zero if it was evicted.
    pub(crate) fn set(&mut self, key: &Bytes, change: u64) {
        if change == 0 {
            self.keys.remove(key);
        } else if !self.keys.contains_key(key) {
            // A slice would keep a whole message alive.
            self.keys.insert(Bytes::copy_from_slice(key), change);
        }
    }

    /// The change at which loading continues, unless it is complete.
    pub(crate) fn first_unloaded(&self) -> Option<u64> {
        (self.loaded < self.last).then(|| self.loaded + 1)
    }

    /// Adds a page of the change index that begins at change `first`.
    pub(crate) fn load(&mut self, index: &Index, first: u64, scanned: &Scanned) -> Result<(), IndexCorrupt> {
        let changes = index.verify(scanned, first, self.last).ok_or(IndexCorrupt)?;
        let reached = changes.last().filter(|_| !scanned.ended).map_or(self.last, |(change, _)| *change);
        self.loaded = self.loaded.max(reached);
        for (change, key) in changes.into_iter().filter(|(_, key)| index.get(key).is_some()) {
            self.keys.entry(key).or_insert(change);
        }
        Ok(())
    }

    /// Returns the first key that a page lacks, although it had a record when the read began at
    /// `last_change`.
    pub(crate) fn first_missing(&self, place: &Place, last_change: u64, scanned: &Scanned) -> Option<Bytes> {
        let last = scanned.records.last().filter(|_| !scanned.ended).map(|(key, _)| key);
        let expected = self.keys.range(place.cursor.clone().unwrap_or_default()..);
        // A key that was repaired during the read is still missing from the page.
        let is_missing = |(key, since): &(&Bytes, &u64)| {
            **since <= last_change
                && place.scope.contains(key)
                && scanned.records.binary_search_by(|(found, _)| found.cmp(key)).is_err()
        };
        let mut expected = expected.take_while(|(key, _)| last.is_none_or(|last| *key <= last));
        expected.find(is_missing).map(|(key, _)| key.clone())
    }
}
