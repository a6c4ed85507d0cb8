//! Message bodies.

use std::error::Error;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderName, HeaderValue, Response, StatusCode};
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

/// Passes a body on frame by frame, and fails if its sender stalls.
pub(crate) struct Relay {
    body: Incoming,
    /// The fields that `Connection` named. They are removed from the trailers too.
    hop_by_hop: Vec<HeaderName>,
    pub(crate) idle_timeout: Duration,
    stalled: Option<Pin<Box<Sleep>>>,
}

impl Relay {
    pub(crate) fn new(body: Incoming, hop_by_hop: Vec<HeaderName>, idle_timeout: Duration) -> Self {
        Self { body, hop_by_hop, idle_timeout, stalled: None }
    }

    /// Whether it is short enough to keep in memory, so that its request can be retried.
    pub(crate) fn is_short(&self) -> bool {
        self.body.size_hint().exact().is_some_and(|length| length <= BUFFER_MAX)
    }
}

impl hyper::body::Body for Relay {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        let mut frame = match Pin::new(&mut this.body).poll_frame(cx) {
            Poll::Ready(frame) => frame.map(|frame| frame.map_err(io::Error::other)),
            Poll::Pending => {
                ready!(
                    this.stalled.get_or_insert_with(|| Box::pin(sleep(this.idle_timeout))).as_mut().poll(cx)
                );
                Some(Err(io::Error::new(io::ErrorKind::TimedOut, "the body stalled")))
            }
        };
        this.stalled = None;
        if let Some(trailers) = frame.as_mut().and_then(|frame| frame.as_mut().ok()?.trailers_mut()) {
            this.hop_by_hop.iter().for_each(|name| drop(trailers.remove(name)));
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
