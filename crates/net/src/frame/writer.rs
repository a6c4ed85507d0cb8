use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use quorate_transport::Body;
use tokio::io::AsyncWrite;

use super::{Header, Integrity};

/// Gathers frames and writes them with as few system calls as possible.
///
/// Headers and short chunks are copied together, which is cheaper than an entry in a vectored write. Longer
/// chunks are not copied.
#[derive(Default)]
pub(crate) struct FrameWriter {
    pub(super) integrity: Integrity,
    ready: VecDeque<Bytes>,
    /// The copied bytes that follow those in `ready`.
    tail: BytesMut,
    pending: usize,
    /// The bytes that the stream has accepted but may still buffer, as TLS does.
    unflushed: usize,
    /// Whether the last write blocked, and whether writing has resumed after blocking.
    stuck: bool,
    unstuck: bool,
}

impl FrameWriter {
    /// How many bytes wait to be written, or flushed.
    #[inline]
    pub(crate) fn pending(&self) -> usize {
        self.pending + self.unflushed
    }

    /// Whether everything has been written and flushed.
    pub(crate) fn is_done(&self) -> bool {
        self.pending() == 0
    }

    /// Adds a frame. The header's length and checksum are filled in. The body's length must be below 2³².
    #[inline(always)]
    pub(crate) fn push(&mut self, mut header: Header, body: &Body) {
        debug_assert!(body.len() <= u32::MAX as usize, "bodies are checked against body_max before");
        header.len = body.len() as u32;
        header.body_crc = self.integrity.body_crc(body.chunks());
        self.copy(&header.encode());
        for chunk in body.chunks() {
            if chunk.len() <= SHORT {
                self.copy(chunk);
            } else {
                self.seal();
                self.ready.push_back(chunk.clone());
            }
        }
        self.pending += Header::LEN + body.len();
    }

    #[inline]
    fn copy(&mut self, bytes: &[u8]) {
        if self.tail.capacity() - self.tail.len() < bytes.len() {
            // Start a new buffer, or reuse a fully written one, because growing would copy it.
            self.seal();
            self.tail.reserve(TAIL);
        }
        self.tail.extend_from_slice(bytes);
    }

    fn seal(&mut self) {
        if !self.tail.is_empty() {
            self.ready.push_back(self.tail.split().freeze());
        }
    }

    /// Writes as much as the stream accepts. Ready once everything is written and flushed.
    pub(crate) fn poll_write<W>(&mut self, cx: &mut Context<'_>, writer: &mut W) -> Poll<io::Result<()>>
    where
        W: AsyncWrite + Unpin + ?Sized,
    {
        let before = self.pending();
        let polled = self.poll_all(cx, writer);
        self.unstuck |= self.stuck && self.pending() < before;
        self.stuck = polled.is_pending();
        polled
    }

    /// Whether a blocked write has progressed since the last check, which shows that the peer is reading.
    /// Unblocked writes prove nothing: the kernel also accepts them for a dead peer.
    pub(crate) fn take_unstuck(&mut self) -> bool {
        std::mem::take(&mut self.unstuck)
    }

    fn poll_all<W>(&mut self, cx: &mut Context<'_>, writer: &mut W) -> Poll<io::Result<()>>
    where
        W: AsyncWrite + Unpin + ?Sized,
    {
        loop {
            // Flush before writing more, so that control messages do not wait behind the stream's own buffer.
            if self.unflushed > 0 {
                ready!(Pin::new(&mut *writer).poll_flush(cx))?;
                self.unflushed = 0;
            }
            if self.pending == 0 {
                return Poll::Ready(Ok(()));
            }
            self.seal();
            let written = if self.ready.len() == 1 {
                ready!(Pin::new(&mut *writer).poll_write(cx, &self.ready[0]))?
            } else {
                let mut slices = [IoSlice::new(&[]); SLICES];
                for (slice, chunk) in slices.iter_mut().zip(&self.ready) {
                    *slice = IoSlice::new(chunk);
                }
                let count = self.ready.len().min(SLICES);
                ready!(Pin::new(&mut *writer).poll_write_vectored(cx, &slices[..count]))?
            };
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.unflushed += written;
            self.advance(written);
        }
    }

    fn advance(&mut self, mut written: usize) {
        self.pending = self.pending.saturating_sub(written);
        while let Some(first) = self.ready.front_mut() {
            if first.len() > written {
                first.advance(written);
                return;
            }
            written -= first.len();
            self.ready.pop_front();
        }
    }
}

/// Chunks up to this length are copied beside their header.
pub(super) const SHORT: usize = 4 << 10;
/// The allocation size of the copy buffer.
const TAIL: usize = 64 << 10;
/// The most chunks in one vectored write.
const SLICES: usize = 32;
