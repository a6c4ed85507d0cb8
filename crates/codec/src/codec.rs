//! The trait that all codecs implement, and their error.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

/// Serializes serde values to and from bytes.
///
/// A codec is canonical (one encoding per value), limits the encoded size and rejects trailing bytes. Declare
/// byte strings as [`Bytes`] or with `serde_bytes`: a plain `Vec<u8>` is decoded byte by byte, which is much
/// slower.
///
/// # Untrusted input
///
/// The built-in codecs, `Bincode` and `Postcard`, apply these limits:
///
/// - Non-empty collections of zero-sized values, such as `Vec<()>`, are rejected. Their declared length would
///   cost CPU time without consuming input.
/// - A declared length reserves at most as many elements as the input has bytes.
/// - Nesting is limited to 128 levels.
///
/// Maps are an exception to canonical encoding: unordered and duplicate keys are accepted. A type that
/// forbids them must check for them.
#[doc(alias = "serialization", alias = "serde")]
pub trait Codec: Send + Sync + 'static {
    /// Encodes a value.
    ///
    /// # Errors
    ///
    /// [`CodecError::TooLarge`] if the result exceeds the limit, or [`CodecError::Encode`] if the format
    /// cannot represent the value.
    fn encode<T: Serialize + ?Sized>(&self, value: &T) -> Result<Bytes, CodecError>;

    /// Decodes exactly one value. Implementations must not panic on malformed input, and must keep allocation
    /// proportional to the input length.
    ///
    /// # Errors
    ///
    /// [`CodecError::TooLarge`] if the input exceeds the limit, [`CodecError::Decode`] if it is not an
    /// encoded `T`, or [`CodecError::Trailing`] if bytes remain.
    fn decode<T: DeserializeOwned>(&self, bytes: &[u8]) -> Result<T, CodecError>;
}

/// An error from encoding or decoding a value.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[non_exhaustive]
pub enum CodecError {
    /// The encoded value exceeds the codec's limit.
    #[error("encoded value of {len} bytes exceeds the codec limit of {max}; split it or raise `limit`")]
    TooLarge {
        /// The length in bytes.
        len: usize,
        /// The limit in bytes.
        max: usize,
    },
    /// The format cannot represent the value.
    #[error("cannot encode value: {0}")]
    Encode(String),
    /// The input is not a valid encoding of the requested type.
    #[error("cannot decode value: {0}; check that both sides use the same type and codec")]
    Decode(String),
    /// The input continues after the value.
    #[error("cannot decode value: {count} trailing bytes; check that both sides use the same type and codec")]
    Trailing {
        /// The number of trailing bytes.
        count: usize,
    },
    /// The value is nested too deeply.
    #[error("value is nested more than {max} levels deep; store it with less nesting")]
    TooDeep {
        /// The limit in levels.
        max: usize,
    },
}

impl CodecError {
    /// Always [`Outcome::NotDone`](quorate_core::Outcome::NotDone).
    pub const fn outcome(&self) -> quorate_core::Outcome {
        quorate_core::Outcome::NotDone
    }
}

quorate_core::impl_has_outcome!(CodecError);
