//! Checks the pages of a resynchronization for records that corruption has moved away. The peer deletes the keys that a
//! page lacks, so such a record must be repaired first.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::index::number;
use super::io::CHANGES;
use super::node::{Node, Purpose};
use super::serve::Page;
use crate::storage::Scanned;
use crate::work::Work;

/// The keys of the change index, in order. It exists only while a peer resynchronizes.
#[derive(Clone, Debug)]
pub(crate) struct Audit {
    keys: BTreeSet<Bytes>,
    /// The last change that was loaded.
    loaded: u64,
    /// Later changes are added as they are made.
    last: u64,
}

impl Audit {
    pub(crate) fn set(&mut self, key: &Bytes, has_record: bool) {
        if !has_record {
            self.keys.remove(key);
        } else if !self.keys.contains(key) {
            // A slice would keep a whole message alive.
            self.keys.insert(Bytes::copy_from_slice(key));
        }
    }
}

impl Node {
    /// Loads more of the keys before `page` is read. Returns the page if all are loaded.
    pub(crate) fn load_audit(&mut self, page: Page) -> Option<Page> {
        let last = self.counts.changes;
        let audit = self.audit.get_or_insert_with(|| Audit { keys: BTreeSet::new(), loaded: 0, last });
        if audit.loaded >= audit.last {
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
        audit.keys.extend(changes.into_iter().map(|(_, key)| key));
        self.read_part(page.to, page.call, page.place);
    }

    /// Returns the first key of a page that had a record when the page was read, but is not in it.
    pub(crate) fn first_missing(&self, page: &Page, scanned: &Scanned) -> Option<Bytes> {
        let from = page.place.cursor.clone().unwrap_or_default();
        let last = scanned.records.last().filter(|_| !scanned.ended).map(|(key, _)| key);
        let expected = self.audit.as_ref()?.keys.range(from..);
        let is_missing = |key: &&Bytes| {
            scanned.records.binary_search_by(|(found, _)| found.cmp(key)).is_err()
                && page.place.scope.contains(key)
                && self.index.get(key).is_some_and(|slot| slot.change <= page.last)
        };
        expected.take_while(|key| last.is_none_or(|last| *key <= last)).find(is_missing).cloned()
    }
}

const PAGE_BYTES: usize = 1 << 20;
