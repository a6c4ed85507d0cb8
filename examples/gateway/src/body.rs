//! Message bodies.

use std::error::Error;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response, StatusCode};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::{Body as _, Frame, Incoming, SizeHint};
use tokio::time::{Sleep, sleep};

/// Any error.
pub type BoxError = Box<dyn Error + Send + Sync>;

/// The body of a request or response, in memory or streamed.
pub type Body = BoxBody<Bytes, io::Error>;

/// Returns a body that is in memory.
pub fn full(bytes: impl Into<Bytes>) -> Body {
    let bytes = bytes.into();
    if bytes.is_empty() { Body::default() } else { Full::new(bytes).map_err(|never| match never {}).boxed() }
}

pub(crate) fn text(status: StatusCode, line: impl std::fmt::Display) -> Response<Body> {
    let mut response = typed("text/plain; charset=utf-8", format!("{line}\n"));
    *response.status_mut() = status;
    response
}

pub(crate) fn typed(content_type: &'static str, body: impl Into<Bytes>) -> Response<Body> {
    let mut response = Response::new(full(body));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Whether a body is short enough to keep in memory, so that its request can be retried.
pub(crate) fn is_short(body: &Incoming) -> bool {
    body.size_hint().exact().is_some_and(|length| length <= BUFFER_MAX)
}

/// Passes a body on frame by frame, and fails if its sender stalls.
pub(crate) struct Relay<F> {
    body: Incoming,
    idle_timeout: Duration,
    stalled: Option<Pin<Box<Sleep>>>,
    on_end: Option<F>,
}

impl<F: FnOnce() + Unpin> Relay<F> {
    /// Calls `on_end` once the body is complete. It is dropped without a call if either side goes away first.
    pub(crate) fn new(body: Incoming, idle_timeout: Duration, on_end: F) -> Self {
        Self { body, idle_timeout, stalled: None, on_end: Some(on_end) }
    }
}

impl<F: FnOnce() + Unpin> hyper::body::Body for Relay<F> {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        let frame = match Pin::new(&mut this.body).poll_frame(cx) {
            Poll::Ready(frame) => frame.map(|frame| frame.map_err(io::Error::other)),
            Poll::Pending => {
                ready!(
                    this.stalled.get_or_insert_with(|| Box::pin(sleep(this.idle_timeout))).as_mut().poll(cx)
                );
                Some(Err(io::Error::new(io::ErrorKind::TimedOut, "the body stalled")))
            }
        };
        this.stalled = None;
        let is_complete = match &frame {
            // hyper does not poll again after the last byte or the trailers.
            Some(Ok(frame)) => frame.is_trailers() || this.body.is_end_stream(),
            Some(Err(_)) => false,
            None => true,
        };
        if let Some(on_end) = this.on_end.take_if(|_| is_complete) {
            on_end();
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

const BUFFER_MAX: u64 = 64 * 1024;
