//! Storage format 2: the keyspaces, record checksums and log segments.
//!
//! A record's checksum is stored under the same key in a second keyspace. [`RECORDS`] so holds the plain
//! values, and a record that is missing or under a corrupt key is detected. The log entries of a batch share
//! one storage record, a segment, whose key is the index of its last entry.

use std::collections::VecDeque;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_storage::internal::checksum::{Location, TRAILER_BYTES};
use quorate_storage::internal::outbox::{Read, key_number, number_key};
use quorate_storage::internal::wire::{Reader, ReaderExt};
use quorate_storage::{Key, KeyspaceId, StateName, Write};

/// The storage keyspace that holds the application's keys and values, unmodified.
///
/// Their checksums are in another keyspace. A direct read is not verified, and a direct write is reported as
/// corruption.
pub const RECORDS: KeyspaceId = KeyspaceId::new(0);
/// The log segments, each under the big-endian index of its last entry.
pub(crate) const LOG: KeyspaceId = KeyspaceId::new(1);
/// The checksum of each record, under the record's key.
pub(crate) const CHECKSUMS: KeyspaceId = KeyspaceId::new(2);
/// The changes of a rollback or state transfer that are not installed yet, under their keys.
pub(crate) const STAGED: KeyspaceId = KeyspaceId::new(3);
/// The keys that wait for repair, with empty values. An obsolete entry costs only a read.
pub(crate) const CORRUPT: KeyspaceId = KeyspaceId::new(4);

/// The cluster instance, the epoch and its leader.
pub(crate) const STATE_EPOCH: StateName = StateName(0x100);
/// Where the log begins.
pub(crate) const STATE_BASE: StateName = StateName(0x101);
/// How far the node is from being caught up.
pub(crate) const STATE_SYNC: StateName = StateName(0x102);
/// How far the conversion from format 1 has come; empty when it is complete.
pub(crate) const STATE_FORMAT: StateName = StateName(0x103);
/// The store ID, the restore state and the leader's settings.
pub(crate) const STATE_GROUP: StateName = StateName(0x104);
/// The node that the storage belongs to.
pub(crate) const STATE_OWNER: StateName = StateName(0x1ff);

/// The writes that set or remove a record and its checksum.
pub(crate) fn record_writes(key: Bytes, record: Option<Bytes>) -> [Write; 2] {
    let checksum = checksum_write(key.clone(), record.as_deref());
    [Write::Record { key: Key::new(RECORDS, key), record }, checksum]
}

/// Reads the record and the checksum of each key. They alternate in the result.
pub(crate) fn read_with_checksums(keys: &[Bytes]) -> Read {
    let both = |key: &Bytes| [RECORDS, CHECKSUMS].map(|keyspace| Key::new(keyspace, key.clone()));
    Read::Keys(keys.iter().flat_map(both).collect())
}

/// A key that the source of a transfer could not read.
pub(crate) struct Unverified {
    /// The receiver's own record. It is never served, but may be the last copy of the current value.
    pub(crate) record: Option<Bytes>,
}

impl Unverified {
    pub(crate) fn writes(self, key: Bytes) -> [Write; 2] {
        let record = Write::Record { key: Key::new(RECORDS, key.clone()), record: self.record };
        [record, Write::Record { key: Key::new(CHECKSUMS, key), record: Some(Bytes::from_static(&MARKER)) }]
    }

    /// Stages the marker, followed by the record as a change.
    pub(crate) fn staged_write(&self, key: Bytes) -> Write {
        let body = [&MARKER[..], &encode_change(self.record.as_deref())].concat();
        let record = Some(Location::record(CHECKSUMS, &key).protect(&body));
        Write::Record { key: Key::new(STAGED, key), record }
    }

    pub(crate) fn read_staged(key: &[u8], stored: &Bytes) -> Option<Self> {
        let body = Location::record(CHECKSUMS, key).verify(stored).filter(|it| it.len() > MARKER.len())?;
        Some(Self { record: decode_change(&body.slice(MARKER.len()..))? })
    }
}

