//! A layer that substitutes a response when a pipeline's call fails.

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::task::{Context, Poll};

use tower_layer::Layer;
use tower_service::Service;

use super::operation::{ServiceCall, ServiceOperation};
use super::{PipelineService, RequestContext};
use crate::clock::Timer;
use crate::fallback::FallbackCall;
use crate::pipeline::{CallError, Judge, Pipeline};

/// A tower layer with a fallback, created by
/// [`PipelineLayer::with_fallback`](crate::middleware::PipelineLayer::with_fallback).
#[derive(Clone)]
pub struct FallbackLayer<L, F> {
    inner: L,
    fallback: F,
}

impl<L, F> FallbackLayer<L, F> {
    pub(super) fn new(inner: L, fallback: F) -> Self {
        Self { inner, fallback }
    }
}

impl<S, L: Layer<S>, F: Clone> Layer<S> for FallbackLayer<L, F> {
    type Service = FallbackService<L::Service, F>;

    fn layer(&self, inner: S) -> Self::Service {
        FallbackService { inner: self.inner.layer(inner), fallback: self.fallback.clone() }
    }
}

impl<L: fmt::Debug, F> fmt::Debug for FallbackLayer<L, F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "FallbackLayer({:?})", self.inner)
    }
}

/// The tower service created by [`FallbackLayer`].
#[derive(Clone)]
pub struct FallbackService<S, F> {
    inner: S,
    fallback: F,
}

impl<S, C, J, X, F, Fut, Req> Service<Req> for FallbackService<PipelineService<S, C, J, X>, F>
where
    S: Service<Req> + Clone,
    Req: Clone,
    C: Timer,
    J: Judge<S::Response, S::Error> + Clone,
    X: RequestContext<Req> + Clone,
    F: Fn(CallError<S::Error>) -> Fut + Clone,
    Fut: Future<Output = Result<S::Response, CallError<S::Error>>>,
{
    type Response = S::Response;
    type Error = CallError<S::Error>;
    type Future = ServiceCall<FallbackCall<Arc<Pipeline<C>>, C, ServiceOperation<S, Req, X>, J, F, Fut>>;

    /// Forwards to the inner service. Readiness errors do not trigger the fallback.
    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Req) -> Self::Future {
        ServiceCall { call: FallbackCall::new(self.inner.call(request).call, self.fallback.clone()) }
    }
}

impl<S: fmt::Debug, F> fmt::Debug for FallbackService<S, F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "FallbackService({:?})", self.inner)
    }
}
