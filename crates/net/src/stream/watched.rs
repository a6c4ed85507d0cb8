//! Tracks peer activity below a buffering layer. TLS yields only whole records and buffers writes, so a slow
//! link would look dead from above.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

/// The last evidence that the peer is alive.
#[derive(Clone)]
pub(super) struct Activity {
    since: Instant,
    /// The times of the last read and the last resumed write, in nanoseconds since that instant.
    spoke: Arc<AtomicU64>,
    took: Arc<AtomicU64>,
}

impl Activity {
    pub(super) fn new() -> Self {
        Self { since: Instant::now(), spoke: Arc::default(), took: Arc::default() }
    }

    pub(super) fn last(&self) -> Instant {
        self.took().max(self.at(&self.spoke))
    }

    pub(super) fn took(&self) -> Instant {
        self.at(&self.took)
    }

    fn at(&self, sign: &AtomicU64) -> Instant {
        self.since + Duration::from_nanos(sign.load(Ordering::Relaxed))
    }

    fn note(&self, sign: &AtomicU64) {
        let nanos = u64::try_from(self.since.elapsed().as_nanos()).unwrap_or(u64::MAX >> 1);
        sign.fetch_max(nanos, Ordering::Relaxed);
    }
}

/// A stream half that records reads and resumed writes. An unblocked write proves nothing, because the kernel
/// also accepts it for a dead peer.
pub(super) struct Watched<H> {
    half: H,
    signs: Activity,
    is_full: bool,
}

impl<H> Watched<H> {
    pub(super) const fn new(half: H, signs: Activity) -> Self {
        Self { half, signs, is_full: false }
    }

    fn took(&mut self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if self.is_full && matches!(written, Poll::Ready(Ok(1..))) {
            self.signs.note(&self.signs.took);
        }
        self.is_full = written.is_pending();
        written
    }
}

impl<H: AsyncRead + Unpin> AsyncRead for Watched<H> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.half).poll_read(cx, buffer);
        if buffer.filled().len() > before {
            self.signs.note(&self.signs.spoke);
        }
        read
    }
}

impl<H: AsyncWrite + Unpin> AsyncWrite for Watched<H> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.half).poll_write(cx, bytes);
        self.took(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.half).poll_write_vectored(cx, slices);
        self.took(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.half.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.half).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.half).poll_shutdown(cx)
    }
}
