//! What a process with empty storage tells the others while they wait to form a cluster.
//!
//! The question is one byte, which a running store rejects. The answer repeats it as its version, followed by
//! little-endian fields and the address. Later versions may append fields.

#[cfg(test)]
mod frozen;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;

use crate::types::fields::{put_bytes, read_bytes};
use crate::types::message::addresses::Addresses;
use crate::types::view::Zone;

pub(super) const QUESTION: &[u8] = &[VERSION];

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Introduction {
    pub(super) size: u8,
    pub(super) has_seen_cluster: bool,
    /// A hash of the view with which it would form a cluster, or zero.
    pub(super) view: u64,
    pub(super) host: u64,
    pub(super) zone: Zone,
    /// Empty until the node knows it.
    pub(super) address: String,
}

impl Introduction {
    pub(super) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_slice(&[VERSION, self.size, self.has_seen_cluster.into()]);
        out.put_u64_le(self.view);
        out.put_u64_le(self.host);
        out.put_u32_le(self.zone.get());
        put_bytes(&Bytes::copy_from_slice(self.address.as_bytes()), &mut out);
        out.freeze()
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes);
        let size = match (reader.u8()?, reader.u8()?) {
            (VERSION, size) => size,
            (version, _) => return Err(WireError::Version(version)),
        };
        let has_seen_cluster = reader.flag("cluster")?;
        let view = reader.u64()?;
        let host = reader.u64()?;
        let zone = Zone::new(reader.u32()?);
        let address = String::from_utf8(read_bytes(&mut reader)?.into()).ok();
        let address =
            address.filter(|it| it.len() <= Addresses::BYTES_MAX).ok_or(WireError::Field("address"))?;
        Ok(Self { size, has_seen_cluster, view, host, zone, address })
    }
}

impl quorate_driver::seed::Introduction for Introduction {
    fn size(&self) -> usize {
        self.size.into()
    }

    fn address(&self) -> &str {
        &self.address
    }

    fn has_seen_cluster(&self) -> bool {
        self.has_seen_cluster
    }
}

/// Version 1, with the top bit set to tell it from a stop check.
const VERSION: u8 = 0x81;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sample(view: u64, address: String) -> Introduction {
        Introduction { size: 3, has_seen_cluster: true, view, host: 6, zone: Zone::new(7), address }
    }

    #[test]
    fn version_1_is_frozen() {
        let bytes = b"\x81\x03\x01\x05\0\0\0\0\0\0\0\x06\0\0\0\0\0\0\0\x07\0\0\0\x01\0\0\0a";
        assert_eq!(sample(5, "a".to_owned()).encode(), &bytes[..]);
    }

    proptest! {
        #[test]
        fn it_round_trips_and_damage_causes_no_panic(view: u64, address in "\\PC{0,40}", at: prop::sample::Index, byte: u8) {
            let introduction = sample(view, address);
            let mut bytes = introduction.encode().to_vec();
            prop_assert_eq!(Introduction::decode(bytes.clone().into()), Ok(introduction));
            prop_assert!(Introduction::decode(bytes[..at.index(bytes.len())].to_vec().into()).is_err());
            *at.get_mut(&mut bytes) = byte;
            let _ = Introduction::decode(bytes.into());
        }
    }
}
