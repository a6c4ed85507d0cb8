//! A backup file, version 1 or 2. Integers are little-endian.
//!
//! It has a magic prefix, the version (`u8`) and a random ID (`u64`). A part for each range follows, in key
//! order: the application version (`u32`), the lengths of the end key and of the contents (`u64` each), those
//! two, and a CRC-32C of all earlier bytes except checksums. A part starts at the end key of the previous
//! one. The last has no end key.
//!
//! Version 2 has a lineage after the ID: a count (`u8`), and that many Raft instances (`u64` each). The
//! clients of those clusters follow the one that is restored from the file. A backup without a lineage is
//! written as version 1.

use std::fs::File;
use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::path::Path;

use bytes::{Buf, Bytes};

use crate::Error;
use crate::state::range::Part;
use crate::types::span::Span;

pub(crate) struct Writer<W> {
    pub(crate) out: W,
    checksum: u32,
}

impl<W: Write> Writer<W> {
    pub(crate) fn new(out: W, id: u64, lineage: &[u64]) -> io::Result<Self> {
        let version = if lineage.is_empty() { VERSION } else { LINEAGE_VERSION };
        let mut head = [MAGIC, &[version], &id.to_le_bytes()].concat();
        if version == LINEAGE_VERSION {
            head.push(u8::try_from(lineage.len()).map_err(|_| invalid("the server's lineage is too long"))?);
            head.extend(lineage.iter().flat_map(|instance| instance.to_le_bytes()));
        }
        let mut writer = Self { out, checksum: 0 };
        writer.put(&head).map(|()| writer)
    }

    pub(crate) fn append(&mut self, Part { keys, application_version, contents }: &Part) -> io::Result<()> {
        let end = keys.end.as_deref().unwrap_or_default();
        let lengths = [end.len(), contents.len()].map(|length| (length as u64).to_le_bytes());
        self.put(&[&application_version.to_le_bytes()[..], &lengths[0], &lengths[1], end].concat())?;
        self.put(contents)?;
        self.out.write_all(&self.checksum.to_le_bytes())
    }

    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.checksum = crc32c::crc32c_append(self.checksum, bytes);
        self.out.write_all(bytes)
    }
}

/// Yields each part once it is verified. It ends after an error.
pub(crate) struct Reader<R = BufReader<File>> {
    input: R,
    pub(crate) id: u64,
    pub(crate) lineage: Vec<u64>,
    checksum: u32,
    start: Option<Bytes>,
}

impl Reader {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        Self::new(BufReader::new(File::open(path)?))
    }
}

impl<R: Read> Reader<R> {
    fn new(input: R) -> io::Result<Self> {
        let mut reader = Self { input, id: 0, lineage: Vec::new(), checksum: 0, start: Some(Bytes::new()) };
        match reader.take_bytes(MAGIC.len() as u64) {
            Err(error) if error.kind() != ErrorKind::InvalidData => return Err(error),
            Ok(magic) if magic == MAGIC => {}
            _ => return Err(invalid("it is not a backup of quorate-sharded")),
        }
        let mut head = reader.take_bytes(9)?;
        let version = head.get_u8();
        if version != VERSION && version != LINEAGE_VERSION {
            return Err(invalid("this release does not know its format"));
        }
        reader.id = head.get_u64_le();
        if version == LINEAGE_VERSION {
            for _ in 0..reader.take_bytes(1)?.get_u8() {
                let instance = reader.take_bytes(8)?.get_u64_le();
                reader.lineage.push(instance);
            }
        }
        Ok(reader)
    }

    fn part(&mut self, start: Bytes) -> io::Result<Part> {
        let mut head = self.take_bytes(20)?;
        let application_version = head.get_u32_le();
        let end = self.take_bytes(head.get_u64_le())?;
        let contents = self.take_bytes(head.get_u64_le())?;
        let expected = self.checksum;
        let stored = self.take_bytes(4)?.get_u32_le();
        let end = Some(end).filter(|end| !end.is_empty());
        let is_in_order = match &end {
            Some(end) => *end > start,
            None => self.input.read(&mut [0])? == 0,
        };
        if stored != expected || !is_in_order {
            return Err(invalid(DAMAGED));
        }
        self.checksum = expected;
        self.start = end.clone();
        Ok(Part { keys: Span { start, end }, application_version, contents })
    }

    fn take_bytes(&mut self, count: u64) -> io::Result<Bytes> {
        let mut bytes = Vec::new();
        if self.input.by_ref().take(count).read_to_end(&mut bytes)? as u64 != count {
            return Err(invalid(DAMAGED));
        }
        self.checksum = crc32c::crc32c_append(self.checksum, &bytes);
        Ok(bytes.into())
    }
}

impl<R: Read> Iterator for Reader<R> {
    type Item = io::Result<Part>;

    fn next(&mut self) -> Option<Self::Item> {
        self.start.take().map(|start| self.part(start))
    }
}

pub(crate) fn file_error(path: &Path, cause: impl std::fmt::Display) -> Error {
    Error::Backup(format!("backup file {path:?}: {cause}"))
}

fn invalid(cause: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, cause)
}

const MAGIC: &[u8] = b"quorate-sharded-backup\0";
const VERSION: u8 = 1;
const LINEAGE_VERSION: u8 = 2;
const DAMAGED: &str = "it is damaged or truncated; use another copy";

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const FROZEN: &[u8] = b"quorate-sharded-backup\0\x01\x07\0\0\0\0\0\0\0\
        \x03\0\0\0\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0mxy\xdb\xd6\xb2\xdc\
        \x03\0\0\0\0\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0xy\xda\xbd\xbb\xa2";

    fn parts() -> [Part; 2] {
        let part = |start, end: Option<&'static str>| Part {
            keys: Span { start: Bytes::from_static(start), end: end.map(Into::into) },
            application_version: 3,
            contents: "xy".into(),
        };
        [part(b"", Some("m")), part(b"m", None)]
    }

    fn read(bytes: &[u8]) -> io::Result<Vec<Part>> {
        Reader::new(bytes)?.collect()
    }

    #[test]
    fn the_layout_is_frozen() {
        let mut writer = Writer::new(Vec::new(), 7, &[]).unwrap();
        parts().iter().try_for_each(|part| writer.append(part)).unwrap();
        assert_eq!(writer.out.escape_ascii().to_string(), FROZEN.escape_ascii().to_string());
        assert_eq!(read(FROZEN).unwrap(), parts());
    }

    fn with_lineage() -> Vec<u8> {
        let mut writer = Writer::new(Vec::new(), 7, &[8, 9]).unwrap();
        parts().iter().try_for_each(|part| writer.append(part)).unwrap();
        writer.out
    }

    #[test]
    fn the_lineage_of_version_2_is_frozen() {
        let head =
            b"quorate-sharded-backup\0\x02\x07\0\0\0\0\0\0\0\x02\x08\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\x03";
        let bytes = with_lineage();
        assert!(bytes.starts_with(head), "{}", bytes.escape_ascii());
        assert_eq!(Reader::new(&bytes[..]).unwrap().lineage, [8, 9]);
        assert_eq!(read(&bytes).unwrap(), parts());
    }

    proptest! {
        #[test]
        fn any_damage_is_found(at: prop::sample::Index, bits in 1..=u8::MAX) {
            for intact in [FROZEN, &with_lineage()] {
                let at = at.index(intact.len());
                let mut flipped = intact.to_vec();
                flipped[at] ^= bits;
                prop_assert!(read(&flipped).is_err() && read(&intact[..at]).is_err());
                prop_assert!(read(&[intact, &[bits]].concat()).is_err());
            }
        }
    }
}
