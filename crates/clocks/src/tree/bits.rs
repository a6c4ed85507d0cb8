//! Bit streams, most significant bit first, for encoding interval tree clocks.

use alloc::vec::Vec;

use crate::Error;

pub(super) struct BitWriter {
    bytes: Vec<u8>,
    // Unused bits in the last byte.
    free: u32,
}

impl BitWriter {
    pub(super) fn new() -> Self {
        Self { bytes: Vec::new(), free: 0 }
    }

    /// Writes the lowest `count` bits.
    pub(super) fn put(&mut self, bits: u64, count: u32) {
        for shift in (0..count).rev() {
            if self.free == 0 {
                self.bytes.push(0);
                self.free = 8;
            }
            self.free -= 1;
            if let Some(last) = self.bytes.last_mut() {
                *last |= ((bits >> shift & 1) as u8) << self.free;
            }
        }
    }

    /// Writes zero as one bit, and any other number as a one followed by its Elias gamma code: 2⌊log₂ n⌋ + 2
    /// bits.
    pub(super) fn put_number(&mut self, number: u64) {
        let Some(log) = number.checked_ilog2() else { return self.put(0, 1) };
        self.put(1, 1);
        self.put(0, log);
        self.put(number, log + 1);
    }

    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }
}

pub(super) struct BitReader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> BitReader<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, at: 0 }
    }

    pub(super) fn malformed(&self, reason: &'static str) -> Error {
        Error::Malformed { what: "an interval tree clock", offset: self.at / 8, reason }
    }

    pub(super) fn bit(&mut self) -> Result<bool, Error> {
        let byte = self.bytes.get(self.at / 8).ok_or(self.malformed("ends too early"))?;
        let bit = byte >> (7 - self.at % 8) & 1 == 1;
        self.at += 1;
        Ok(bit)
    }

    pub(super) fn number(&mut self) -> Result<u64, Error> {
        if !self.bit()? {
            return Ok(0);
        }
        let mut log = 0;
        while !self.bit()? {
            log += 1;
            if log == u64::BITS {
                return Err(self.malformed("a number above 64 bits"));
            }
        }
        let mut number = 1;
        for _ in 0..log {
            number = number << 1 | u64::from(self.bit()?);
        }
        Ok(number)
    }

    /// Checks that the remainder is zero padding of less than a byte.
    pub(super) fn finish(mut self) -> Result<(), Error> {
        let left = self.bytes.len() * 8 - self.at;
        if left >= 8 {
            return Err(self.malformed("trailing bytes"));
        }
        for _ in 0..left {
            if self.bit()? {
                return Err(self.malformed("trailing bits"));
            }
        }
        Ok(())
    }
}
