//! The envelope of a channel that routes by address. The [design page](crate::manual::design) gives the
//! layout.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_core::{ClusterId, NodeId};

use super::frame::{FrameError, VERSION_ENVELOPE, take_bytes};

pub(super) struct Envelope {
    /// The sender's address.
    pub(super) reply_to: Arc<str>,
    pub(super) content: Content,
}

pub(super) enum Content {
    Frame(Bytes),
    /// Asks which node is at the address to which it is sent.
    Inquiry {
        nonce: u64,
    },
    Identity(Identity),
}

/// The answer to an inquiry.
#[derive(Clone)]
pub(super) struct Identity {
    /// That of the inquiry.
    pub(super) nonce: u64,
    pub(super) cluster: ClusterId,
    pub(super) node: NodeId,
}

impl Envelope {
    /// The bytes that an envelope from this address adds to a frame.
    pub(super) fn overhead(reply_to: &str) -> usize {
        3 + reply_to.len()
    }

    pub(super) fn encode(&self) -> Bytes {
        let kind = match self.content {
            Content::Frame(_) => 0,
            Content::Inquiry { .. } => 1,
            Content::Identity(_) => 2,
        };
        let mut out = BytesMut::new();
        out.put_slice(&[VERSION_ENVELOPE, kind]);
        put_address(&self.reply_to, &mut out);
        match &self.content {
            Content::Frame(frame) => out.put_slice(frame),
            Content::Inquiry { nonce } => out.put_u64_le(*nonce),
            Content::Identity(identity) => {
                out.put_u64_le(identity.nonce);
                out.put_u64_le(identity.cluster.get());
                out.put_u64_le(identity.node.get());
            }
        }
        out.freeze()
    }

    pub(super) fn decode(mut bytes: Bytes) -> Result<Self, FrameError> {
        let version = bytes.try_get_u8()?;
        if version != VERSION_ENVELOPE {
            return Err(FrameError::NoEnvelope(version));
        }
        let kind = bytes.try_get_u8()?;
        let reply_to = take_address(&mut bytes)?;
        let content = match kind {
            0 => Content::Frame(std::mem::take(&mut bytes)),
            1 => Content::Inquiry { nonce: bytes.try_get_u64_le()? },
            2 => Content::Identity(Identity {
                nonce: bytes.try_get_u64_le()?,
                cluster: bytes.try_get_u64_le()?.into(),
                node: bytes.try_get_u64_le()?.into(),
            }),
            _ => return Err(FrameError::Invalid("envelope kind")),
        };
        if !bytes.is_empty() {
            return Err(FrameError::Invalid("length"));
        }
        Ok(Self { reply_to, content })
    }
}

pub(super) fn is_address(text: &str) -> bool {
    (1..=255).contains(&text.len()) && !text.contains(char::is_control)
}

fn put_address(address: &str, out: &mut BytesMut) {
    out.put_u8(address.len().try_into().expect("an address is checked before it is stored"));
    out.put_slice(address.as_bytes());
}

fn take_address(bytes: &mut Bytes) -> Result<Arc<str>, FrameError> {
    let len = bytes.try_get_u8()?;
    match std::str::from_utf8(&take_bytes(bytes, len.into())?) {
        Ok(address) if is_address(address) => Ok(address.into()),
        _ => Err(FrameError::Invalid("address")),
    }
}

/// What [`is_address`] accepts.
pub(super) const ADDRESS_RULE: &str = "1 to 255 bytes without control characters";
/// The lowest frame limit. It leaves room for a frame beside the longest address.
pub(super) const FRAME_BYTES_LEAST: usize = 1024;
