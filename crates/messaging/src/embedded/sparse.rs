//! Removal of any record from a stream, although the store removes only prefixes.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

use super::format::require_format_2;
use super::store::{Store, read_one};
use crate::error::Result;

/// An index of a stream's live records by ID. Compaction copies the oldest ones to the end.
pub(super) struct Sparse {
    pub(super) stream: u64,
    indices: BTreeMap<u64, u64>,
    places: BTreeMap<u64, Place>,
    /// The size of the live records.
    bytes: u64,
    /// The weight of all records so far.
    appended: u64,
}

#[derive(Clone, Copy)]
struct Place {
    id: u64,
    size: u64,
    /// The weight of the records before it.
    offset: u64,
}

impl Sparse {
    pub(super) fn new(stream: u64) -> Self {
        Self { stream, indices: BTreeMap::new(), places: BTreeMap::new(), bytes: 0, appended: 0 }
    }

    pub(super) fn len(&self) -> u64 {
        self.indices.len() as u64
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn ids_after(&self, after: u64) -> impl Iterator<Item = u64> {
        self.indices.range((Bound::Excluded(after), Bound::Unbounded)).map(|(id, _)| *id)
    }

    pub(super) fn get(&self, store: &dyn Store, id: u64) -> Result<Option<Bytes>> {
        self.indices.get(&id).map(|index| read_one(store, self.stream, *index)).transpose()
    }

    /// Accounts for the stream's newest record, which replaces any other with its ID.
    pub(super) fn insert(&mut self, index: u64, id: u64, size: u64) {
        self.remove(id);
        self.indices.insert(id, index);
        self.places.insert(index, Place { id, size, offset: self.appended });
        self.bytes += size;
        self.appended += weight(1, size);
    }

    /// Returns the index of the record, which stays in the store until it is compacted.
    pub(super) fn remove(&mut self, id: u64) -> Option<u64> {
        let index = self.indices.remove(&id)?;
        self.bytes -= self.places.remove(&index).map_or(0, |place| place.size);
        Some(index)
    }

    /// Removes dead records from the store, and copies live ones if they keep more than their own weight
    /// there.
    pub(super) fn compact(
        &mut self,
        store: &mut dyn Store,
        copy: impl Fn(u64, Bytes) -> Result<Bytes>,
    ) -> Result<()> {
        while let Some((&index, &Place { id, size, offset })) = self.places.first_key_value() {
            let allowed = 2 * weight(self.len(), self.bytes) + store.garbage_allowed();
            if self.appended - offset <= allowed || !store.may_compact() {
                break;
            }
            let record = copy(id, read_one(store, self.stream, index)?)?;
            require_format_2(store)?;
            self.insert(store.append(self.stream, &[&record])?, id, size);
        }
        let first = self.places.keys().next().copied();
        store.remove_prefix(self.stream, first.unwrap_or_else(|| store.range(self.stream).end))
    }
}

/// About the space that records of a total size take.
pub(super) fn weight(records: u64, bytes: u64) -> u64 {
    64 * records + bytes
}
