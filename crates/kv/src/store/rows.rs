//! The stored rows. The first byte of a row's key names its table.

use std::io;
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::wire::Error;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::damage::invalid;
use super::row_key::RowKey;
use crate::types::wire::{self, Reader, SliceReader, Wire, wire_struct};
use crate::{Change, Entry, Keys, LeaseId, Revision, Usage};

/// A lease and a key, to nothing.
pub(super) const ATTACHED: u8 = b'a';
/// An empty row, which application version 2 adds. A file that has it keeps its values in a value log. It
/// precedes the keys, so that a restore knows the format before it stores them.
pub(super) const VALUE_LOG: &[u8] = b"f";
/// An empty row, which application version 3 adds. A file that has it keeps a [`RecordHead`] with each new
/// pointer to its value log. It also precedes the keys.
pub(super) const HEADS: &[u8] = b"g";
/// The lengths of the records that share the blocks of a file's value log. A shorter record is not worth a
/// second lookup. redb gives a longer record a leaf of its own, which other puts do not rewrite.
pub(super) const SEPARATED_BYTES: RangeInclusive<usize> = 128..=4000;
/// A revision and a key, to a [`HistoryRecord`](super::history::HistoryRecord).
pub(super) const HISTORY: u8 = b'h';
/// A key, to its latest [`Record`].
pub(super) const KEYS: u8 = b'k';
/// A lease, to its [`LeaseRecord`].
pub(super) const LEASES: u8 = b'l';
/// The store's [`Meta`].
pub(super) const META: &[u8] = b"m";
/// The last [`Advance`].
pub(super) const ADVANCED: &[u8] = b"r";
/// The [samples](super::ages) of the revision, oldest first.
pub(super) const SAMPLES: &[u8] = b"s";
/// Above the key of any row.
pub(super) const END: &[u8] = &[u8::MAX];

/// What each key and lease counts for, beyond its bytes.
pub(super) const OVERHEAD_BYTES: u64 = 128;

/// A version of a key. A deletion has version 0, and stays until it leaves the history.
#[derive(Clone, Default)]
pub(super) struct Record {
    pub(super) mod_revision: Revision,
    pub(super) create_revision: Revision,
    pub(super) version: u64,
    pub(super) lease: Option<LeaseId>,
    pub(super) value: Bytes,
}

wire_struct!(Record { mod_revision, create_revision, version, lease, value });

impl Record {
    pub(super) fn exists(&self) -> bool {
        self.version > 0
    }

    pub(super) fn entry(self, key: Bytes) -> Option<Entry> {
        let Self { mod_revision, create_revision, version, lease, value } = self;
        (version > 0).then_some(Entry { key, value, create_revision, mod_revision, version, lease })
    }

    pub(super) fn change(self, key: Bytes) -> Change {
        Change { key: key.clone(), revision: self.mod_revision, entry: self.entry(key), previous: None }
    }

    /// What it counts against the limits.
    pub(super) fn cost(&self, key: &[u8]) -> u64 {
        if self.exists() { cost(key, &self.value) } else { 0 }
    }
}

/// A [`Record`] without its value. Decoding it needs no share of the row's buffer, and the first share
/// allocates.
#[derive(Clone, Copy, Default, PartialEq, Debug)]
pub(super) struct RecordHead {
    pub(super) mod_revision: Revision,
    pub(super) create_revision: Revision,
    pub(super) version: u64,
    pub(super) lease: Option<LeaseId>,
    pub(super) value_bytes: u64,
}

impl RecordHead {
    /// Decodes the head of a whole record.
    pub(super) fn decode(stored: &[u8]) -> io::Result<Self> {
        let read = |reader: &mut SliceReader<'_>| {
            let head = Self::read(reader)?;
            reader.bytes(usize::try_from(head.value_bytes).map_err(|_| Error::Short)?)?;
            Ok(head)
        };
        wire::decode_with(stored, read).map_err(undecodable)
    }

    /// Reads the fields of a record, up to and including the length of its value.
    pub(super) fn read(reader: &mut SliceReader<'_>) -> Result<Self, Error> {
        Ok(Self {
            mod_revision: reader.varint()?,
            create_revision: reader.varint()?,
            version: reader.varint()?,
            lease: reader.optional(SliceReader::varint)?.map(LeaseId::from),
            value_bytes: reader.varint()?,
        })
    }

    #[cfg(feature = "redb")]
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        self.mod_revision.write(out);
        self.create_revision.write(out);
        self.version.write(out);
        self.lease.write(out);
        self.value_bytes.write(out);
    }

    /// As [`Record::cost`].
    pub(super) fn cost(&self, key: &[u8]) -> u64 {
        if self.version > 0 { cost(key, &[]) + self.value_bytes } else { 0 }
    }

    pub(super) fn with_empty_value(self) -> Record {
        let Self { mod_revision, create_revision, version, lease, .. } = self;
        Record { mod_revision, create_revision, version, lease, value: Bytes::new() }
    }
}

/// What a scan without values gets for a key's row.
pub(super) struct ScannedHead {
    pub(super) head: RecordHead,
    /// How much of the record had to be read from a file.
    pub(super) read_bytes: usize,
}

impl ScannedHead {
    /// For a record in memory.
    pub(super) fn of(stored: &[u8]) -> io::Result<Self> {
        Ok(Self { head: RecordHead::decode(stored)?, read_bytes: 0 })
    }
}

/// What a count needs to know of a key's row.
pub(super) struct Presence {
    /// The revision that deleted the key, or `None` if the key exists.
    pub(super) deleted: Option<Revision>,
    /// How much of the record had to be read from a file.
    pub(super) read_bytes: usize,
}

