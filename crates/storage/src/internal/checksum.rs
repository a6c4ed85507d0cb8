//! The checksum of storage format 2.
//!
//! A value is followed by the format version (1 byte) and a little-endian checksum (4 bytes). The checksum
//! also covers the value's location, so a corrupt key cannot move it. Format 1 values have no trailer.

use bytes::{BufMut, Bytes, BytesMut};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{Key, KeyspaceId, StateName};

/// Where a value is stored.
#[derive(Clone, Copy)]
pub struct Location(u64);

impl Location {
    pub fn record(keyspace: KeyspaceId, key: &[u8]) -> Self {
        Self(xxh3_64_with_seed(key, keyspace.get().into()))
    }

    /// Appends the trailer.
    pub fn protect(self, value: &[u8]) -> Bytes {
        let mut stored = BytesMut::with_capacity(value.len() + TRAILER_BYTES);
        stored.put_slice(value);
        stored.put_slice(&self.trailer(value));
        stored.freeze()
    }

    /// Removes the trailer. Returns `None` if the value is corrupt, misplaced or in another format.
    pub fn verify(self, stored: &Bytes) -> Option<Bytes> {
        let (value, trailer) = stored.split_last_chunk()?;
        (*trailer == self.trailer(value)).then(|| stored.slice(..value.len()))
    }

    pub fn trailer(self, value: &[u8]) -> [u8; TRAILER_BYTES] {
        let [a, b, c, d, ..] = xxh3_64_with_seed(value, self.0).to_le_bytes();
        [VERSION, a, b, c, d]
    }
}

impl From<&Key> for Location {
    fn from(key: &Key) -> Self {
        Self::record(key.keyspace, &key.bytes)
    }
}

impl From<StateName> for Location {
    fn from(name: StateName) -> Self {
        Self(name.0.into())
    }
}

pub const TRAILER_BYTES: usize = 5;
const VERSION: u8 = 2;
