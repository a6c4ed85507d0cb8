//! The socket under a hyper connection. It writes what hyper cannot: 1xx responses and undeclared trailers.

use std::future::poll_fn;
use std::io;
use std::mem::take;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use http::{HeaderMap, StatusCode};
use hyper::body::{Frame, SizeHint};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Interval, interval};
use tokio_io_timeout::TimeoutWriter;

use crate::body::Body;
use crate::headers::{remove_forbidden_trailers, remove_hop_by_hop};

/// A client's or a backend's socket. One task must poll it throughout, and hyper must have `writev(false)`.
///
/// With that setting, hyper passes its whole buffer to each write, and flushes only when the buffer is empty.
pub(crate) struct Wire {
    stream: Pin<Box<TimeoutWriter<TcpStream>>>,
    pub(crate) outbox: Arc<Outbox>,
    /// Bytes that precede hyper's next write.
    unsent: BytesMut,
    /// Whether the `H` of the next status line has been sent.
    is_ahead: bool,
    /// Present once the client has stopped sending.
    reset_checks: Option<Interval>,
}

/// What a [`Wire`] must add to hyper's output.
#[derive(Default)]
pub(crate) struct Outbox {
    queued: Mutex<Queued>,
    /// Saves an ordinary message from taking the lock. It changes only under the lock.
    has_queued: AtomicBool,
    /// Counts requests and final responses, so it is odd while a response is awaited.
    turn: AtomicU64,
    task: OnceLock<Waker>,
    /// Whether the next response must close the connection.
    pub(crate) is_closing: AtomicBool,
}

#[derive(Default)]
struct Queued {
    interim: Vec<u8>,
    trailers: Vec<u8>,
}

/// Sends 1xx responses to one request.
#[derive(Clone)]
pub(crate) struct Interim {
    outbox: Arc<Outbox>,
    turn: u64,
}

/// A body that hyper sends. Its trailers go to the outbox, if it has one.
pub(crate) struct Outgoing {
    pub(crate) body: Body,
    outbox: Option<Arc<Outbox>>,
}

impl Wire {
    /// A write fails if it is blocked for `idle_timeout`.
    pub(crate) fn new(stream: TcpStream, idle_timeout: Duration) -> Self {
        // It fails only on a broken connection, which the first read reports.
        let _ = stream.set_nodelay(true);
        let mut stream = TimeoutWriter::new(stream);
        stream.set_timeout(Some(idle_timeout));
        let (outbox, unsent) = Default::default();
        Self { stream: Box::pin(stream), outbox, unsent, is_ahead: false, reset_checks: None }
    }

    /// Closes the connection with a reset.
    pub(crate) fn reset(self) {
        let _ = self.stream.get_ref().set_zero_linger();
    }

    fn poll_send(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if take(&mut self.is_ahead) { Poll::Ready(Ok(1)) } else { self.stream.as_mut().poll_write(cx, bytes) }
    }

    fn poll_unsent(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            let mut unsent = take(&mut self.unsent);
            let sent = self.poll_send(cx, &unsent).map_ok(|count| unsent.advance(count));
            self.unsent = unsent;
            ready!(sent)?;
        }
        Poll::Ready(Ok(()))
    }

    /// Fails if the client that awaits a response has gone, which cancels its request.
    ///
    /// A closed and a half-closed socket (RFC 9112, section 9.6) look alike until the closed one answers data
    /// with a reset. Every response starts with `H`, so that byte can be sent early.
    fn check_client(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if self.stream.get_ref().poll_peek(cx, &mut ReadBuf::new(&mut [0]))? != Poll::Ready(0) {
            return Ok(());
        }
        if !self.is_ahead {
            self.is_ahead = self.stream.as_mut().poll_write(cx, b"H")?.is_ready();
        }
        let checks = self.reset_checks.get_or_insert_with(|| interval(RESET_CHECK));
        while checks.poll_tick(cx).is_ready() {}
        self.stream.get_ref().take_error()?.map_or(Ok(()), Err)
    }
}

impl AsyncRead for Wire {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.get_mut().stream.as_mut().poll_read(cx, buf)
    }
}

