//! Reads a page of records from their table and the journal.

use std::ops::Bound;

use bytes::Bytes;
use redb::{Error, ReadOnlyTable, ReadableTable};

use super::journal::Journal;
use crate::{KeyspaceId, Scanned};

pub(super) type Records = ReadOnlyTable<(u32, &'static [u8]), &'static [u8]>;

/// Implements [`Storage::scan`](crate::Storage::scan).
pub(super) fn scan(
    table: &Records,
    journal: Option<&Journal>,
    keyspace: KeyspaceId,
    from: &[u8],
    bytes_max: usize,
) -> Result<Scanned, Error> {
    let start = Bound::Included((keyspace.get(), from));
    // The empty key is the lowest key of the next keyspace.
    let end = match keyspace.get().checked_add(1) {
        Some(next) => Bound::Excluded((next, &[][..])),
        None => Bound::Unbounded,
    };
    let mut changes = journal.into_iter().flat_map(|journal| journal.range(keyspace, from)).peekable();
    let mut page = Page { scanned: Scanned { records: Vec::new(), ended: true }, bytes: 0, bytes_max };
    for row in table.range((start, end))? {
        let (place, record) = row?;
        let (_, key) = place.value();
        let mut is_replaced = false;
        while let Some((changed_key, change)) = changes.next_if(|(changed_key, _)| *changed_key <= key) {
            is_replaced = changed_key == key;
            if !page.add(changed_key, change) {
                return Ok(page.scanned);
            }
        }
        if !is_replaced && !page.add(key, Some(record.value())) {
            return Ok(page.scanned);
        }
    }
    for (key, change) in changes {
        if !page.add(key, change) {
            break;
        }
    }
    Ok(page.scanned)
}

struct Page {
    scanned: Scanned,
    bytes: usize,
    bytes_max: usize,
}

impl Page {
    /// Adds a record, or passes over a removed one. Returns `false` if the record does not fit.
    fn add(&mut self, key: &[u8], record: Option<&[u8]>) -> bool {
        let Some(record) = record else { return true };
        self.bytes += key.len() + record.len();
        if self.bytes > self.bytes_max && !self.scanned.records.is_empty() {
            self.scanned.ended = false;
            return false;
        }
        self.scanned.records.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(record)));
        true
    }
}
