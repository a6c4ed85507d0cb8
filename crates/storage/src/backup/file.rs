//! Backup file format 2. Integers are little-endian.
//!
//! The magic number is followed by frames: a length (4 bytes), a payload and a checksum (8 bytes) that is
//! seeded with the previous one. The first frame holds the store ID, the next ones hold batches of writes,
//! and an empty one ends them. The last frame holds the [description](super::info). Format 1 has another
//! magic number and no description.
//!
//! Format 3 differs from format 2 only in its magic number. It holds a [whole leaderless store](super::whole)
//! instead of one node's storage.

use std::io::{self, Read};

use bytes::{BufMut, Bytes};
use quorate_core::StoreId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::info::{BackupInfo, Description};
use crate::error::WireError;
use crate::internal::wire::{Reader, ReaderExt};
use crate::{Key, KeyspaceId, StateName, Write};

pub(super) struct BackupWriter<W> {
    file: W,
    checksum: u64,
}

impl<W: io::Write> BackupWriter<W> {
    pub(super) fn new(file: W, store: StoreId) -> io::Result<Self> {
        Self::with_magic(file, store, MAGIC)
    }

    pub(super) fn for_whole_store(file: W, store: StoreId) -> io::Result<Self> {
        Self::with_magic(file, store, MAGIC_3)
    }

    pub(super) fn file_mut(&mut self) -> &mut W {
        &mut self.file
    }

    fn with_magic(mut file: W, store: StoreId, magic: &[u8]) -> io::Result<Self> {
        file.write_all(magic)?;
        let mut writer = Self { file, checksum: 0 };
        writer.frame(&store.get().to_le_bytes())?;
        Ok(writer)
    }

    pub(super) fn batch(&mut self, batch: &[Write]) -> io::Result<()> {
        let mut payload = Vec::new();
        for write in batch {
            let (kind, space, key, value) = match write {
                Write::Record { key, record: Some(record) } => {
                    (RECORD, key.keyspace.get(), &key.bytes[..], &record[..])
                }
                Write::Record { key, record: None } => (REMOVAL, key.keyspace.get(), &key.bytes[..], &[][..]),
                Write::State { name, value } => (STATE, name.0.into(), &[][..], &value[..]),
            };
            payload.put_u8(kind);
            payload.put_u32_le(space);
            for bytes in [key, value] {
                payload.put_u32_le(length(bytes)?);
                payload.put_slice(bytes);
            }
        }
        if payload.is_empty() { Ok(()) } else { self.frame(&payload) }
    }

    pub(super) fn finish(&mut self, description: Description) -> io::Result<()> {
        self.frame(&[])?;
        self.frame(&description.encode())?;
        self.file.flush()
    }

    fn frame(&mut self, payload: &[u8]) -> io::Result<()> {
        self.checksum = xxh3_64_with_seed(payload, self.checksum);
        self.file.write_all(&length(payload)?.to_le_bytes())?;
        self.file.write_all(payload)?;
        self.file.write_all(&self.checksum.to_le_bytes())
    }
}

pub(super) struct BackupReader<R> {
    file: R,
    checksum: u64,
    store: StoreId,
    format: u32,
}

impl<R: Read> BackupReader<R> {
    pub(super) fn new(file: R) -> io::Result<Self> {
        let mut reader = Self { file, checksum: 0, store: StoreId::new(0), format: 2 };
        match &reader.bytes(MAGIC.len() as u32)?[..] {
            MAGIC => {}
            MAGIC_1 => reader.format = 1,
            MAGIC_3 => reader.format = 3,
            _ => return Err(invalid("it is not a replication backup, or is from a newer version")),
        }
        reader.store = StoreId::new(Reader::new(reader.frame()?).u128().map_err(invalid)?);
        Ok(reader)
    }

    /// Reads all frames, and returns the description.
    pub(super) fn verify(mut self) -> io::Result<BackupInfo> {
        while self.batch()?.is_some() {}
        let frame = (self.format > 1).then(|| self.frame()).transpose()?;
        Ok(BackupInfo::new(
            self.format,
            self.store,
            frame.map(Description::decode).transpose().map_err(invalid)?,
        ))
    }

