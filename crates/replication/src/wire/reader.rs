use bytes::Bytes;
use quorate_core::{StoreId, wire};

use super::{NONE, WireError};
use crate::leaderless::version::Ordinal;

pub(crate) type Reader = wire::Reader<Bytes, WireError>;

/// Reads the fields that are specific to this crate's formats.
pub(crate) trait ReaderExt {
    fn ordinal(&mut self) -> Result<Ordinal, WireError>;
    /// The length of a byte string that follows the fields.
    fn length(&mut self) -> Result<usize, WireError>;
    /// The length of a byte string that may be absent.
    fn optional_length(&mut self) -> Result<Option<usize>, WireError>;
    fn optional_bytes(&mut self, length: Option<usize>) -> Result<Option<Bytes>, WireError>;
}

impl ReaderExt for Reader {
    fn ordinal(&mut self) -> Result<Ordinal, WireError> {
        Ok(Ordinal { counter: self.u64()?, store: StoreId::new(self.u128()?) })
    }

    fn length(&mut self) -> Result<usize, WireError> {
        self.optional_length()?.ok_or(WireError::Field("length"))
    }

    fn optional_length(&mut self) -> Result<Option<usize>, WireError> {
        let length = self.u32()?;
        Ok((length != NONE).then_some(length as usize))
    }

    fn optional_bytes(&mut self, length: Option<usize>) -> Result<Option<Bytes>, WireError> {
        length.map(|length| self.bytes(length)).transpose()
    }
}

impl From<wire::Error> for WireError {
    fn from(error: wire::Error) -> Self {
        match error {
            wire::Error::Short => Self::Short,
            wire::Error::Trailing => Self::Trailing,
            wire::Error::Field(field) => Self::Field(field),
            _ => Self::Field("integer"),
        }
    }
}
