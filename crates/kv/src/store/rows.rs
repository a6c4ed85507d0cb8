//! The stored rows. The first byte of a row's key names its table.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::tables::invalid;
use crate::wire::{self, Wire, wire_struct};
use crate::{Change, Entry, Keys, LeaseId, Revision};

/// A lease and a key, to nothing.
pub(super) const ATTACHED: u8 = b'a';
/// A revision and a key, to a [`HistoryRecord`](super::history::HistoryRecord).
pub(super) const HISTORY: u8 = b'h';
/// A key, to its latest [`Record`].
pub(super) const KEYS: u8 = b'k';
/// A lease, to its [`LeaseRecord`].
pub(super) const LEASES: u8 = b'l';
/// The store's counters and limits.
pub(super) const META: &[u8] = b"m";
/// The last [`Advance`].
pub(super) const ADVANCED: &[u8] = b"r";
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

pub(super) fn key_row(key: &[u8]) -> Bytes {
    [&[KEYS], key].concat().into()
}

/// The number is big-endian, so that rows sort by it.
pub(super) fn numbered_row(table: u8, number: impl Into<u64>, key: &[u8]) -> Bytes {
    [&[table][..], &number.into().to_be_bytes(), key].concat().into()
}

pub(super) fn split_numbered(row: &Bytes) -> io::Result<(u64, Bytes)> {
    let number =
        row.get(1..).and_then(<[u8]>::first_chunk).ok_or_else(|| invalid("a row's key is truncated"))?;
    Ok((u64::from_be_bytes(*number), row.slice(9..)))
}

/// The bounds of these keys' rows.
pub(super) fn bounds(keys: &Keys) -> (Bytes, Bytes) {
    (key_row(keys.start()), keys.end().map_or(Bytes::from_static(&[KEYS + 1]), key_row))
}

pub(super) fn decode<T: Wire>(value: Bytes) -> io::Result<T> {
    wire::decode(value)
        .map_err(|error| invalid(format!("a stored row is damaged or from a newer release: {error}")))
}
