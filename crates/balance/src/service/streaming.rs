//! HTTP requests that count until their response body ends.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use http::{Response, StatusCode};
use http_body::Body;
use pin_project_lite::pin_project;
use quorate_resilience::http_middleware::{BodyEnd, ByStatus, GuardedBody};
use tower_service::Service;

use super::{Balance, BoxError, ResponseFuture};
use crate::{Balancer, Pick, Policy};

/// A [`Balance`] for HTTP whose requests are in flight until the response body ends; see
/// [`Balance::until_body_ends`].
pub struct StreamingBalance<S: Service<R>, R>(Balance<S, R>);

pin_project! {
    /// The response future of [`StreamingBalance`].
    pub struct StreamingFuture<S, R> where S: Service<R> {
        #[pin]
        head: ResponseFuture<S, R>,
    }
}

impl<T: Send + Sync + 'static> Pick<T> {
    /// Keeps the request in flight until `body` ends or is dropped, and records a body error or a gRPC
    /// server's failure in the trailers.
    ///
    /// It calls [`responded`](Self::responded). If the status is a failure, call [`failure`](Self::failure)
    /// first.
    pub fn until_body_ends<B: Body>(mut self, body: B) -> GuardedBody<B> {
        self.responded();
        GuardedBody::on_end(body, move |end| match end {
            BodyEnd::Failed => self.failure(),
            // With affinity, one session's bad requests would look like a fault of its backend.
            BodyEnd::Trailers(trailers) if trailers.contains_key("grpc-status") && !self.has_affinity() => {
                self.record_verdict(ByStatus::classify(StatusCode::OK, trailers), StatusCode::OK, trailers);
            }
            _ => {}
        })
    }
}

impl<T> Pick<T> {
    fn has_affinity(&self) -> bool {
        self.slot.shared.upgrade().is_some_and(|shared| shared.config.policy == Policy::Affinity)
    }
}

impl<S: Service<R, Response = Response<B>>, R, B> Balance<S, R> {
    /// Counts each request until its response body ends or is dropped, at the cost of one allocation. Call it
    /// last.
    ///
    /// An open stream then counts as load and keeps [`Drain::idle`](crate::Drain::idle) waiting. A body that
    /// breaks off is a failure of its backend. Latency is still the time to the response head.
    pub fn until_body_ends(self) -> StreamingBalance<S, R> {
        StreamingBalance(self)
    }
}

impl<S: Service<R>, R> StreamingBalance<S, R> {
    /// The balancer, for updates and status.
    pub fn balancer(&self) -> &Balancer<S> {
        self.0.balancer()
    }
}

impl<S, R, B: Body> Service<R> for StreamingBalance<S, R>
where
    S: Service<R, Response = Response<B>, Error: Into<BoxError>> + Clone + Send + Sync + 'static,
{
    type Response = Response<GuardedBody<B>>;
    type Error = BoxError;
    type Future = StreamingFuture<S, R>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: R) -> Self::Future {
        StreamingFuture { head: self.0.call(request) }
    }
}

impl<S, R, B: Body> Future for StreamingFuture<S, R>
where
    S: Service<R, Response = Response<B>, Error: Into<BoxError>> + Clone + Send + Sync + 'static,
{
    type Output = Result<Response<GuardedBody<B>>, BoxError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let (result, pick) = ready!(self.project().head.poll_response(context))?;
        Poll::Ready(match result {
            Ok(response) => Ok(response.map(|body| pick.until_body_ends(body))),
            Err(error) => {
                pick.finish_successfully();
                Err(error.into())
            }
        })
    }
}

impl<S: Service<R>, R> Clone for StreamingBalance<S, R> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<S: Service<R>, R> fmt::Debug for StreamingBalance<S, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StreamingBalance").field(self.balancer()).finish()
    }
}

impl<S: Service<R>, R> fmt::Debug for StreamingFuture<S, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamingFuture").finish_non_exhaustive()
    }
}
