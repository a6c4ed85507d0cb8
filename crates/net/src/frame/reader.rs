use bytes::{Buf, Bytes, BytesMut};

use super::{Header, Integrity, Violation};

/// A complete frame with verified checksums.
pub(crate) struct Frame {
    pub(crate) header: Header,
    pub(crate) body: Bytes,
}

/// Copies a chunk of at most `most` bytes, so that it does not pin a whole read buffer.
pub(crate) fn detached(chunk: &Bytes, most: usize) -> Bytes {
    if chunk.len() <= most { Bytes::copy_from_slice(chunk) } else { chunk.clone() }
}

/// Splits the bytes read into frames, without copying bodies.
///
/// A body shares its read buffer, so it pins at most about 128 KiB or twice its own length.
pub(crate) struct FrameReader {
    buffer: BytesMut,
    /// The header of the frame whose body is still arriving.
    header: Option<Header>,
    body_max: usize,
    integrity: Integrity,
}

impl FrameReader {
    pub(crate) fn new(body_max: usize) -> Self {
        Self { buffer: BytesMut::new(), header: None, body_max, integrity: Integrity::Checksum }
    }

    /// Sets the maximum body length, from the next header on.
    pub(crate) fn set_body_max(&mut self, body_max: usize) {
        self.body_max = body_max;
    }

    /// Changes how bodies are checked from the next frame on.
    pub(crate) fn set_integrity(&mut self, integrity: Integrity) {
        self.integrity = integrity;
    }

    /// Returns the read buffer with at least a few kilobytes free. It grows with received data, not declared
    /// lengths.
    pub(crate) fn room(&mut self) -> &mut BytesMut {
        let missing = self.header.map_or(0, |header| header.len as usize).saturating_sub(self.buffer.len());
        let free = self.buffer.capacity() - self.buffer.len();
        // A batch that is split at the buffer's end is answered by two writes. Between frames, making room
        // copies nothing.
        let least = if self.buffer.is_empty() { READ / 2 } else { ROOM_MIN };
        if free < least.max(missing.min(READ)) {
            self.buffer.reserve(missing.clamp(READ, self.buffer.len().max(READ)));
        }
        &mut self.buffer
    }

    /// What has arrived of the next header. Empty while a body is arriving.
    pub(crate) fn next_header(&self) -> &[u8] {
        if self.header.is_some() { &[] } else { &self.buffer }
    }

    /// The next frame; `None` until more has been read.
    #[inline(always)]
    pub(crate) fn next(&mut self) -> Result<Option<Frame>, Violation> {
        let header = match self.header {
            Some(header) => header,
            None => {
                let Some(bytes) = self.buffer.first_chunk::<{ Header::LEN }>() else { return Ok(None) };
                let header = Header::decode(bytes)?;
                if header.len as usize > self.body_max {
                    return Err(Violation::TooLong { len: header.len, max: self.body_max });
                }
                self.buffer.advance(Header::LEN);
                header
            }
        };
        if self.buffer.len() < header.len as usize {
            self.header = Some(header);
            return Ok(None);
        }
        self.header = None;
        let body =
            if header.len == 0 { Bytes::new() } else { self.buffer.split_to(header.len as usize).freeze() };
        if body.len() >= READ {
            // A small body after a large one would pin the large one's memory.
            self.renew();
        }
        if self.integrity.body_crc([&body]) != header.body_crc {
            return Err(Violation::BodyChecksum);
        }
        Ok(Some(Frame { header, body }))
    }

    /// Continues in a new buffer of the usual size.
    fn renew(&mut self) {
        let rest = std::mem::take(&mut self.buffer);
        if !rest.is_empty() {
            self.buffer.reserve(rest.len().max(READ));
            self.buffer.extend_from_slice(&rest);
        }
    }

    /// The buffer's capacity in bytes.
    #[cfg(test)]
    pub(crate) fn capacity(&self) -> usize {
        self.buffer.capacity()
    }
}

/// The size of a read.
const READ: usize = 64 << 10;
/// The minimum free space that is worth a read system call.
const ROOM_MIN: usize = 4 << 10;
