//! The list of transport addresses that a hello carries.

use std::collections::BTreeMap;

use bytes::{BufMut, BytesMut};
use quorate_core::NodeId;
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;

use crate::types::fields::put_list;

/// Each node's address, after a count of how often it was seen to change.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Addresses(pub(crate) BTreeMap<NodeId, (u32, String)>);

impl Addresses {
    #[cfg(feature = "driver")]
    pub(crate) const BYTES_MAX: usize = 255;

    pub(crate) fn encode(&self, out: &mut BytesMut) {
        put_list(out, &self.0, |(node, (version, address)), out| {
            out.put_u64_le(node.get());
            out.put_u32_le(*version);
            out.put_u8(address.len() as u8);
            out.put_slice(address.as_bytes());
        });
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Self, WireError> {
        let entry = |reader: &mut Reader| {
            let node = NodeId::new(reader.u64()?);
            let version = reader.u32()?;
            let length = reader.u8()?;
            let address = String::from_utf8(reader.bytes(length.into())?.into());
            Ok((node, (version, address.map_err(|_| WireError::Field("address"))?)))
        };
        reader.list(entry).map(Self)
    }
}
