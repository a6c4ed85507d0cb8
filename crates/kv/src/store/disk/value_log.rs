//! Keeps values out of the tree of keys, as WiscKey does (Lu et al., FAST 2016).
//!
//! A random put rewrites a whole leaf of that tree. So a leaf holds only a [`Pointer`] for each key, and one
//! rewritten leaf serves many puts of a flush. The values are numbered in the order of their writing, and are
//! appended to the table `values` in blocks. A value keeps its number when its block is rewritten, so
//! reclaiming space changes no pointer.

mod segments;
mod writer;

use std::io;

use bytes::Bytes;
use quorate_core::wire::Error;
use redb::ReadableTable;

pub(super) use self::writer::{KeyWriter, Position};
use super::row_block;
use super::table::{BAD_ROW, CHECKSUM_BYTES, Definition, ReadOnlyTable, checksum};
use crate::store::damage::Damage;
use crate::types::wire::{SliceReader, Wire};

/// Blocks of values, each under the big-endian number of its last value.
pub(super) const VALUES: Definition = Definition::new("values");
/// The [accounts](segments) of the values' space.
pub(super) const SEGMENTS: Definition = Definition::new("segments");

/// What the tree of keys holds in place of a row's value.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Pointer {
    number: u64,
    length: u64,
    /// The checksum of the row with its value, so it also catches a pointer that leads to another value.
    checksum: [u8; CHECKSUM_BYTES],
}

impl Pointer {
    /// Returns `None` for a row that holds its value itself.
    pub(super) fn parse(stored: &[u8], damage: &Damage) -> io::Result<Option<Self>> {
        let Some(([POINTER, fields @ ..], checksum)) = stored.split_last_chunk() else { return Ok(None) };
        let read = || -> Result<Self, Error> {
            let mut reader = SliceReader::new(fields);
            let pointer = Self { number: reader.varint()?, length: reader.varint()?, checksum: *checksum };
            reader.finish()?;
            Ok(pointer)
        };
        read().map(Some).map_err(|_| damage.report("a pointer to a value is malformed"))
    }

    fn write(&self, out: &mut Vec<u8>) {
        out.push(POINTER);
        self.number.write(out);
        self.length.write(out);
        out.extend_from_slice(&self.checksum);
    }

    /// Reads and verifies the value of the row `key`.
    pub(super) fn follow(&self, key: &[u8], values: &ReadOnlyTable, damage: &Damage) -> io::Result<Bytes> {
        let number = self.number.to_be_bytes();
        let found = values.range(&number[..]..).and_then(|mut blocks| blocks.next().transpose());
        let (_, stored) =
            found.map_err(|error| damage.explain(error))?.ok_or_else(|| damage.report(MISSING))?;
        // The row's checksum covers the only part of the block that is used.
        let block = &stored.value()[..stored.value().len().saturating_sub(CHECKSUM_BYTES)];
        let value = row_block::find(block, &number).map_err(|error| damage.report(error))?;
        let value = value.ok_or_else(|| damage.report(MISSING))?;
        if checksum(key, value) != self.checksum {
            return Err(damage.report(BAD_ROW));
        }
        Ok(Bytes::copy_from_slice(value))
    }
}

pub(super) const MISSING: &str = "a value is missing";
/// The first byte of a pointer. A row's own value starts with the version of its encoding, which is never 0.
const POINTER: u8 = 0;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_pointer_reads_back_and_other_bytes_do_not_panic(number: u64, length: u64, checksum: [u8; 4], bytes: Vec<u8>) {
            let damage = Damage::of("store".as_ref());
            let pointer = Pointer { number, length, checksum };
            let mut stored = Vec::new();
            pointer.write(&mut stored);
            prop_assert_eq!(Pointer::parse(&stored, &damage).unwrap(), Some(pointer));
            prop_assert_eq!(Pointer::parse(&[&[1], &bytes[..]].concat(), &damage).unwrap(), None);
            let _ = Pointer::parse(&[&[POINTER], &bytes[..]].concat(), &damage);
        }
    }
}