    /// Returns the next batch, or `None` at the end.
    pub(super) fn batch(&mut self) -> io::Result<Option<Vec<Write>>> {
        let mut payload = Reader::new(self.frame()?);
        let mut batch = Vec::new();
        while !payload.is_empty() {
            batch.push(read_write(&mut payload).map_err(invalid)?);
        }
        Ok((!batch.is_empty()).then_some(batch))
    }

    fn frame(&mut self) -> io::Result<Bytes> {
        let truncated = |_| invalid("it is truncated or corrupt");
        let length = Reader::new(self.bytes(4)?).u32().map_err(truncated)?;
        let payload = self.bytes(length)?;
        self.checksum = xxh3_64_with_seed(&payload, self.checksum);
        if Reader::new(self.bytes(8)?).u64().map_err(truncated)? != self.checksum {
            return Err(invalid("it is corrupt"));
        }
        Ok(payload)
    }

    /// Reads up to `count` bytes. Memory grows with the bytes read, so a corrupt length allocates nothing
    /// extra.
    fn bytes(&mut self, count: u32) -> io::Result<Bytes> {
        let mut bytes = Vec::new();
        self.file.by_ref().take(count.into()).read_to_end(&mut bytes)?;
        Ok(bytes.into())
    }
}

fn read_write(reader: &mut Reader) -> Result<Write, WireError> {
    let kind = reader.u8()?;
    let space = reader.u32()?;
    let mut bytes = || reader.length().and_then(|length| reader.bytes(length));
    let key = Key::new(KeyspaceId::new(space), bytes()?);
    let value = bytes()?;
    match (kind, u16::try_from(space)) {
        (RECORD, _) => Ok(Write::Record { key, record: Some(value) }),
        (REMOVAL, _) => Ok(Write::Record { key, record: None }),
        (STATE, Ok(name)) => Ok(Write::State { name: StateName(name), value }),
        _ => Err(WireError::Field("kind")),
    }
}

fn length(bytes: &[u8]) -> io::Result<u32> {
    u32::try_from(bytes.len()).map_err(|_| invalid("a batch exceeds 4 GiB"))
}

fn invalid(reason: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

const MAGIC: &[u8] = b"quorate replication backup 2\n";
const MAGIC_1: &[u8] = b"quorate replication backup 1\n";
const MAGIC_3: &[u8] = b"quorate replication backup 3\n";
const RECORD: u8 = 1;
const REMOVAL: u8 = 2;
const STATE: u8 = 3;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn read(file: &[u8]) -> io::Result<Vec<Write>> {
        BackupReader::new(file)?.verify()?;
        let mut reader = BackupReader::new(file)?;
        Ok(std::iter::from_fn(|| reader.batch().transpose()).collect::<io::Result<Vec<_>>>()?.concat())
    }

    #[test]
    fn format_1_has_no_description() {
        let mut file = MAGIC_1.to_vec();
        let mut writer = BackupWriter { file: &mut file, checksum: 0 };
        writer.frame(&7u128.to_le_bytes()).and_then(|()| writer.frame(&[])).unwrap();
        let info = BackupReader::new(&file[..]).and_then(BackupReader::verify).unwrap();
        assert_eq!((info.format, info.store.get(), info.cluster, info.is_complete()), (1, 7, None, false));
    }

    proptest! {
        #[test]
        fn a_file_reads_back_unless_it_is_truncated_or_has_a_flipped_bit(
            records: Vec<(u32, Vec<u8>, Option<Vec<u8>>)>,
            at: prop::sample::Index,
        ) {
            let mut batch = vec![Write::State { name: StateName(7), value: "state".into() }];
            batch.extend(records.into_iter().map(|(keyspace, key, record)| Write::Record {
                key: Key::new(KeyspaceId::new(keyspace), key),
                record: record.map(Bytes::from),
            }));
            let mut file = Vec::new();
            let mut writer = BackupWriter::new(&mut file, StoreId::new(1))?;
            batch.chunks(3).try_for_each(|chunk| writer.batch(chunk))?;
            writer.finish(Description::decode(vec![1; 27].into())?)?;
            prop_assert_eq!(read(&file)?, batch);
            let bit = at.index(file.len() * 8);
            prop_assert!(read(&file[..bit / 8]).is_err());
            file[bit / 8] ^= 1 << (bit % 8);
            prop_assert!(read(&file).is_err());
        }
    }
}