/// The checksum that identifies an intact copy of a corrupt record. It is empty if that is unknown.
///
/// Another value changes about half the bits of its checksum. If only a few differ, or only one byte, the
/// stored checksum is what is damaged. Otherwise either can be left from an earlier value, which a lagging
/// node may have too.
pub(crate) fn expected_checksum(key: &[u8], record: Option<&Bytes>, stored: Option<&Bytes>) -> Bytes {
    let Some((record, stored)) = record.zip(stored.filter(|it| it.len() == TRAILER_BYTES)) else {
        return Bytes::new();
    };
    let computed = Location::record(RECORDS, key).trailer(record);
    let bits = computed.iter().zip(stored).map(|(one, other)| (one ^ other).count_ones());
    let is_near = bits.clone().sum::<u32>() <= 4 || bits.filter(|bits| *bits > 0).count() == 1;
    Bytes::copy_from_slice(if is_near { &computed } else { &[] })
}

/// Whether a record, or its absence, matches the stored checksum.
pub(crate) fn is_intact(key: &[u8], record: Option<&Bytes>, checksum: Option<&Bytes>) -> bool {
    let expected = record.map(|record| Location::record(RECORDS, key).trailer(record));
    expected.as_ref().map(|trailer| &trailer[..]) == checksum.map(|checksum| &checksum[..])
}

/// The checksum follows a staged change.
pub(crate) fn staged_write(key: Bytes, value: Option<&[u8]>) -> Write {
    let record = Some(Location::record(STAGED, &key).protect(&encode_change(value)));
    Write::Record { key: Key::new(STAGED, key), record }
}

/// Returns `None` if the change is corrupt.
pub(crate) fn read_staged(key: &[u8], stored: &Bytes) -> Option<Option<Bytes>> {
    decode_change(&Location::record(STAGED, key).verify(stored)?)
}

/// A change is the value and a one, or only a zero for a delete.
fn encode_change(value: Option<&[u8]>) -> Vec<u8> {
    [value.unwrap_or_default(), &[u8::from(value.is_some())]].concat()
}

fn decode_change(body: &Bytes) -> Option<Option<Bytes>> {
    let (flag, value) = body.split_last()?;
    Some((*flag == 1).then(|| body.slice(..value.len())))
}

/// Returns the entries of a segment with their indexes, or `None` if it is corrupt.
pub(crate) fn read_segment(key: &Bytes, stored: &Bytes) -> Option<Vec<(u64, Bytes)>> {
    let body = Location::record(LOG, key).verify(stored)?;
    let mut reader = Reader::new(body);
    let mut entries = Vec::new();
    while !reader.is_empty() {
        entries.push(reader.length().and_then(|length| reader.bytes(length)).ok()?);
    }
    let last = key_number(key)?;
    let first = last.checked_sub(entries.len() as u64)?.checked_add(1)?;
    Some((first..=last).zip(entries).collect())
}

/// The layout of the log in storage.
#[derive(Clone, Debug, Default)]
pub(crate) struct Segments {
    /// Entries that are not written yet.
    open: Vec<Bytes>,
    open_bytes: usize,
    /// The indexes that may be the key of a segment, in order.
    keys: VecDeque<u64>,
}

impl Segments {
    /// For a recovered log, in which any entry may end a segment.
    pub(crate) fn recovered(indexes: impl Iterator<Item = u64>) -> Self {
        Self { keys: indexes.collect(), ..Self::default() }
    }

    /// Adds the entry at `index`, and returns the segment if it is full.
    pub(crate) fn push(&mut self, index: u64, entry: Bytes) -> Option<Write> {
        self.open_bytes += entry.len();
        self.open.push(entry);
        if self.open_bytes < SEGMENT_BYTES { None } else { self.close(index) }
    }

    /// Returns the open segment, which ends at `last`.
    pub(crate) fn close(&mut self, last: u64) -> Option<Write> {
        if self.open.is_empty() {
            return None;
        }
        let write = segment_write(last, &self.open);
        self.open.clear();
        self.open_bytes = 0;
        self.keys.push_back(last);
        Some(write)
    }

    /// Removes the segments that end at or before `index`.
    pub(crate) fn trim(&mut self, index: u64) -> impl Iterator<Item = Write> {
        self.keys.drain(..self.keys.partition_point(|key| *key <= index)).map(removal)
    }

