//! Checks the pages of a resynchronization for records that corruption has moved away. The peer deletes the keys that a
//! page lacks, so such a record must be repaired first.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_storage::Scanned;
use quorate_storage::io::Work;

use super::index::number;
use super::io::CHANGES;
use super::node::{Node, Purpose};
use super::serve::Page;

/// The keys of the change index, in order. It exists only while a peer resynchronizes.
#[derive(Clone, Debug)]
pub(crate) struct Audit {
    /// Each with a change from which on it has had a record.
    keys: BTreeMap<Bytes, u64>,
    /// The last change that was loaded.
    loaded: u64,
    /// Later changes are added as they are made.
    last: u64,
}

impl Audit {
    /// Notes a key's latest change; zero if it was evicted.
    pub(crate) fn set(&mut self, key: &Bytes, change: u64) {
        if change == 0 {
            self.keys.remove(key);
        } else if !self.keys.contains_key(key) {
            // A slice would keep a whole message alive.
            self.keys.insert(Bytes::copy_from_slice(key), change);
        }
    }

    pub(crate) fn is_loaded(&self) -> bool {
        self.loaded >= self.last
    }
}

impl Node {
    /// Loads more of the keys before `page` is read. Returns the page if all are loaded.
    pub(crate) fn load_audit(&mut self, page: Page) -> Option<Page> {
        let last = self.counts.changes;
        let audit = self.audit.get_or_insert_with(|| Audit { keys: BTreeMap::new(), loaded: 0, last });
        if audit.is_loaded() {
            return Some(page);
        }
        let (first, bytes_max) = (audit.loaded + 1, PAGE_BYTES);
        self.read(Purpose::Audit(page, first), |id| Work::Scan {
            id,
            keyspace: CHANGES,
            from: number(first),
            bytes_max,
        });
        None
    }

    pub(crate) fn audit_scanned(&mut self, page: Page, first: u64, scanned: Scanned) {
        let is_wanted = self.is_wanted(page.to, page.call);
        let Some(audit) = self.audit.as_mut().filter(|_| is_wanted) else { return };
        let Some(changes) = self.index.verify(&scanned, first, audit.last) else {
            return self.index_damaged();
        };
        let reached = changes.last().filter(|_| !scanned.ended).map_or(audit.last, |(change, _)| *change);
        audit.loaded = audit.loaded.max(reached);
        for (change, key) in changes.into_iter().filter(|(_, key)| self.index.get(key).is_some()) {
            audit.keys.entry(key).or_insert(change);
        }
        self.read_part(page.to, page.call, page.place);
    }

    /// Returns the first key of a page that had a record when the page was read, but is not in it.
    pub(crate) fn first_missing(&self, page: &Page, scanned: &Scanned) -> Option<Bytes> {
        let from = page.place.cursor.clone().unwrap_or_default();
        let last = scanned.records.last().filter(|_| !scanned.ended).map(|(key, _)| key);
        let expected = self.audit.as_ref()?.keys.range(from..);
        // A key that was repaired during the read is still missing from the page.
        let is_missing = |(key, since): &(&Bytes, &u64)| {
            **since <= page.last
                && page.place.scope.contains(key)
                && scanned.records.binary_search_by(|(found, _)| found.cmp(key)).is_err()
        };
        let mut expected = expected.take_while(|(key, _)| last.is_none_or(|last| *key <= last));
        expected.find(is_missing).map(|(key, _)| key.clone())
    }
}

const PAGE_BYTES: usize = 1 << 20;
