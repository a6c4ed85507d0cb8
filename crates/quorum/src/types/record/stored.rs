//! A record in storage format 2.
//!
//! The encoded record is followed by the time at which this node stored it (4 bytes, seconds since the Unix
//! epoch) and by the storage trailer. The trailer covers the key, the time and the record's own checksum.
//! Format 1 stored the bare record, which stays readable.

use bytes::{BufMut, Bytes, BytesMut};
use quorate_storage::internal::checksum::{Location, TRAILER_BYTES};

/// A record and its local write time, which is zero if unknown.
#[derive(Clone, Debug)]
pub(crate) struct Stored {
    pub(crate) record: Bytes,
    pub(crate) written: u32,
}

impl Stored {
    pub(crate) fn encode(record: &[u8], written: u32, location: Location) -> Bytes {
        let mut out = BytesMut::with_capacity(record.len() + SUFFIX_BYTES);
        out.put_slice(record);
        out.put_u32_le(written);
        let trailer = location.trailer(&out[out.len().saturating_sub(COVERED_BYTES)..]);
        out.put_slice(&trailer);
        out.freeze()
    }

    /// A corrupt or misplaced record keeps its suffix, and so fails its own checksum.
    pub(crate) fn decode(location: Location, mut bytes: Bytes) -> Self {
        let written = bytes.split_last_chunk().and_then(|(rest, trailer)| {
            let covered = rest.last_chunk::<COVERED_BYTES>()?;
            (location.trailer(covered) == *trailer).then_some(u32::from_le_bytes(*covered.last_chunk()?))
        });
        if written.is_some() {
            bytes.truncate(bytes.len() - SUFFIX_BYTES);
        }
        Self { record: bytes, written: written.unwrap_or(0) }
    }
}

pub(crate) const SUFFIX_BYTES: usize = 4 + TRAILER_BYTES;
const COVERED_BYTES: usize = 8;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::types::record::{Record, Tagged};
    use crate::types::version::Ordinal;
    use quorate_storage::KeyspaceId;

    proptest! {
        #[test]
        fn both_formats_read_back_unless_a_bit_of_the_key_or_record_is_flipped(
            value: Vec<u8>,
            written: u32,
            at: prop::sample::Index,
        ) {
            let [here, elsewhere] = [b"a", b"c"].map(|key| Location::record(KeyspaceId::new(1), key));
            let record = Record::Register(Tagged { tag: Ordinal::ZERO, value: Some(value.into()), deleted: 0 }).encode();
            let stored = Stored::encode(&record, written, here);
            prop_assert!(Record::check(&Stored::decode(elsewhere, stored.clone()).record).is_err());
            for (bytes, written) in [(stored, written), (record.clone(), 0)] {
                let read = Stored::decode(here, bytes.clone());
                prop_assert_eq!((read.record, read.written), (record.clone(), written));
                let mut flipped = bytes.to_vec();
                let bit = at.index(bytes.len() * 8);
                flipped[bit / 8] ^= 1 << (bit % 8);
                prop_assert!(Record::check(&Stored::decode(here, flipped.into()).record).is_err());
            }
        }
    }
}