    /// Removes the entries after `index`. `kept` are the earlier entries of the segment that is cut.
    pub(crate) fn truncate(&mut self, index: u64, kept: Vec<Bytes>) -> Vec<Write> {
        let cut = self.keys.partition_point(|key| *key <= index);
        let removals: Vec<Write> = self.keys.drain(cut..).map(removal).collect();
        self.open = kept;
        removals.into_iter().chain(self.close(index)).collect()
    }
}

pub(crate) fn checksum_write(key: Bytes, value: Option<&[u8]>) -> Write {
    let record = value.map(|value| Bytes::copy_from_slice(&Location::record(RECORDS, &key).trailer(value)));
    Write::Record { key: Key::new(CHECKSUMS, key), record }
}

/// Each entry follows its length (4 bytes), and the checksum comes last.
pub(crate) fn segment_write(last: u64, entries: &[Bytes]) -> Write {
    let bytes: usize = entries.iter().map(|entry| 4 + entry.len()).sum();
    let key = number_key(last);
    let mut segment = BytesMut::with_capacity(bytes + TRAILER_BYTES);
    for entry in entries {
        segment.put_u32_le(entry.len() as u32);
        segment.put_slice(entry);
    }
    segment.put_slice(&Location::record(LOG, &key).trailer(&segment));
    Write::Record { key: Key::new(LOG, key), record: Some(segment.freeze()) }
}

fn removal(index: u64) -> Write {
    Write::Record { key: Key::new(LOG, number_key(index)), record: None }
}

/// A segment is closed at this size. With its last entry it usually still fits in a 16 KiB page.
const SEGMENT_BYTES: usize = 14 << 10;
/// The checksum of an [`Unverified`] key. Its length makes it match no record.
const MARKER: [u8; TRAILER_BYTES + 1] = [0; TRAILER_BYTES + 1];

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn bytes() -> impl Strategy<Value = Bytes> {
        prop::collection::vec(any::<u8>(), 0..40).prop_map(Bytes::from)
    }

    proptest! {
        #[test]
        fn a_segment_reads_back_unless_a_bit_is_flipped(
            entries in prop::collection::vec(bytes(), 1..5), bit in any::<prop::sample::Index>(),
        ) {
            let Write::Record { key, record: Some(stored) } = segment_write(9, &entries) else { unreachable!() };
            let expected = (10 - entries.len() as u64..).zip(entries).collect();
            prop_assert_eq!(read_segment(&key.bytes, &stored), Some(expected));
            let mut both = [key.bytes, stored].concat();
            let bit = bit.index(both.len() * 8);
            both[bit / 8] ^= 1 << (bit % 8);
            let both = Bytes::from(both);
            prop_assert_eq!(read_segment(&both.slice(..8), &both.slice(8..)), None);
        }

        #[test]
        fn a_staged_change_reads_back_unless_a_bit_is_flipped(
            value in any::<Option<Vec<u8>>>(), bit in any::<prop::sample::Index>(),
        ) {
            let Write::Record { record: Some(stored), .. } = staged_write("key".into(), value.as_deref()) else {
                unreachable!()
            };
            prop_assert_eq!(read_staged(b"key", &stored), Some(value.map(Bytes::from)));
            prop_assert_eq!(read_staged(b"other", &stored), None);
            let bit = bit.index(stored.len() * 8);
            let mut stored = stored.to_vec();
            stored[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(read_staged(b"key", &stored.into()), None);
        }

        #[test]
        fn an_unverified_key_stays_corrupt_and_verifies_no_copy(own in prop::option::of(bytes())) {
            let unverified = Unverified { record: own.clone() };
            let Write::Record { record: Some(staged), .. } = unverified.staged_write("key".into()) else { unreachable!() };
            prop_assert_eq!(read_staged(b"key", &staged), None);
            let writes = Unverified::read_staged(b"key", &staged).unwrap().writes("key".into());
            let [Write::Record { record, .. }, Write::Record { record: marker, .. }] = writes else { unreachable!() };
            prop_assert_eq!(&record, &own);
            prop_assert!(!is_intact(b"key", record.as_ref(), marker.as_ref()));
            prop_assert!(expected_checksum(b"key", record.as_ref(), marker.as_ref()).is_empty());
        }

        #[test]
        fn any_bytes_decode_exactly_or_are_rejected(bytes in bytes()) {
            prop_assert_eq!(read_segment(&number_key(1), &bytes), None);
        }
    }
}
