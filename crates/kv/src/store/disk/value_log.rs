//! Keeps values out of the tree of keys, as WiscKey does (Lu et al., FAST 2016).
//!
//! A random put rewrites a whole leaf of that tree. So a leaf holds only a [`Pointer`] for each key, and one
//! rewritten leaf serves many puts of a flush. The values are numbered in the order of their writing, and are
//! appended to the table `values` in blocks. A value keeps its number when its block is rewritten, so
//! reclaiming space changes no pointer.
//!
//! From format 4 on, a pointer also has its record's head, so a read of the revisions needs no value.

mod segments;
mod writer;

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use quorate_core::wire::Error;
use redb::{AccessGuard, ReadableTable};

pub(super) use self::writer::{KeyWriter, Position};
use super::row_block;
use super::table::{BAD_ROW, CHECKSUM_BYTES, Definition, Raw, ReadOnlyTable, checksum, verified_in_place};
use crate::store::damage::Damage;
use crate::store::rows::RecordHead;
use crate::types::wire::{SliceReader, Wire};

/// Blocks of values, each under the big-endian number of its last value.
pub(super) const VALUES: Definition = Definition::new("values");
/// The [accounts](segments) of the values' space.
pub(super) const SEGMENTS: Definition = Definition::new("segments");

/// What the tree of keys holds in place of a row's value.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Pointer {
    number: u64,
    pub(super) length: u64,
    /// The checksum of the row with its value, so it also catches a pointer that leads to another value.
    checksum: [u8; CHECKSUM_BYTES],
    /// `None` if the pointer was written in format 3.
    pub(super) head: Option<RecordHead>,
}

impl Pointer {
    /// Returns `None` for a row that holds its value itself.
    pub(super) fn parse(key: &[u8], stored: &[u8], damage: &Damage) -> io::Result<Option<Self>> {
        // An empty value is stored as its checksum alone, which can start with any byte.
        if stored.len() <= CHECKSUM_BYTES {
            return Ok(None);
        }
        let [POINTER, fields @ ..] = stored else { return Ok(None) };
        let pointer = Self::read(fields).map_err(|_| damage.report("a pointer to a value is malformed"))?;
        if pointer.head.is_some() {
            verified_in_place(key, stored, damage)?;
        }
        Ok(Some(pointer))
    }

    fn read(fields: &[u8]) -> Result<Self, Error> {
        let mut reader = SliceReader::new(fields);
        let mut pointer = Self {
            number: reader.varint()?,
            length: reader.varint()?,
            checksum: reader.array()?,
            head: None,
        };
        if !reader.is_empty() {
            pointer.head = Some(RecordHead::read(&mut reader)?);
            reader.bytes(CHECKSUM_BYTES)?;
        }
        reader.finish()?;
        Ok(pointer)
    }

    /// A head is used without its value, so a pointer that has one ends with a checksum of its own.
    fn encode(&self, key: &[u8], out: &mut Vec<u8>) {
        out.clear();
        out.push(POINTER);
        self.number.write(out);
        self.length.write(out);
        out.extend_from_slice(&self.checksum);
        if let Some(head) = &self.head {
            head.write(out);
            let own = checksum(key, out);
            out.extend_from_slice(&own);
        }
    }

    /// Reads and verifies the value of the row `key`.
    pub(super) fn follow(&self, key: &[u8], values: &ReadOnlyTable, damage: &Damage) -> io::Result<Bytes> {
        let (_, block) = self.block(values, damage)?;
        self.find(key, block.value(), damage)?.ok_or_else(|| damage.report(MISSING))
    }

    /// The block that should have the value, and the number of its last value.
    fn block<'a>(
        &self,
        values: &'a ReadOnlyTable,
        damage: &Damage,
    ) -> io::Result<(u64, AccessGuard<'a, Raw>)> {
        let number = self.number.to_be_bytes();
        let found = values.range(&number[..]..).and_then(|mut blocks| blocks.next().transpose());
        let (last, block) =
            found.map_err(|error| damage.explain(error))?.ok_or_else(|| damage.report(MISSING))?;
        let last = last.value().try_into().map_err(|_| damage.report(BAD_NUMBER))?;
        Ok((u64::from_be_bytes(last), block))
    }

    /// The verified value of the row `key`, if this block has it.
    fn find(&self, key: &[u8], stored: &[u8], damage: &Damage) -> io::Result<Option<Bytes>> {
        // The row's checksum covers the only part of the block that is used.
        let block = &stored[..stored.len().saturating_sub(CHECKSUM_BYTES)];
        let found =
            row_block::find(block, &self.number.to_be_bytes()).map_err(|error| damage.report(error))?;
        let Some(value) = found else { return Ok(None) };
        if checksum(key, value) != self.checksum {
            return Err(damage.report(BAD_ROW));
        }
        Ok(Some(Bytes::copy_from_slice(value)))
    }
}

