//! Reads the fields that Raft's wire and disk formats share.

use bytes::Bytes;
use quorate_core::{NodeId, StoreId, wire};

use super::WireError;
use crate::types::entry::EntryId;
use crate::types::identity::Instance;
use crate::types::membership::is_valid_address;

pub(crate) type Reader = wire::Reader<Bytes, WireError>;

/// Reads the fields that are specific to Raft's formats.
pub(crate) trait ReaderExt {
    fn id(&mut self) -> Result<EntryId, WireError>;
    fn node(&mut self) -> Result<NodeId, WireError>;
    fn store(&mut self) -> Result<Option<StoreId>, WireError>;
    fn address(&mut self) -> Result<String, WireError>;
    fn instances(&mut self) -> Result<Vec<Instance>, WireError>;
    fn counted_bytes(&mut self) -> Result<Bytes, WireError>;
    /// A flag and a number, which is zero if the flag is.
    fn optional_u64(&mut self, field: &'static str) -> Result<Option<u64>, WireError>;
    /// One byte that indexes `values`.
    fn one_of<T: Copy>(&mut self, values: &[T], field: &'static str) -> Result<T, WireError>;
}

impl ReaderExt for Reader {
    fn id(&mut self) -> Result<EntryId, WireError> {
        Ok(EntryId::new(self.u64()?, self.u64()?))
    }

    fn node(&mut self) -> Result<NodeId, WireError> {
        self.u64().map(NodeId::new)
    }

    fn address(&mut self) -> Result<String, WireError> {
        let text = String::from_utf8(self.counted_bytes()?.into()).ok();
        text.filter(|text| is_valid_address(text)).ok_or(WireError::Field("address"))
    }

    fn store(&mut self) -> Result<Option<StoreId>, WireError> {
        self.flag("store")?.then(|| self.u128().map(StoreId::new)).transpose()
    }

    fn instances(&mut self) -> Result<Vec<Instance>, WireError> {
        self.list(|reader| Instance::decode(reader.u64()?).ok_or(WireError::Field("cluster instance")))
    }

    fn counted_bytes(&mut self) -> Result<Bytes, WireError> {
        let length = self.count(1)?;
        self.bytes(length)
    }

    fn optional_u64(&mut self, field: &'static str) -> Result<Option<u64>, WireError> {
        match (self.flag(field)?, self.u64()?) {
            (true, number) => Ok(Some(number)),
            (false, 0) => Ok(None),
            (false, _) => Err(WireError::Field(field)),
        }
    }

    fn one_of<T: Copy>(&mut self, values: &[T], field: &'static str) -> Result<T, WireError> {
        values.get(usize::from(self.u8()?)).copied().ok_or(WireError::Field(field))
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
