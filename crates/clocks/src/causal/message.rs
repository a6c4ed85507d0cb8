//! A broadcast message and its encoding.

use alloc::vec::Vec;
use core::fmt;

use quorate_core::StoreId;

use crate::wire::{Reader, put_store, put_varint};
use crate::{Dot, Error, VersionVector};

/// A broadcast payload with the vector timestamp that lists its causal dependencies.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct CausalMessage<T> {
    pub(super) dot: Dot,
    pub(super) clock: VersionVector,
    /// The application data.
    pub payload: T,
}

impl<T> CausalMessage<T> {
    /// Creates a message, or returns `None` if `clock` has no event from `sender`.
    pub fn new(sender: StoreId, clock: VersionVector, payload: T) -> Option<Self> {
        let dot = Dot::new(sender, clock.get(sender))?;
        Some(Self { dot, clock, payload })
    }

    /// The message ID: the sender and its sequence number.
    pub const fn dot(&self) -> Dot {
        self.dot
    }

    /// The broadcasts that the sender had delivered or sent, including this one.
    pub const fn clock(&self) -> &VersionVector {
        &self.clock
    }

    /// Encodes the sender (16 bytes), the clock (as [`VersionVector::to_bytes`]) and the length-prefixed
    /// payload.
    ///
    /// `encode` writes the payload. For raw bytes, use `|payload, out| out.extend_from_slice(payload)`.
    pub fn to_bytes(&self, encode: impl FnOnce(&T, &mut Vec<u8>)) -> Vec<u8> {
        let mut payload = Vec::new();
        encode(&self.payload, &mut payload);
        let mut out = Vec::new();
        put_store(&mut out, self.dot.actor());
        self.clock.write_to(&mut out);
        put_varint(&mut out, payload.len() as u64);
        out.extend_from_slice(&payload);
        out
    }

    /// Decodes the output of [`to_bytes`](Self::to_bytes). `decode` parses the payload.
    ///
    /// # Errors
    ///
    /// [`Error::Malformed`] if the encoding is invalid or `decode` returns `None`.
    pub fn from_bytes(bytes: &[u8], decode: impl FnOnce(&[u8]) -> Option<T>) -> Result<Self, Error> {
        let mut reader = Reader::new("a causal message", bytes);
        let sender = reader.store()?;
        let clock = VersionVector::read_from(&mut reader)?;
        let len = reader.count(1, usize::MAX)?;
        let payload = decode(reader.take(len)?).ok_or(reader.malformed("the payload decoder failed"))?;
        let message =
            Self::new(sender, clock, payload).ok_or(reader.malformed("the clock lacks its sender"))?;
        reader.finish()?;
        Ok(message)
    }
}

impl<T: fmt::Debug> fmt::Debug for CausalMessage<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CausalMessage")
            .field("dot", &self.dot)
            .field("clock", &self.clock)
            .field("payload", &self.payload)
            .finish()
    }
}
