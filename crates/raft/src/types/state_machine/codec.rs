//! The encoding of the responses that sessions keep.

use std::fmt;

use bytes::Bytes;

use super::CommandError;

/// The encoding in which a session keeps its last response, for retries.
pub struct ResponseCodec<R> {
    pub(crate) encode: fn(&R) -> Result<Bytes, CommandError>,
    /// Whether a response from before format 2.1 is in bincode, and needs a conversion.
    pub(crate) reads_bincode: bool,
    pub(crate) decode: fn(Bytes) -> Result<R, CommandError>,
}

impl<R> ResponseCodec<R> {
    /// Creates a codec from two functions. For a serde response, use `ResponseCodec::serde` or `typed`.
    ///
    /// If either fails, a retry gets [`ProposeError::ResponseLost`](crate::ProposeError::ResponseLost).
    pub fn new(
        encode: fn(&R) -> Result<Bytes, CommandError>,
        decode: fn(Bytes) -> Result<R, CommandError>,
    ) -> Self {
        Self { encode, reads_bincode: false, decode }
    }
}

impl<R> fmt::Debug for ResponseCodec<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ResponseCodec")
    }
}
