use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A read buffer below rustls, which would otherwise make a system call every few kilobytes.
///
/// It starts small and doubles while reads fill it, so idle connections stay cheap.
#[derive(Debug)]
pub(super) struct ReadAhead<S> {
    inner: S,
    buffer: Vec<u8>,
    /// The unread part of the buffer.
    from: usize,
    to: usize,
}

impl<S> ReadAhead<S> {
    pub(super) const fn new(inner: S) -> Self {
        Self { inner, buffer: Vec::new(), from: 0, to: 0 }
    }

    /// Returns the inner stream and discards the buffered bytes.
    pub(super) fn into_inner(self) -> S {
        self.inner
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadAhead<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.from == this.to {
            if this.to == this.buffer.len() && this.buffer.len() < AHEAD_MAX {
                let len = (2 * this.buffer.len()).max(AHEAD_MIN);
                this.buffer.resize(len, 0);
            }
            let mut ahead = ReadBuf::new(&mut this.buffer);
            this.from = 0;
            this.to = 0;
            ready!(Pin::new(&mut this.inner).poll_read(cx, &mut ahead))?;
            this.to = ahead.filled().len();
        }
        let len = buffer.remaining().min(this.to - this.from);
        buffer.put_slice(&this.buffer[this.from..this.from + len]);
        this.from += len;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ReadAhead<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match slices {
            // rustls uses a vectored write even for a single record, which is slower in the kernel.
            [record] => Pin::new(&mut self.inner).poll_write(cx, record),
            _ => Pin::new(&mut self.inner).poll_write_vectored(cx, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

/// The buffer's initial and maximum lengths.
const AHEAD_MIN: usize = 4 << 10;
const AHEAD_MAX: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn read_ahead_returns_the_written_bytes() {
        let (mut near, far) = duplex(1 << 20);
        let sent: Vec<u8> = (0..300_000u32).map(|number| (number % 251) as u8).collect();
        near.write_all(&sent).await.expect("there is room");
        drop(near);
        let mut ahead = ReadAhead::new(far);
        let mut got = Vec::new();
        let mut piece = [0; 777];
        loop {
            let len = ahead.read(&mut piece).await.expect("nothing fails in memory");
            if len == 0 {
                break;
            }
            got.extend_from_slice(&piece[..len]);
        }
        assert_eq!(got, sent);
        assert_eq!(ahead.buffer.len(), AHEAD_MAX);
    }

    #[tokio::test]
    async fn short_reads_keep_the_buffer_short() {
        let (mut near, far) = duplex(1 << 20);
        let mut ahead = ReadAhead::new(far);
        let mut piece = [0; 100];
        for _ in 0..1000 {
            near.write_all(&piece).await.expect("there is room");
            ahead.read_exact(&mut piece).await.expect("nothing fails in memory");
        }
        assert_eq!(ahead.buffer.len(), AHEAD_MIN);
    }
}
