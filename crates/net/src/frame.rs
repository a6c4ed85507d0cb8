//! Frames: a header of 32 bytes with a checksum of its own, and a body.
//!
//! What each frame passes through is inlined by force: a header that is written field by field and then moved as a whole
//! stalls the processor at each move.

mod assembler;
mod header;
mod line;
mod outbox;
mod pace;
mod reader;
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
pub(crate) use self::header::{Header, Kind};
pub(crate) use self::line::Line;
pub(crate) use self::outbox::{Abandoned, Outbox, Room};
pub(crate) use self::reader::{Frame, FrameReader, detached};
pub(crate) use self::writer::FrameWriter;

/// What finds damage to the bodies of frames. Headers always have their checksum.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum Integrity {
    /// A crc32c in the header.
    #[default]
    Checksum,
    /// The stream, which authenticates every byte. The header has zero in that place.
    Sealed,
}

impl Integrity {
    /// What two ends go by that have said these.
    pub(crate) fn agreed(self, other: Self) -> Self {
        if self == other { self } else { Self::Checksum }
    }

    /// What the header of a body of these chunks holds.
    fn body_crc<'a>(self, chunks: impl IntoIterator<Item = &'a Bytes>) -> u32 {
        match self {
            Self::Checksum => chunks.into_iter().fold(0, |crc, chunk| crc32c::crc32c_append(crc, chunk)),
            Self::Sealed => 0,
        }
    }
}

/// What a peer sent that no honest peer sends over an honest wire. The connection ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub(crate) enum Violation {
    #[error("the header's checksum doesn't match")]
    HeaderChecksum,
    #[error("the body's checksum doesn't match")]
    BodyChecksum,
    #[error("unknown frame kind {0}")]
    Kind(u8),
    #[error("lane {0} doesn't belong on this connection")]
    Lane(u8),
    #[error("a body of {len} bytes is over the limit of {max}")]
    TooLong { len: u32, max: usize },
    #[error("an unexpected frame of kind {0:?}")]
    Unexpected(Kind),
    #[error("the hello can't be read")]
    Hello,
    #[error("request {0:#x} came a second time, or out of order")]
    Duplicate(u32),
    #[error("a fragment on lane {0} belongs to no message, or a message begins within another")]
    Fragment(u8),
    #[error("stream {0} went beyond what it was granted, or left a gap")]
    Stream(u32),
}
