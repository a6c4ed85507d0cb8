use bytes::{Buf, Bytes};
use quorate_core::StoreId;

use super::{NONE, WireError};
use crate::leaderless::version::Ordinal;

/// Reads fields off the front of a buffer, and slices without copying.
pub(crate) struct Reader(Bytes);

impl Reader {
    pub(crate) fn new(bytes: Bytes) -> Self {
        Self(bytes)
    }

    pub(crate) fn u8(&mut self) -> Result<u8, WireError> {
        self.0.try_get_u8().map_err(|_| WireError::Short)
    }

    pub(crate) fn u16(&mut self) -> Result<u16, WireError> {
        self.0.try_get_u16_le().map_err(|_| WireError::Short)
    }

    pub(crate) fn u32(&mut self) -> Result<u32, WireError> {
        self.0.try_get_u32_le().map_err(|_| WireError::Short)
    }

    pub(crate) fn u64(&mut self) -> Result<u64, WireError> {
        self.0.try_get_u64_le().map_err(|_| WireError::Short)
    }

    pub(crate) fn u128(&mut self) -> Result<u128, WireError> {
        self.0.try_get_u128_le().map_err(|_| WireError::Short)
    }

    pub(crate) fn ordinal(&mut self) -> Result<Ordinal, WireError> {
        Ok(Ordinal { counter: self.u64()?, store: StoreId::new(self.u128()?) })
    }

    pub(crate) fn flag(&mut self, field: &'static str) -> Result<bool, WireError> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(WireError::Field(field)),
        }
    }

    /// The length of a byte string that follows the fields.
    pub(crate) fn length(&mut self) -> Result<usize, WireError> {
        match self.u32()? {
            NONE => Err(WireError::Field("length")),
            length => Ok(length as usize),
        }
    }

    /// The length of a byte string that may not be there.
    pub(crate) fn optional_length(&mut self) -> Result<Option<usize>, WireError> {
        let length = self.u32()?;
        Ok((length != NONE).then_some(length as usize))
    }

    /// A count of things that take at least `bytes_each`: checked against what is left, so that a claim
    /// allocates nothing.
    pub(crate) fn count(&mut self, bytes_each: usize) -> Result<usize, WireError> {
        let count = self.u32()? as usize;
        self.room_for(count, bytes_each)
    }

    /// The count, if so many things can be there.
    pub(crate) fn room_for(&self, count: usize, bytes_each: usize) -> Result<usize, WireError> {
        match count.checked_mul(bytes_each) {
            Some(bytes) if bytes <= self.0.len() => Ok(count),
            _ => Err(WireError::Short),
        }
    }

    pub(crate) fn bytes(&mut self, length: usize) -> Result<Bytes, WireError> {
        if length > self.0.len() {
            return Err(WireError::Short);
        }
        Ok(self.0.split_to(length))
    }

    pub(crate) fn optional_bytes(&mut self, length: Option<usize>) -> Result<Option<Bytes>, WireError> {
        length.map(|length| self.bytes(length)).transpose()
    }

    /// A flag, then the value if it is set.
    pub(crate) fn optional<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, WireError>,
    ) -> Result<Option<T>, WireError> {
        self.flag("option")?.then(|| read(self)).transpose()
    }

    /// A count, then the items.
    pub(crate) fn list<T>(
        &mut self,
        read: impl Fn(&mut Self) -> Result<T, WireError>,
    ) -> Result<Vec<T>, WireError> {
        (0..self.count(1)?).map(|_| read(self)).collect()
    }

    /// All that is left.
    pub(crate) fn rest(&mut self) -> Bytes {
        std::mem::take(&mut self.0)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn finish(self) -> Result<(), WireError> {
        if self.0.is_empty() { Ok(()) } else { Err(WireError::Trailing) }
    }
}