impl Presence {
    pub(super) const EXISTS: Self = Self { deleted: None, read_bytes: 0 };

    /// It does not look into a record that is too long for a deletion.
    pub(super) fn of(stored: &[u8]) -> io::Result<Self> {
        if stored.len() > DELETION_BYTES_MAX {
            return Ok(Self::EXISTS);
        }
        let read = |reader: &mut SliceReader<'_>| {
            let mod_revision = reader.varint()?;
            let _create_revision = reader.varint()?;
            let version = reader.varint()?;
            reader.rest();
            Ok(Self { deleted: (version == 0).then_some(mod_revision), read_bytes: 0 })
        };
        wire::decode_with(stored, read).map_err(undecodable)
    }
}

/// The encoding's version, the longest revision, and four fields of zero.
const DELETION_BYTES_MAX: usize = 1 + 10 + 4;

/// The store's counters and limits.
pub(super) struct Meta {
    pub(super) usage: Usage,
    pub(super) last_lease: u64,
    /// The replicated monotonic clock at the last command.
    pub(super) now: Duration,
}

wire_struct!(Meta { usage, last_lease, now });

pub(super) struct LeaseRecord {
    pub(super) ttl: Duration,
    /// On the replicated monotonic clock.
    pub(super) deadline: Duration,
    /// The cost of its keys.
    pub(super) bytes: u64,
}

wire_struct!(LeaseRecord { ttl, deadline, bytes });

/// A move of the revision, after a restore or a forced recovery.
#[derive(Clone, Copy, Default)]
pub(super) struct Advance {
    pub(super) recovery: u64,
    /// The history before it is hidden, because it lacks the writes that were lost.
    pub(super) revision: Revision,
    /// The leases up to this one may have ended in those writes, so they only run out.
    pub(super) last_lease: u64,
}

wire_struct!(Advance { recovery, revision, last_lease });

impl Advance {
    /// Whether the lease was granted before this move, and so came from the backup.
    pub(super) fn follows(&self, lease: LeaseId) -> bool {
        u64::from(lease) <= self.last_lease
    }
}

pub(super) fn cost(key: &[u8], value: &[u8]) -> u64 {
    (key.len() + value.len()) as u64 + OVERHEAD_BYTES
}

/// A row's checksum, and its part of the digest. Files store it and replicas compare it, so it cannot change.
pub(super) fn hash(key: &[u8], value: &[u8]) -> u64 {
    xxh3_64_with_seed(key, xxh3_64(value))
}

pub(super) fn key_row(key: &[u8]) -> RowKey {
    RowKey::concat(&[KEYS], key)
}

/// The least key above `row`.
pub(super) fn successor(row: &[u8]) -> RowKey {
    RowKey::concat(row, &[0])
}

/// The number is big-endian, so that rows sort by it.
pub(super) fn numbered_row(table: u8, number: impl Into<u64>, key: &[u8]) -> RowKey {
    let mut head = [table; 9];
    head[1..].copy_from_slice(&number.into().to_be_bytes());
    RowKey::concat(&head, key)
}

pub(super) fn split_numbered(row: &[u8]) -> io::Result<(u64, &[u8])> {
    let number =
        row.get(1..).and_then(<[u8]>::first_chunk).ok_or_else(|| invalid("a row's key is truncated"))?;
    Ok((u64::from_be_bytes(*number), &row[9..]))
}

/// The bounds of these keys' rows.
pub(super) fn bounds(keys: &Keys) -> (RowKey, RowKey) {
    (key_row(keys.start()), keys.end().map_or(RowKey::from(&[KEYS + 1][..]), key_row))
}

pub(super) fn decode<T: Wire>(value: Bytes) -> io::Result<T> {
    wire::decode(value).map_err(undecodable)
}

pub(super) fn undecodable(error: Error) -> io::Error {
    invalid(format!("a stored row is damaged or from a newer release: {error}"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::store::history::HistoryRecord;

    proptest! {
        #[test]
        fn partial_codecs_agree_with_the_whole_ones(
            revisions: [u64; 2], version in 1..u64::MAX, lease: Option<u64>, value: Vec<u8>, cut in 1..20_usize,
        ) {
            let [mod_revision, create_revision] = revisions;
            let lease = lease.map(LeaseId::from);
            let record = Record { mod_revision, create_revision, version, lease, value: value.into() };
            let stored = wire::encode(&record);
            let head = RecordHead::decode(&stored).unwrap();
            let emptied = Record { value: Bytes::new(), ..record.clone() };
            prop_assert_eq!(wire::encode(&head.with_empty_value()), wire::encode(&emptied));
            prop_assert_eq!(head.cost(b"key"), record.cost(b"key"));
            prop_assert!(RecordHead::decode(&stored[..stored.len().saturating_sub(cut)]).is_err());

            prop_assert_eq!(Presence::of(&stored).unwrap().deleted, None);
            let deletion = wire::encode(&Record { mod_revision, ..Record::default() });
            prop_assert_eq!(Presence::of(&deletion).unwrap().deleted, Some(mod_revision));
            let _ = Presence::of(&stored[..cut.min(stored.len())]);

            let whole = wire::encode(&HistoryRecord::new(cut, &record, Some(record.clone())));
            prop_assert_eq!(&HistoryRecord::new(cut, &record, None).encode_replacing(Some(&stored)), &whole);
            let head = HistoryRecord::decode_head(&whole).unwrap();
            prop_assert_eq!((head.full_bytes, head.put_bytes), (cut as u64, Some(record.value.len() as u64)));
        }
    }
}
