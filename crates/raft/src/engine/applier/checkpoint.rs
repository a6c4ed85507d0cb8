//! A [`Checkpoint`] in bytes: the applied entry, the origin, the ledger and a checksum.

use std::io;

use bytes::{BufMut, Bytes, BytesMut};

use crate::engine::compat::{format_1, format_2_0};
use crate::types::state_machine::Checkpoint;
use crate::types::state_machine::ledger::Ledger;
use crate::types::wire::WireError;
use crate::types::wire::reader::{Reader, ReaderExt};

impl Checkpoint {
    /// The bytes to store.
    pub fn to_bytes(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(128);
        for number in [self.applied.term, self.applied.index, format_1::encode_origin(self)] {
            out.put_u64_le(number);
        }
        format_2_0::encode_ledger(&self.ledger, &mut out, Ledger::encode_changes);
        out.put_u32_le(crc32c::crc32c(&out));
        out.freeze()
    }

    /// Decodes stored bytes.
    ///
    /// # Errors
    ///
    /// [`io::ErrorKind::InvalidData`] if they are damaged or from a newer release.
    pub fn from_bytes(bytes: &[u8]) -> io::Result<Self> {
        decode(bytes).map_err(|error| {
            io::Error::new(io::ErrorKind::InvalidData, format!("invalid checkpoint: {error}"))
        })
    }
}

fn decode(bytes: &[u8]) -> Result<Checkpoint, WireError> {
    let (body, checksum) = bytes.split_last_chunk().ok_or(WireError::Short)?;
    if crc32c::crc32c(body) != u32::from_le_bytes(*checksum) {
        return Err(WireError::Field("checksum"));
    }
    let mut reader = Reader::new(Bytes::copy_from_slice(body));
    let applied = reader.id()?;
    let (instance, log) = format_1::decode_origin(reader.u64()?);
    let ledger = format_2_0::decode_ledger(reader.rest())?;
    Ok(Checkpoint { applied, instance, log, ledger })
}
