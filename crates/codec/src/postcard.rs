//! The compact codec, and its check for overlong varints.

use ::postcard::de_flavors::Flavor;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec::{Codec, CodecError};
use crate::guard::{DecodeState, Guard, Mode};

/// A compact [`Codec`]: postcard 1 with variable-length integers.
///
/// Unlike postcard's own decoder, this one accepts only the shortest encoding of each integer.
///
/// ```
/// use quorate_codec::{Codec, Postcard};
/// let bytes = Postcard::default().encode(&(7u32, "seven"))?;
/// assert_eq!(bytes, &b"\x07\x05seven"[..]);
/// assert_eq!(Postcard::default().decode::<(u32, String)>(&bytes)?, (7, "seven".to_owned()));
/// assert!(Postcard::default().decode::<u32>(b"\x87\x00").is_err());
/// # Ok::<(), quorate_codec::CodecError>(())
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Postcard {
    /// Maximum encoded size in bytes, for encoding and decoding. Default: 16 MiB.
    pub limit: usize,
}

impl Postcard {
    fn check(self, len: usize) -> Result<(), CodecError> {
        if len > self.limit { Err(CodecError::TooLarge { len, max: self.limit }) } else { Ok(()) }
    }
}

impl Default for Postcard {
    fn default() -> Self {
        Self { limit: 16 << 20 }
    }
}

impl Codec for Postcard {
    fn encode<T: Serialize + ?Sized>(&self, value: &T) -> Result<Bytes, CodecError> {
        let bytes = ::postcard::to_allocvec(value).map_err(|error| CodecError::Encode(error.to_string()))?;
        self.check(bytes.len())?;
        Ok(Bytes::from(bytes))
    }

    fn decode<T: DeserializeOwned>(&self, bytes: &[u8]) -> Result<T, CodecError> {
        self.check(bytes.len())?;
        let state = DecodeState::new(bytes.len());
        let mut input = ::postcard::Deserializer::from_flavor(Input { rest: bytes, state: &state });
        let value = T::deserialize(Guard::new(&mut input, &state))
            .map_err(|error| CodecError::Decode(error.to_string()))?;
        match input.finalize().map_err(|error| CodecError::Decode(error.to_string()))?.len() {
            0 => Ok(value),
            count => Err(CodecError::Trailing { count }),
        }
    }
}

/// An input source that rejects overlong varints.
struct Input<'de, 'w> {
    rest: &'de [u8],
    state: &'w DecodeState,
}

impl<'de, 'w: 'de> Flavor<'de> for Input<'de, 'w> {
    type Remainder = &'de [u8];
    type Source = &'de [u8];

    fn pop(&mut self) -> ::postcard::Result<u8> {
        let (first, rest) = self.rest.split_first().ok_or(::postcard::Error::DeserializeUnexpectedEnd)?;
        self.rest = rest;
        let mode = &self.state.mode;
        match mode.get() {
            Mode::Byte => {}
            // A final zero byte means that a shorter encoding exists.
            Mode::VarintContinuation if *first == 0 => return Err(::postcard::Error::DeserializeBadVarint),
            Mode::Varint | Mode::VarintContinuation => {
                mode.set(if *first & 0x80 == 0 { Mode::Varint } else { Mode::VarintContinuation });
            }
        }
        Ok(*first)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.rest.len())
    }

    fn try_take_n(&mut self, count: usize) -> ::postcard::Result<&'de [u8]> {
        let (taken, rest) =
            self.rest.split_at_checked(count).ok_or(::postcard::Error::DeserializeUnexpectedEnd)?;
        self.rest = rest;
        Ok(taken)
    }

    fn finalize(self) -> ::postcard::Result<&'de [u8]> {
        Ok(self.rest)
    }
}
