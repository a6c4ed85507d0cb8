//! A body that holds a guard until it ends.

use std::fmt;
use std::pin::Pin;
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll, ready};

use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use pin_project_lite::pin_project;

pin_project! {
    /// A body that holds a guard, such as a permit, until it ends, fails or is dropped.
    ///
    /// Frames and size hints pass through unchanged. The guard is released as the last frame is returned, or
    /// at once if the body is empty. Holding a guard costs one allocation.
    ///
    /// ```
    /// use std::sync::Arc;
    /// use quorate_resilience::http_middleware::GuardedBody;
    ///
    /// let guard = Arc::new(());
    /// let response = http::Response::new(String::from("hello"))
    ///     .map(|body| GuardedBody::new(body, guard.clone()));
    /// assert_eq!(Arc::strong_count(&guard), 2);
    /// drop(response);
    /// assert_eq!(Arc::strong_count(&guard), 1);
    /// ```
    #[derive(Default)]
    pub struct GuardedBody<B> {
        // Field order is drop order: the body stops before its guard is released.
        #[pin]
        body: B,
        on_end: OnEnd,
    }
}

/// How a [`GuardedBody`] ended.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum BodyEnd<'a> {
    /// All data was read, and there were no trailers.
    Complete,
    /// All data was read, followed by these trailers. A gRPC status is among them.
    Trailers(&'a HeaderMap),
    /// The body returned an error, for example because the connection closed early.
    Failed,
    /// The reader dropped the body before its end. This says nothing about the sender.
    Dropped,
}

impl<B: Body> GuardedBody<B> {
    /// Drops `guard` when `body` ends.
    pub fn new(body: B, guard: impl Send + 'static) -> Self {
        Self::on_end(body, move |_| drop(guard))
    }

    /// Calls `on_end` exactly once, when `body` ends.
    pub fn on_end(body: B, on_end: impl FnOnce(BodyEnd<'_>) + Send + 'static) -> Self {
        if body.is_end_stream() {
            on_end(BodyEnd::Complete);
            return Self::from(body);
        }
        Self { body, on_end: OnEnd(Some(Mutex::new(Box::new(on_end)))) }
    }
}

/// Wraps a body without a guard.
impl<B> From<B> for GuardedBody<B> {
    fn from(body: B) -> Self {
        Self { body, on_end: OnEnd(None) }
    }
}

impl<B: Body> Body for GuardedBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        let mut this = self.project();
        let frame = ready!(this.body.as_mut().poll_frame(cx));
        match &frame {
            None => this.on_end.call(BodyEnd::Complete),
            Some(Err(_)) => this.on_end.call(BodyEnd::Failed),
            Some(Ok(frame)) => match frame.trailers_ref() {
                Some(trailers) => this.on_end.call(BodyEnd::Trailers(trailers)),
                // hyper does not poll again after a last frame.
                None if this.body.is_end_stream() => this.on_end.call(BodyEnd::Complete),
                None => {}
            },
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

impl<B: fmt::Debug> fmt::Debug for GuardedBody<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("GuardedBody").field(&self.body).finish()
    }
}

/// The mutex is never locked. It keeps the body `Sync` when the callback is not.
#[derive(Default)]
struct OnEnd(Option<Mutex<Callback>>);

type Callback = Box<dyn FnOnce(BodyEnd<'_>) + Send>;

impl OnEnd {
    fn call(&mut self, end: BodyEnd<'_>) {
        if let Some(callback) = self.0.take() {
            callback.into_inner().unwrap_or_else(PoisonError::into_inner)(end);
        }
    }
}

impl Drop for OnEnd {
    fn drop(&mut self) {
        self.call(BodyEnd::Dropped);
    }
}