/// The blocks that a scan has begun to read, by the number of their last value.
///
/// A flush writes its values in the order of their keys. So a scan reads each flush's blocks in order, and
/// needs to look up each block only once, however the keys were spread over the flushes.
#[derive(Default)]
pub(super) struct OpenBlocks<'a>(BTreeMap<u64, AccessGuard<'a, Raw>>);

impl<'a> OpenBlocks<'a> {
    /// Like [`Pointer::follow`].
    pub(super) fn follow(
        &mut self,
        pointer: &Pointer,
        key: &[u8],
        values: &'a ReadOnlyTable,
        damage: &Damage,
    ) -> io::Result<Bytes> {
        if let Some((&last, block)) = self.0.range(pointer.number..).next() {
            if let Some(value) = pointer.find(key, block.value(), damage)? {
                if last == pointer.number {
                    self.0.remove(&last);
                }
                return Ok(value);
            }
        }
        let (last, block) = pointer.block(values, damage)?;
        let value = pointer.find(key, block.value(), damage)?.ok_or_else(|| damage.report(MISSING))?;
        if last > pointer.number {
            // A block whose last value is dead is never finished.
            if self.0.len() >= OPEN_BLOCKS_MAX {
                self.0.clear();
            }
            self.0.insert(last, block);
        }
        Ok(value)
    }
}

/// The bit that marks the number of a large value. Such a value has a block of its own and is in no segment,
/// so it is removed as soon as it is dead, and never copied.
const LARGE: u64 = 1 << 63;
/// A block of several values has up to 8 KiB.
const OPEN_BLOCKS_MAX: usize = 512;
const BAD_NUMBER: &str = "a value's number is malformed";
pub(super) const MISSING: &str = "a value is missing";
/// The first byte of a pointer. A row's own value starts with the version of its encoding, which is never 0.
const POINTER: u8 = 0;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_checksum_of_an_empty_value_is_no_pointer() {
        let damage = Damage::of("store".as_ref());
        assert_eq!(Pointer::parse(b"key", &[POINTER; CHECKSUM_BYTES], &damage).unwrap(), None);
    }

    proptest! {
        #[test]
        fn a_pointer_reads_back_and_other_bytes_do_not_panic(number: u64, length: u64, checksum: [u8; 4], bytes: Vec<u8>) {
            let damage = Damage::of("store".as_ref());
            let pointer = Pointer { number, length, checksum, head: None };
            let mut stored = Vec::new();
            pointer.encode(b"key", &mut stored);
            prop_assert_eq!(Pointer::parse(b"key", &stored, &damage).unwrap(), Some(pointer));
            prop_assert_eq!(Pointer::parse(b"key", &[&[1], &bytes[..]].concat(), &damage).unwrap(), None);
            let _ = Pointer::parse(b"key", &[&[POINTER], &bytes[..]].concat(), &damage);
        }

        #[test]
        fn a_head_reads_back_only_if_intact(numbers: [u64; 6], lease: Option<u64>, bit: usize) {
            let damage = Damage::of("store".as_ref());
            let [number, length, mod_revision, create_revision, version, value_bytes] = numbers;
            let lease = lease.map(crate::LeaseId::from);
            let head = RecordHead { mod_revision, create_revision, version, lease, value_bytes };
            let pointer = Pointer { number, length, checksum: [7; 4], head: Some(head) };
            let mut stored = Vec::new();
            pointer.encode(b"key", &mut stored);
            prop_assert_eq!(Pointer::parse(b"key", &stored, &damage).unwrap(), Some(pointer));
            prop_assert!(Pointer::parse(b"other", &stored, &damage).is_err());
            let bit = bit % (8 * stored.len());
            stored[bit / 8] ^= 1 << (bit % 8);
            let parsed = Pointer::parse(b"key", &stored, &damage).ok().flatten();
            prop_assert_eq!(parsed.and_then(|pointer| pointer.head), None);
        }
    }
}
