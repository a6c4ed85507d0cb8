//! The binary forms: big-endian fixed fields, and canonical variable-length integers of at most ten bytes.

use alloc::vec::Vec;

use quorate_core::StoreId;

use crate::Error;

/// A decoder that tracks its offset for error messages.
pub(crate) struct Reader<'a> {
    what: &'static str,
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(what: &'static str, bytes: &'a [u8]) -> Self {
        Self { what, bytes, at: 0 }
    }

    pub(crate) fn malformed(&self, reason: &'static str) -> Error {
        Error::Malformed { what: self.what, offset: self.at, reason }
    }

    pub(crate) fn remaining(&self) -> usize {
        self.bytes.len() - self.at
    }

    pub(crate) fn take(&mut self, count: usize) -> Result<&'a [u8], Error> {
        let end = self.at.checked_add(count).filter(|end| *end <= self.bytes.len());
        let Some(end) = end else { return Err(self.malformed("ends too early")) };
        let taken = &self.bytes[self.at..end];
        self.at = end;
        Ok(taken)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let mut array = [0; N];
        array.copy_from_slice(self.take(N)?);
        Ok(array)
    }

    pub(crate) fn u64(&mut self) -> Result<u64, Error> {
        self.array().map(u64::from_be_bytes)
    }

    pub(crate) fn store(&mut self) -> Result<StoreId, Error> {
        self.array().map(|bytes| StoreId::new(u128::from_be_bytes(bytes)))
    }

    /// Seven bits a byte, lowest first, in the fewest bytes: every number has one form only.
    pub(crate) fn varint(&mut self) -> Result<u64, Error> {
        let mut value = 0u64;
        for place in 0..10 {
            let [byte] = self.array()?;
            let bits = u64::from(byte & 0x7f);
            if place == 9 && byte > 1 {
                return Err(self.malformed("a number above 64 bits"));
            }
            value |= bits << (7 * place);
            if byte & 0x80 == 0 {
                if byte == 0 && place > 0 {
                    return Err(self.malformed("a number in more bytes than it needs"));
                }
                return Ok(value);
            }
        }
        Err(self.malformed("a number above 64 bits"))
    }

    /// Reads an element count and checks that the input can hold that many elements of `least` bytes.
    pub(crate) fn count(&mut self, least: usize, limit: usize) -> Result<usize, Error> {
        let claimed = self.varint()?;
        match usize::try_from(claimed) {
            Ok(count) if count > limit => Err(self.malformed("a count above the limit")),
            Ok(count) if count.saturating_mul(least) <= self.remaining() => Ok(count),
            _ => Err(self.malformed("a count above what the input can hold")),
        }
    }

    pub(crate) fn finish(self) -> Result<(), Error> {
        if self.remaining() == 0 { Ok(()) } else { Err(self.malformed("trailing bytes")) }
    }
}

pub(crate) fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

pub(crate) fn put_store(out: &mut Vec<u8>, store: StoreId) {
    out.extend_from_slice(&store.get().to_be_bytes());
}