impl AsyncWrite for Wire {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        // The first write after a body has queued its trailers ends with that body's last chunk.
        let trailers = this.outbox.take(|queued| &mut queued.trailers);
        if !trailers.is_empty() && bytes.ends_with(b"0\r\n\r\n") {
            this.unsent.extend_from_slice(&bytes[..bytes.len() - 2]);
            this.unsent.extend_from_slice(&trailers);
            return Poll::Ready(Ok(bytes.len()));
        }
        ready!(this.poll_unsent(cx))?;
        this.poll_send(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.outbox.task.get_or_init(|| cx.waker().clone());
        ready!(this.poll_unsent(cx))?;
        let interim = this.outbox.take(|queued| &mut queued.interim);
        if !interim.is_empty() {
            this.unsent.extend_from_slice(&interim);
            // `Outbox::end_request` may be waiting.
            cx.waker().wake_by_ref();
            ready!(this.poll_unsent(cx))?;
        }
        Poll::Ready(if this.outbox.turn.load(Relaxed) % 2 == 1 { this.check_client(cx) } else { Ok(()) })
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_unsent(cx))?;
        this.stream.as_mut().poll_shutdown(cx)
    }
}

impl Outbox {
    pub(crate) fn begin_request(self: &Arc<Self>) -> Interim {
        Interim { outbox: self.clone(), turn: self.turn.fetch_add(1, Relaxed) + 1 }
    }

    /// Refuses further 1xx responses, and waits until the final response cannot overtake the earlier ones.
    pub(crate) async fn end_request(&self) {
        self.turn.fetch_add(1, Relaxed);
        poll_fn(|_| if self.lock().interim.is_empty() { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    fn take(&self, field: fn(&mut Queued) -> &mut Vec<u8>) -> Vec<u8> {
        if !self.has_queued.load(Relaxed) {
            return Vec::new();
        }
        let mut queued = self.lock();
        let bytes = take(field(&mut queued));
        self.has_queued.store(!queued.interim.is_empty() || !queued.trailers.is_empty(), Relaxed);
        bytes
    }

    fn lock(&self) -> MutexGuard<'_, Queued> {
        self.queued.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Interim {
    /// Drops the response if the request has had its final one, or if the client is far behind.
    pub(crate) fn send(&self, status: StatusCode, mut headers: HeaderMap) {
        remove_hop_by_hop(&mut headers);
        headers.remove(http::header::CONTENT_LENGTH);
        let mut queued = self.outbox.lock();
        if self.outbox.turn.load(Relaxed) == self.turn && queued.interim.len() < INTERIM_MAX {
            let reason = status.canonical_reason().unwrap_or_default();
            queued.interim.extend(format!("HTTP/1.1 {} {reason}\r\n", status.as_str()).bytes());
            write_fields(&headers, &mut queued.interim);
            self.outbox.has_queued.store(true, Relaxed);
            self.outbox.task.get().inspect(|task| task.wake_by_ref());
        }
    }
}

impl Outgoing {
    /// Pass the connection's outbox unless the peer speaks HTTP/1.0, which has no trailers.
    pub(crate) fn new(body: Body, outbox: Option<&Arc<Outbox>>) -> Self {
        let is_chunked = hyper::body::Body::size_hint(&body).exact().is_none();
        Self { body, outbox: outbox.filter(|_| is_chunked).cloned() }
    }
}

impl hyper::body::Body for Outgoing {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        let mut trailers = match ready!(Pin::new(&mut this.body).poll_frame(cx)?).map(Frame::into_trailers) {
            Some(Ok(trailers)) => trailers,
            Some(Err(data)) => return Poll::Ready(Some(Ok(data))),
            None => return Poll::Ready(None),
        };
        if let Some(outbox) = &this.outbox {
            remove_forbidden_trailers(&mut trailers);
            let mut queued = outbox.lock();
            write_fields(&trailers, &mut queued.trailers);
            outbox.has_queued.store(true, Relaxed);
        }
        Poll::Ready(None)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Appends a header or trailer section, with the empty line that ends it.
fn write_fields(fields: &HeaderMap, output: &mut Vec<u8>) {
    for (name, value) in fields {
        output.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].into_iter().flatten());
    }
    output.extend(b"\r\n");
}

const INTERIM_MAX: usize = 64 * 1024;
const RESET_CHECK: Duration = Duration::from_millis(100);
