//! The mark that a node announces after each durable write, with which its peers detect a rollback of its
//! storage.

use bytes::{BufMut, BytesMut};
use quorate_core::{BootId, StoreId};
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;

/// A durable point in the history of a store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Mark {
    pub(crate) store: StoreId,
    pub(crate) generation: u32,
    /// Tells histories apart that reached the same count.
    pub(crate) boot: BootId,
    pub(crate) counter: u64,
}

impl Mark {
    pub(crate) fn encode(self, out: &mut BytesMut) {
        out.put_u128_le(self.store.get());
        out.put_u32_le(self.generation);
        out.put_u64_le(self.boot.get());
        out.put_u64_le(self.counter);
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Self, WireError> {
        let store = StoreId::new(reader.u128()?);
        let generation = reader.u32()?;
        Ok(Self { store, generation, boot: BootId::new(reader.u64()?), counter: reader.u64()? })
    }
}

#[cfg(test)]
impl Mark {
    pub(crate) fn new(store: StoreId, generation: u32, boot: BootId, counter: u64) -> Self {
        Self { store, generation, boot, counter }
    }
}
