//! Stored records and index entries, and an in-memory summary that detects missing ones.
//!
//! A checksum reveals a corrupt key only where the entry ends up. At its own key the entry is just absent,
//! and an absent record would replicate as a delete.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasherDefault, Hasher};

use bytes::{BufMut, Bytes, BytesMut};
use quorate_storage::internal::checksum::Location;
use quorate_storage::internal::outbox::{key_number, number_key};
use quorate_storage::internal::wire::Reader;
use quorate_storage::{Key, KeyspaceId, Scanned, Write};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::io::{CHANGES, RECORDS};
use super::record::Record;

/// A record with the number of its last change.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Stored {
    /// Zero if the key is absent.
    pub(crate) change: u64,
    pub(crate) record: Record,
}

/// The keys that must have a record, and the changes that must have an index entry.
#[derive(Clone, Debug)]
pub(crate) struct Index {
    seed: u64,
    /// By key hash: the change number, shifted left by a bit that marks tombstones.
    keys: HashMap<u64, u64, BuildHasherDefault<Prehashed>>,
    /// A sparse bitmap of the change numbers.
    changes: BTreeMap<u64, u64>,
}

/// An entry of a stored index is corrupt or missing.
pub(crate) struct IndexCorrupt;

/// A key's place in the change index.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Slot {
    pub(crate) change: u64,
    pub(crate) is_removed: bool,
}

impl Stored {
    /// Returns `None` if the record is corrupt or belongs to another key.
    pub(crate) fn decode(key: &[u8], stored: &Bytes) -> Option<Self> {
        Self::decode_unchecked(Location::record(RECORDS, key).verify(stored)?)
    }

    /// Decodes a record that has no checksum.
    pub(crate) fn decode_unchecked(bytes: Bytes) -> Option<Self> {
        let mut reader = Reader::new(bytes);
        let stored = Self { change: reader.u64().ok()?, record: Record::read(&mut reader).ok()? };
        reader.finish().ok().map(|()| stored)
    }

    /// `buffer` is scratch space.
    pub(crate) fn write(&self, key: &Bytes, buffer: &mut BytesMut) -> Write {
        buffer.clear();
        buffer.put_u64_le(self.change);
        self.record.put(buffer);
        protected(RECORDS, key.clone(), buffer)
    }
}

impl Index {
    pub(crate) fn new(seed: u64) -> Self {
        Self { seed, keys: HashMap::default(), changes: BTreeMap::new() }
    }

    pub(crate) fn len(&self) -> u64 {
        self.keys.len() as u64
    }

    pub(crate) fn tombstones(&self) -> u64 {
        self.keys.values().map(|slot| slot & 1).sum()
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<Slot> {
        let slot = self.keys.get(&xxh3_64_with_seed(key, self.seed))?;
        Some(Slot { change: slot >> 1, is_removed: slot & 1 != 0 })
    }

    /// Moves or removes a key, and returns where it was.
    pub(crate) fn set(&mut self, key: &[u8], slot: Option<Slot>) -> Option<Slot> {
        let hash = xxh3_64_with_seed(key, self.seed);
        let before = match slot {
            Some(slot) => self.keys.insert(hash, slot.change << 1 | u64::from(slot.is_removed)),
            None => self.keys.remove(&hash),
        };
        let before = before.map(|slot| Slot { change: slot >> 1, is_removed: slot & 1 != 0 });
        if let Some(Slot { change, .. }) = before {
            let block = self.changes.entry(change / 64).or_default();
            *block &= !(1 << (change % 64));
            if *block == 0 {
                self.changes.remove(&(change / 64));
            }
        }
        if let Some(Slot { change, .. }) = slot {
            *self.changes.entry(change / 64).or_default() |= 1 << (change % 64);
        }
        before
    }

    /// Decodes a scan of the change index that began at change `first`, when the newest was at least `last`.
    /// Returns `None` if an entry is corrupt or missing.
    pub(crate) fn verify(&self, scanned: &Scanned, first: u64, last: u64) -> Option<Vec<(u64, Bytes)>> {
        let listed = scanned.records.iter().map(|entry| read_entry(CHANGES, entry));
        let listed: Vec<_> = listed.collect::<Option<_>>()?;
        let last = listed.last().filter(|_| !scanned.ended).map_or(last, |(change, _)| *change);
        let mut found = listed.iter().map(|(change, _)| *change);
        for (block, bits) in self.changes.range(first / 64..).take_while(|(block, _)| **block <= last / 64) {
            let mut bits = *bits;
            while bits != 0 {
                let change = block * 64 + u64::from(bits.trailing_zeros());
                bits &= bits - 1;
                if (first..=last).contains(&change) {
                    found.find(|found| *found == change)?;
                }
            }
        }
        Some(listed)
    }
}

/// Sets or removes the entry of `change` in the change or tombstone index.
pub(crate) fn write_entry(keyspace: KeyspaceId, change: u64, key: Option<&Bytes>) -> Write {
    match key {
        Some(key) => protected(keyspace, number_key(change), key),
        None => Write::Record { key: Key::new(keyspace, number_key(change)), record: None },
    }
}

/// Returns the change number and key of an index entry, unless it is corrupt.
pub(crate) fn read_entry(keyspace: KeyspaceId, (number, stored): &(Bytes, Bytes)) -> Option<(u64, Bytes)> {
    let key = Location::record(keyspace, number).verify(stored)?;
    Some((key_number(number)?, key))
}

pub(crate) fn protected(keyspace: KeyspaceId, key: Bytes, value: &[u8]) -> Write {
    let record = Some(Location::record(keyspace, &key).protect(value));
    Write::Record { key: Key::new(keyspace, key), record }
}

#[derive(Default)]
struct Prehashed(u64);

impl Hasher for Prehashed {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = xxh3_64_with_seed(bytes, self.0);
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
