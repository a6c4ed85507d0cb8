//! Framing: a checksummed 32-byte header and a body. See the [wire format](crate::manual::format).
//!
//! The per-frame path is force-inlined. Moving a header that was just written field by field causes a
//! store-forwarding stall.

mod assembler;
mod class;
mod header;
mod invitation;
mod line;
mod outbox;
mod pace;
mod reader;
mod status;
mod writer;

#[cfg(test)]
mod fragments;
#[cfg(test)]
mod frozen;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use thiserror::Error;

pub(crate) use self::assembler::{Assembler, request_lane};
pub(crate) use self::class::Class;
pub(crate) use self::header::{Header, Kind};
pub(crate) use self::invitation::Invitation;
pub(crate) use self::line::Line;
pub(crate) use self::outbox::{Abandoned, Outbox, Room};
pub(crate) use self::reader::{Frame, FrameReader, detached};
pub(crate) use self::status::{decode_status, encode_status};
pub(crate) use self::writer::FrameWriter;

/// How frame bodies are protected. Headers are always checksummed.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum Integrity {
    /// A CRC-32C in the header.
    #[default]
    Checksum,
    /// The stream authenticates every byte, so the header's checksum field is zero.
    Sealed,
}

impl Integrity {
    /// Negotiates the mode from both sides' offers.
    pub(crate) fn agreed(self, other: Self) -> Self {
        if self == other { self } else { Self::Checksum }
    }

    /// The value of the header's body checksum field.
    fn body_crc<'a>(self, chunks: impl IntoIterator<Item = &'a Bytes>) -> u32 {
        match self {
            Self::Checksum => chunks.into_iter().fold(0, |crc, chunk| crc32c::crc32c_append(crc, chunk)),
            Self::Sealed => 0,
        }
    }
}

/// A protocol violation or corrupted data. It closes the connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub(crate) enum Violation {
    #[error("frame header checksum mismatch")]
    HeaderChecksum,
    #[error("frame body checksum mismatch")]
    BodyChecksum,
    #[error("unknown frame kind {0}")]
    Kind(u8),
    #[error("lane {0} is not allowed on this connection")]
    Lane(u8),
    #[error("body of {len} bytes exceeds the limit of {max}")]
    TooLong { len: u32, max: usize },
    #[error("unexpected frame of kind {0:?}")]
    Unexpected(Kind),
    #[error("malformed handshake message")]
    Hello,
    #[error("request {0:#x} is a duplicate or out of order")]
    Duplicate(u32),
    #[error("invalid fragment sequence on lane {0}")]
    Fragment(u8),
    #[error("stream {0} exceeded its credit or sent a frame out of sequence")]
    Stream(u32),
}
