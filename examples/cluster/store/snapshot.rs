//! The snapshot format.
//!
//! Eight bytes of magic with the version, the number of entries and their length in bytes (`u64` each), then
//! the entries in the store's order: length of the key, length of the value (`u32` each), key, value. All
//! little-endian. Storage and transport provide the checksums.
//!
//! Version 2 adds the store's clock to the header and a deadline after each entry's lengths (`u64` each). It
//! is written only if a key has a deadline.

use std::io::{self, BufReader, Read, Write};

use bytes::Buf;
use quorate_raft::state_machine::RestoreError;
use xxhash_rust::xxh3::xxh3_64;

use super::keyspace::{NEVER, Shard};
use super::{ENTRY_BYTES, Store};

/// The store at one moment. It shares the data with the store.
pub(super) struct View {
    header: Vec<u8>,
    has_deadlines: bool,
    shards: Vec<Shard>,
}

impl View {
    pub(super) fn of(store: &Store) -> Self {
        let (count, has_deadlines) = (store.len() as u64, store.expiring() > 0);
        let (magic, each) = if has_deadlines { (MAGIC_V2, 16) } else { (MAGIC_V1, 8) };
        let len = store.bytes() - count * (ENTRY_BYTES - each);
        let mut header = [*magic, count.to_le_bytes(), len.to_le_bytes()].concat();
        if has_deadlines {
            header.extend(store.now.to_le_bytes());
        }
        Self { header, has_deadlines, shards: store.keyspace.shards() }
    }

    pub(super) fn write(self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(&self.header)?;
        // Each shard is dropped once it is written, which frees the values that were overwritten meanwhile.
        for shard in self.shards {
            for entry in shard.iter() {
                out.write_all(&(entry.key().len() as u32).to_le_bytes())?;
                out.write_all(&(entry.value().len() as u32).to_le_bytes())?;
                if self.has_deadlines {
                    out.write_all(&entry.deadline.to_le_bytes())?;
                }
                out.write_all(entry.key())?;
                out.write_all(entry.value())?;
            }
        }
        Ok(())
    }
}

pub(super) fn read(input: impl Read) -> Result<Store, SnapshotError> {
    let mut input = BufReader::with_capacity(BUFFER_BYTES, input);
    let (mut store, mut buffer) = (Store::default(), Vec::new());
    if !fill(&mut input, HEADER_BYTES, &mut buffer)? {
        return Err(SnapshotError::Short { len: buffer.len() });
    }
    let (magic, mut header) = buffer.split_at(MAGIC_V1.len());
    let has_deadlines = magic == MAGIC_V2;
    if !has_deadlines && magic != MAGIC_V1 {
        return Err(SnapshotError::Unknown);
    }
    let (count, stated) = (header.get_u64_le(), header.get_u64_le());
    if has_deadlines {
        if !fill(&mut input, 8, &mut buffer)? {
            return Err(SnapshotError::Short { len: HEADER_BYTES as usize + buffer.len() });
        }
        store.now = buffer.as_slice().get_u64_le();
    }
    // The limit only counts the bytes.
    let mut body = input.take(u64::MAX);
    let entries = read_entries(&mut body, count, has_deadlines, &mut store);
    let trailing = io::copy(&mut body, &mut io::sink())?;
    match (entries, u64::MAX - body.limit()) {
        (Err(error @ SnapshotError::Io(_)), _) => Err(error),
        (_, there) if there != stated => Err(SnapshotError::Length { stated, there }),
        (Ok(()), _) if trailing > 0 => Err(SnapshotError::Trailing { len: trailing }),
        (entries, _) => entries.map(|()| store),
    }
}

fn read_entries(
    input: &mut impl Read,
    count: u64,
    has_deadlines: bool,
    store: &mut Store,
) -> Result<(), SnapshotError> {
    let (mut buffer, mut last_key, mut last_hash) = (Vec::new(), Vec::new(), 0);
    for number in 0..count {
        if !fill(input, if has_deadlines { 16 } else { 8 }, &mut buffer)? {
            return Err(SnapshotError::Entry { number });
        }
        let mut fields = buffer.as_slice();
        let (key_len, value_len) = (fields.get_u32_le(), fields.get_u32_le());
        let deadline = if has_deadlines { fields.get_u64_le() } else { NEVER };
        if !fill(input, u64::from(key_len) + u64::from(value_len), &mut buffer)? {
            return Err(SnapshotError::Entry { number });
        }
        let (key, value) = buffer.split_at(key_len as usize);
        let hash = xxh3_64(key);
        if number > 0 && (last_hash, last_key.as_slice()) >= (hash, key) {
            return Err(SnapshotError::Order { number });
        }
        store.keyspace.insert(key, value, deadline);
        key.clone_into(&mut last_key);
        last_hash = hash;
    }
    Ok(())
}

/// Replaces the buffer with the next `len` bytes, or returns `false`. It grows only as bytes arrive.
fn fill(input: &mut impl Read, len: u64, buffer: &mut Vec<u8>) -> io::Result<bool> {
    buffer.clear();
    Ok(input.take(len).read_to_end(buffer)? as u64 == len)
}

/// An error decoding a snapshot.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// The input is shorter than the header.
    #[error("snapshot header is truncated: found only {len} bytes")]
    Short {
        /// The input's length.
        len: usize,
    },
    /// The magic number or version is unknown.
    #[error("unknown snapshot magic number or version")]
    Unknown,
    /// The body length differs from the length in the header.
    #[error("snapshot length mismatch: expected {stated} bytes, found {there}")]
    Length {
        /// The length in the header.
        stated: u64,
        /// The actual length.
        there: u64,
    },
    /// An entry reaches past the end.
    #[error("snapshot entry {number} is truncated")]
    Entry {
        /// The entry's number, from zero.
        number: u64,
    },
    /// An entry is out of order.
    #[error("snapshot entry {number} is out of order")]
    Order {
        /// The entry's number, from zero.
        number: u64,
    },
    /// Bytes are left over behind the last entry.
    #[error("snapshot has {len} trailing bytes")]
    Trailing {
        /// The number of extra bytes.
        len: u64,
    },
    /// The stream failed.
    #[error("cannot read the snapshot: {0}")]
    Io(#[from] io::Error),
}

impl From<SnapshotError> for RestoreError {
    fn from(error: SnapshotError) -> Self {
        Self(error.to_string())
    }
}

const MAGIC_V1: &[u8; 8] = b"quokv\0\0\x01";
const MAGIC_V2: &[u8; 8] = b"quokv\0\0\x02";
const HEADER_BYTES: u64 = 24;
const BUFFER_BYTES: usize = 64 << 10;
