//! The encoding of stored values and of messages.

use bytes::Bytes;
use quorate_transport::codec::{Codec, CodecError, SelfDescribing};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Bytes, String> {
    SelfDescribing::new().encode(value).map_err(cause)
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    SelfDescribing::new().decode(bytes).map_err(cause)
}

/// An error without the codec's advice.
pub(crate) fn cause(error: CodecError) -> String {
    match error {
        CodecError::Decode(cause) => cause,
        error => error.to_string(),
    }
}
