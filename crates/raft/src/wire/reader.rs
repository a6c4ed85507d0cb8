use bytes::{Buf, Bytes};
use quorate_core::NodeId;

use super::WireError;
use crate::entry::EntryId;

/// Reads fields off the front of a buffer, and slices without copying.
pub(crate) struct Reader(Bytes);

impl Reader {
    pub(crate) fn new(bytes: Bytes) -> Self {
        Self(bytes)
    }

    pub(crate) fn u8(&mut self) -> Result<u8, WireError> {
        self.0.try_get_u8().map_err(|_| WireError::Short)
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

    pub(crate) fn id(&mut self) -> Result<EntryId, WireError> {
        Ok(EntryId::new(self.u64()?, self.u64()?))
    }

    pub(crate) fn flag(&mut self, field: &'static str) -> Result<bool, WireError> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(WireError::Field(field)),
        }
    }

    /// A flag and a number, which is zero if the flag is.
    pub(crate) fn optional_u64(&mut self, field: &'static str) -> Result<Option<u64>, WireError> {
        match (self.flag(field)?, self.u64()?) {
            (true, number) => Ok(Some(number)),
            (false, 0) => Ok(None),
            (false, _) => Err(WireError::Field(field)),
        }
    }

    /// A count of things that take at least `bytes_each`: checked against what is left, so that a claim
    /// allocates nothing.
    pub(crate) fn count(&mut self, bytes_each: usize) -> Result<usize, WireError> {
        let count = self.u32()? as usize;
        if count.checked_mul(bytes_each).is_none_or(|bytes| bytes > self.0.len()) {
            return Err(WireError::Short);
        }
        Ok(count)
    }

    /// A count and that many items. Memory grows only with the items actually read.
    pub(crate) fn list<T, C: FromIterator<T>>(
        &mut self,
        item: impl Fn(&mut Self) -> Result<T, WireError>,
    ) -> Result<C, WireError> {
        (0..self.count(1)?).map(|_| item(self)).collect()
    }

    /// One byte that indexes `values`.
    pub(crate) fn one_of<T, const N: usize>(
        &mut self,
        values: [T; N],
        field: &'static str,
    ) -> Result<T, WireError> {
        values.into_iter().nth(self.u8()?.into()).ok_or(WireError::Field(field))
    }

    pub(crate) fn node(&mut self) -> Result<NodeId, WireError> {
        self.u64().map(NodeId::new)
    }

    pub(crate) fn counted_bytes(&mut self) -> Result<Bytes, WireError> {
        let length = self.u32()? as usize;
        self.bytes(length)
    }

    pub(crate) fn rest(self) -> Bytes {
        self.0
    }

    pub(crate) fn bytes(&mut self, length: usize) -> Result<Bytes, WireError> {
        if length > self.0.len() {
            return Err(WireError::Short);
        }
        Ok(self.0.split_to(length))
    }

    pub(crate) fn finish(self) -> Result<(), WireError> {
        if self.0.is_empty() { Ok(()) } else { Err(WireError::Trailing) }
    }
}
