use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use quinn::{Connection, SendStream};
use tokio::io::AsyncWrite;

/// A QUIC send stream whose buffer follows the congestion window, like `TCP_NOTSENT_LOWAT`.
///
/// By default the stream buffers a whole flow-control window, and heartbeats would wait behind it.
pub(super) struct Writer {
    stream: SendStream,
    connection: Connection,
    window_max: u64,
}

impl Writer {
    pub(super) const fn new(stream: SendStream, connection: Connection, window_max: u64) -> Self {
        Self { stream, connection, window_max }
    }
}

impl AsyncWrite for Writer {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let under_way = self.connection.stats().path.cwnd;
        self.connection.set_send_window(under_way.saturating_add(UNSENT_MAX).min(self.window_max));
        AsyncWrite::poll_write(Pin::new(&mut self.stream), cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        AsyncWrite::poll_flush(Pin::new(&mut self.stream), cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        AsyncWrite::poll_shutdown(Pin::new(&mut self.stream), cx)
    }
}

/// The bytes to buffer beyond the congestion window. It matches the limit for TCP.
const UNSENT_MAX: u64 = 64 << 10;
