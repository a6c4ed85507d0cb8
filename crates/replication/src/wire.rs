//! Wire format of the leaderless protocol. Version 1 is stable.
//!
//! Integers are little-endian. The header holds the version (1 byte), message kind (1), sender's store ID (16), view
//! epoch (8) and roster hash (8). The kind's fields follow, including the payload lengths. Payloads come last, so they
//! need no copying.
//!
//! The handshake and key listings travel as requests that 0.1.0 rejects, so a driver treats them like any message.
//!
//! Decoding rejects truncated input, trailing bytes and invalid fields. Lengths are checked against the input before
//! allocating.

mod reader;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::Outcome;

pub(crate) use self::reader::{Reader, ReaderExt};
pub use crate::leaderless::wire::{decode, encode, encode_whole, record_version};

/// Why bytes could not be decoded. Drivers treat such a message as lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WireError {
    /// The input is truncated.
    #[error("cannot decode: the input is truncated")]
    Short,
    /// The input has trailing bytes.
    #[error("cannot decode: the input has trailing bytes")]
    Trailing,
    /// The format version is not supported.
    #[error("cannot decode: unsupported format version {0}")]
    Version(u8),
    /// The named field has an invalid value.
    #[error("cannot decode: invalid value in field `{0}`")]
    Field(&'static str),
}

impl WireError {
    /// Always [`Outcome::NotDone`].
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

/// Gathers the fields in the head, and byte strings behind it.
pub(crate) struct Writer<'a> {
    pub(crate) head: BytesMut,
    pub(crate) payloads: Vec<&'a Bytes>,
}

impl<'a> Writer<'a> {
    /// The length here, the bytes behind.
    pub(crate) fn bytes(&mut self, bytes: &'a Bytes) {
        self.head.put_u32_le(bytes.len() as u32);
        if !bytes.is_empty() {
            self.payloads.push(bytes);
        }
    }

    /// As [`bytes`](Self::bytes), with the greatest length for none.
    pub(crate) fn optional(&mut self, bytes: Option<&'a Bytes>) {
        match bytes {
            Some(bytes) => self.bytes(bytes),
            None => self.head.put_u32_le(NONE),
        }
    }
}

/// The length of a byte string that isn't there.
pub(crate) const NONE: u32 = u32::MAX;
