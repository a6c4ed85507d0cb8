//! The binary forms: big-endian fixed fields, and canonical variable-length integers of at most ten bytes.

use alloc::vec::Vec;
use core::str::FromStr;

use quorate_core::internal::write_varint;
use quorate_core::{StoreId, wire};

use crate::Error;

/// Adds the type's name and the offset to a reader's errors.
pub(crate) struct Reader<'a> {
    what: &'static str,
    input: wire::Reader<&'a [u8]>,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(what: &'static str, bytes: &'a [u8]) -> Self {
        Self { what, input: wire::Reader::new(bytes) }
    }

    pub(crate) fn malformed(&self, reason: &'static str) -> Error {
        Error::Malformed { what: self.what, offset: self.input.offset(), reason }
    }

    pub(crate) fn take(&mut self, count: usize) -> Result<&'a [u8], Error> {
        self.input.bytes(count).map_err(|error| self.explain(error))
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        self.input.array().map_err(|error| self.explain(error))
    }

    pub(crate) fn u64(&mut self) -> Result<u64, Error> {
        self.array().map(u64::from_be_bytes)
    }

    pub(crate) fn store(&mut self) -> Result<StoreId, Error> {
        self.array().map(|bytes| StoreId::new(u128::from_be_bytes(bytes)))
    }

    pub(crate) fn varint(&mut self) -> Result<u64, Error> {
        self.input.varint().map_err(|error| self.explain(error))
    }

    /// Reads an element count and checks that the input can hold that many elements of `least` bytes.
    pub(crate) fn count(&mut self, least: usize, limit: usize) -> Result<usize, Error> {
        let claimed = self.varint()?;
        match usize::try_from(claimed) {
            Ok(count) if count > limit => Err(self.malformed("a count above the limit")),
            Ok(count) if self.input.room_for(count, least).is_ok() => Ok(count),
            _ => Err(self.malformed("a count above what the input can hold")),
        }
    }

    pub(crate) fn finish(self) -> Result<(), Error> {
        self.input.finish().map_err(|error| self.explain(error))
    }

    fn explain(&self, error: wire::Error) -> Error {
        self.malformed(match error {
            wire::Error::Trailing => "trailing bytes",
            wire::Error::VarintOverflow => "a number above 64 bits",
            wire::Error::VarintPadded => "a number in more bytes than it needs",
            _ => "ends too early",
        })
    }
}

/// Parses the text form of two values around a separator.
pub(crate) fn parse_pair<A: FromStr, B: FromStr>(
    text: &str,
    separator: char,
    what: &'static str,
    reason: &'static str,
) -> Result<(A, B), Error> {
    let malformed = |offset| Error::Malformed { what, offset, reason };
    let (first, second) = text.split_once(separator).ok_or(malformed(text.len()))?;
    Ok((first.parse().map_err(|_| malformed(0))?, second.parse().map_err(|_| malformed(first.len() + 1))?))
}

pub(crate) fn put_varint(out: &mut Vec<u8>, value: u64) {
    write_varint(value, |byte| out.push(byte));
}

pub(crate) fn put_store(out: &mut Vec<u8>, store: StoreId) {
    out.extend_from_slice(&store.get().to_be_bytes());
}
