//! The default codec. No other file uses the bincode crate.

use std::marker::PhantomData;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec::{Codec, CodecError};
use crate::guard::{DEPTH_MAX, DecodeState, Guard};
use crate::skipped::skipped_field;

/// The default [`Codec`]: bincode 2 with fixed-width little-endian integers.
///
/// The encoding is byte-compatible with bincode 1 and wincode.
///
/// For a value that is stored, use [`encode_complete`](Self::encode_complete), which refuses one with a
/// skipped field.
///
/// ```
/// use quorate_codec::{Bincode, Codec};
/// let bytes = Bincode::default().encode(&(7u32, "seven"))?;
/// assert_eq!(Bincode::default().decode::<(u32, String)>(&bytes)?, (7, "seven".to_owned()));
/// # Ok::<(), quorate_codec::CodecError>(())
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Bincode {
    /// Maximum encoded size in bytes, for encoding and decoding. Capped at [`LIMIT_MAX`](Self::LIMIT_MAX).
    /// Default: 16 MiB.
    pub limit: usize,
}

impl Bincode {
    /// The upper bound on [`limit`](Self::limit): 256 MiB.
    pub const LIMIT_MAX: usize = 256 << 20;

    /// Encodes a value that is to be stored. It is traversed twice, to make sure that no field is left out.
    ///
    /// # Errors
    ///
    /// As for [`encode`](Codec::encode), and if `skip_serializing_if` omits a named field. The remaining
    /// bytes could decode as a different value.
    pub fn encode_complete<T: Serialize>(&self, value: &T) -> Result<Bytes, CodecError> {
        let bytes = self.encode(value)?;
        match skipped_field(value) {
            Some(field) => Err(CodecError::Encode(format!(
                "field `{field}` is skipped, which bincode cannot represent; remove its skip_serializing_if"
            ))),
            None => Ok(bytes),
        }
    }

    /// Decodes with a nesting limit that may be above the usual one.
    pub(super) fn decode_nested<T: DeserializeOwned>(
        self,
        bytes: &[u8],
        depth_max: usize,
    ) -> Result<T, CodecError> {
        self.check(bytes.len())?;
        let mut state = DecodeState::new(bytes.len());
        state.depth_max = depth_max.max(DEPTH_MAX);
        let seed = Guard::new(PhantomData::<T>, &state);
        let (value, used) = ::bincode::serde::seed_decode_from_slice(seed, bytes, Self::config())
            .map_err(|error| match error {
                ::bincode::error::DecodeError::UnexpectedEnd { .. } => {
                    "the bytes end before the value does".to_owned()
                }
                error => error.to_string(),
            })
            .map_err(CodecError::Decode)?;
        match bytes.len() - used {
            0 => Ok(value),
            count => Err(CodecError::Trailing { count }),
        }
    }

    fn check(self, len: usize) -> Result<(), CodecError> {
        let max = self.limit.min(Self::LIMIT_MAX);
        if len > max { Err(CodecError::TooLarge { len, max }) } else { Ok(()) }
    }

    fn config() -> impl ::bincode::config::Config {
        ::bincode::config::standard().with_fixed_int_encoding().with_limit::<{ Self::LIMIT_MAX }>()
    }
}

impl Default for Bincode {
    fn default() -> Self {
        Self { limit: 16 << 20 }
    }
}

impl Codec for Bincode {
    fn encode<T: Serialize + ?Sized>(&self, value: &T) -> Result<Bytes, CodecError> {
        let bytes = ::bincode::serde::encode_to_vec(value, Self::config())
            .map_err(|error| CodecError::Encode(error.to_string()))?;
        self.check(bytes.len())?;
        Ok(Bytes::from(bytes))
    }

    fn decode<T: DeserializeOwned>(&self, bytes: &[u8]) -> Result<T, CodecError> {
        self.decode_nested(bytes, DEPTH_MAX)
    }
}
