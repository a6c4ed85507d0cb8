//! Reads and writes length-prefixed byte strings.

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::wire;

use crate::error::WireError;

pub type Reader = wire::Reader<Bytes, WireError>;

/// Reads the fields that are specific to the replication formats.
pub trait ReaderExt {
    /// The length of a byte string that follows the fields.
    fn length(&mut self) -> Result<usize, WireError>;
    /// The length of a byte string that may be absent.
    fn optional_length(&mut self) -> Result<Option<usize>, WireError>;
    fn optional_bytes(&mut self, length: Option<usize>) -> Result<Option<Bytes>, WireError>;
}

impl ReaderExt for Reader {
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

/// Collects the fields in a head, and the byte strings that follow it without copying them.
pub struct Writer<'a> {
    pub head: BytesMut,
    pub payloads: Vec<&'a Bytes>,
}

impl<'a> Writer<'a> {
    /// Writes the length to the head, and the bytes to the payloads.
    pub fn bytes(&mut self, bytes: &'a Bytes) {
        self.head.put_u32_le(bytes.len() as u32);
        if !bytes.is_empty() {
            self.payloads.push(bytes);
        }
    }

    /// As [`bytes`](Self::bytes), with the length [`NONE`] for `None`.
    pub fn optional(&mut self, bytes: Option<&'a Bytes>) {
        match bytes {
            Some(bytes) => self.bytes(bytes),
            None => self.head.put_u32_le(NONE),
        }
    }
}

/// The length of a byte string that is absent.
pub const NONE: u32 = u32::MAX;
