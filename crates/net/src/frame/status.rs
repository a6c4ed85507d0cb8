//! The body of a failure or reset frame.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_transport::{Body, Status, StatusCode};

/// Encodes a status: its code, then its text.
pub(crate) fn encode_status(status: &Status) -> Body {
    let mut body = BytesMut::with_capacity(1 + status.text().len());
    body.put_u8(status.code() as u8);
    body.put_slice(status.text().as_bytes());
    body.into()
}

/// Decodes a status. Any body is accepted, and a long text is cut.
pub(crate) fn decode_status(mut body: Bytes) -> Status {
    let code = if body.is_empty() { StatusCode::Failed } else { StatusCode::from_wire(body.get_u8()) };
    body.truncate(Status::TEXT_MAX);
    Status::new(code, String::from_utf8_lossy(&body))
}
