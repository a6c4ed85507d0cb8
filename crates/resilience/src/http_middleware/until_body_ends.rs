//! Concurrency limits that cover response bodies.

use std::future::Future;
use std::ops::Deref;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use http::Response;
use http_body::Body;
use pin_project_lite::pin_project;
use tower_layer::Layer;
use tower_service::Service;

use super::{GuardedBody, LoadShedLayer};
use crate::clock::TokioClock;
use crate::middleware::{OnceLayer, PipelineLayer, ServiceCall};
use crate::pipeline::kept::KeptPasses;
use crate::pipeline::{Call, Operation, Pipeline};

/// A layer whose requests count until their response body ends, fails or is dropped.
///
/// [`LoadShedLayer::until_body_ends`], [`PipelineLayer::until_body_ends`] and [`OnceLayer::until_body_ends`]
/// create it. The response body becomes a [`GuardedBody`], which axum, hyper and tonic accept.
///
/// Bulkheads, load-shedding queues and adaptive limits hold their permits for the body; see
/// [`Gate::keep`](crate::pipeline::Gate::keep). Timeouts, latency samples and circuit-breaker probes still end at the
/// response head, so a long download neither times out nor lowers an adaptive limit.
///
/// A connection that was upgraded, such as a WebSocket, does not count. A response that is classified as a
/// failure holds only the permits of stages before any retry or hedge stage.
#[doc(alias("streaming"))]
#[derive(Clone, Debug)]
pub struct UntilBodyEndsLayer<L>(L);

impl LoadShedLayer {
    /// Counts each request until its response body ends, instead of until its head is ready.
    pub fn until_body_ends(self) -> UntilBodyEndsLayer<Self> {
        UntilBodyEndsLayer(self)
    }
}

impl<J, X> PipelineLayer<TokioClock, J, X> {
    /// Holds concurrency permits until the HTTP response's body ends (feature `http`).
    pub fn until_body_ends(self) -> UntilBodyEndsLayer<Self> {
        UntilBodyEndsLayer(self)
    }
}

impl<J, X> OnceLayer<TokioClock, J, X> {
    /// Holds concurrency permits until the HTTP response's body ends (feature `http`).
    pub fn until_body_ends(self) -> UntilBodyEndsLayer<Self> {
        UntilBodyEndsLayer(self)
    }
}

impl<S, L: Layer<S>> Layer<S> for UntilBodyEndsLayer<L> {
    type Service = UntilBodyEndsService<L::Service>;

    fn layer(&self, inner: S) -> Self::Service {
        UntilBodyEndsService(self.0.layer(inner))
    }
}

/// The tower service created by [`UntilBodyEndsLayer`].
#[derive(Clone, Debug)]
pub struct UntilBodyEndsService<S>(pub(super) S);

impl<S, Req, B> Service<Req> for UntilBodyEndsService<S>
where
    S: Service<Req, Response = Response<B>, Future: KeepsPasses>,
    B: Body,
{
    type Response = Response<GuardedBody<B>>;
    type Error = S::Error;
    type Future = UntilBodyEndsFuture<S::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: Req) -> Self::Future {
        let mut call = self.0.call(request);
        call.keep_passes();
        UntilBodyEndsFuture { call }
    }
}

pin_project! {
    /// The response future of [`UntilBodyEndsService`].
    pub struct UntilBodyEndsFuture<F> {
        #[pin]
        call: F,
    }
}

impl<F, B: Body, E> Future for UntilBodyEndsFuture<F>
where
    F: Future<Output = Result<Response<B>, E>> + KeepsPasses,
{
    type Output = Result<Response<GuardedBody<B>>, E>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut call = self.project().call;
        let result = ready!(call.as_mut().poll(cx));
        let passes = call.take_passes();
        Poll::Ready(result.map(|response| response.map(|body| GuardedBody::new(body, passes))))
    }
}

/// A pipeline's response future, which can hand over its concurrency permits.
pub trait KeepsPasses {
    /// Asks for the permits, before the first poll.
    fn keep_passes(&mut self);

    /// Takes the permits, after the response.
    fn take_passes(self: Pin<&mut Self>) -> Option<Box<KeptPasses>>;
}

impl<P, Op, J> KeepsPasses for ServiceCall<Call<P, TokioClock, Op, J>>
where
    P: Deref<Target = Pipeline<TokioClock>>,
    Op: Operation,
{
    fn keep_passes(&mut self) {
        self.call.keep_passes();
    }

    fn take_passes(self: Pin<&mut Self>) -> Option<Box<KeptPasses>> {
        self.call().take_passes()
    }
}
