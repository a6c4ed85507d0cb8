//! A layer for requests that cannot be cloned, and so are sent at most once.

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};

use quorate_core::Outcome;
use tower_layer::Layer;
use tower_service::Service;

use super::operation::{OnceOperation, ServiceCall};
use super::{PipelineLayer, PipelineService, RequestContext};
use crate::clock::Timer;
use crate::pipeline::{Call, CallError, Judge, Pipeline, StageError};

/// A tower layer for non-repeatable requests, created by [`PipelineLayer::once`].
pub struct OnceLayer<C, J, X>(PipelineLayer<C, J, X>);

impl<C, J, X> OnceLayer<C, J, X> {
    pub(super) fn new(layer: PipelineLayer<C, J, X>) -> Result<Self, StageError> {
        match layer.pipeline.repeats() {
            Some(stage) => Err(StageError::MadeOnce(stage)),
            None => Ok(Self(layer)),
        }
    }
}

impl<S, C, J: Clone, X: Clone> Layer<S> for OnceLayer<C, J, X> {
    type Service = OnceService<S, C, J, X>;

    fn layer(&self, inner: S) -> Self::Service {
        OnceService(self.0.layer(inner))
    }
}

impl<C, J: Clone, X: Clone> Clone for OnceLayer<C, J, X> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<C, J, X> fmt::Debug for OnceLayer<C, J, X> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OnceLayer({:?})", self.0.pipeline)
    }
}

/// The tower service created by [`OnceLayer`].
pub struct OnceService<S, C, J, X>(PipelineService<S, C, J, X>);

impl<S, C, J, X, Req> Service<Req> for OnceService<S, C, J, X>
where
    S: Service<Req> + Clone,
    C: Timer,
    J: Judge<S::Response, S::Error> + Clone,
    X: RequestContext<Req> + Clone,
{
    type Response = S::Response;
    type Error = CallError<S::Error>;
    type Future = ServiceCall<Call<Arc<Pipeline<C>>, C, OnceOperation<S, Req, X>, J>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.inner.poll_ready(cx).map_err(|error| CallError::failed(error, Outcome::NotDone))
    }

    fn call(&mut self, request: Req) -> Self::Future {
        let service = &mut self.0;
        let operation = OnceOperation(service.operation(request));
        let mut call = Call::new(service.pipeline.clone(), operation, service.judge.clone());
        call.begin(|operation, now| operation.0.terms(now));
        ServiceCall { call }
    }
}

impl<S: Clone, C, J: Clone, X: Clone> Clone for OnceService<S, C, J, X> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<S, C, J, X> fmt::Debug for OnceService<S, C, J, X> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OnceService({:?})", self.0.pipeline)
    }
}
