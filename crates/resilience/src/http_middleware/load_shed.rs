//! Load shedding for servers.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use http::{Request, Response};
use pin_project_lite::pin_project;
use tower_layer::Layer;
use tower_service::Service;

use super::ByServerStatus;
use super::refusal::{Protocol, Refusal};
use super::until_body_ends::KeepsPasses;
use crate::bulkhead::{Bulkhead, BulkheadConfig};
use crate::clock::TokioClock;
use crate::error::InvalidConfig;
use crate::middleware::{OnceLayer, OnceService, PipelineLayer};
use crate::pipeline::kept::KeptPasses;
use crate::pipeline::{CallError, CallErrorKind, Pipeline, StageError, Stages};

/// A tower layer that limits concurrent requests, and answers the excess with 503 and `Retry-After`.
///
/// A gRPC request gets `UNAVAILABLE`. All services and clones of one layer share its limit, so on an axum
/// router it covers all routes together. Add [`until_body_ends`](Self::until_body_ends) so that a request
/// counts while its response body is sent. Without it the body type is unchanged, and a request counts only
/// until its response head is ready. See the [module documentation](super#example) for an example.
#[doc(alias("503", "ConcurrencyLimit", "overload"))]
#[derive(Clone, Debug)]
pub struct LoadShedLayer(OnceLayer<TokioClock, ByServerStatus, ()>);

impl LoadShedLayer {
    /// Runs up to `limit` requests at once, and rejects others immediately.
    ///
    /// # Errors
    ///
    /// [`InvalidConfig`] unless `limit` is 1 to 2^31 - 1.
    pub fn new(limit: u32) -> Result<Self, InvalidConfig> {
        let bulkhead = Bulkhead::new(BulkheadConfig { limit, queue: 0, ..BulkheadConfig::default() })?;
        Ok(Self::with_stages(Stages::new().bulkhead(Arc::new(bulkhead)))
            .expect("one bulkhead is a valid pipeline"))
    }

    /// Admits requests through any stages, such as a load-shedding queue or an adaptive limit.
    ///
    /// A rate limiter's rejection is answered with 429. A timeout is answered with 503 and no `Retry-After`.
    /// [`ByServerStatus`] classifies the handlers' responses.
    ///
    /// ```
    /// use std::{sync::Arc, time::Duration};
    /// use quorate_resilience::load_shed::{LoadShedder, ShedQueueConfig};
    /// use quorate_resilience::{Stages, http_middleware::LoadShedLayer};
    ///
    /// let queue = Arc::new(LoadShedder::new(100, ShedQueueConfig::default())?);
    /// let layer = LoadShedLayer::with_stages(
    ///     Stages::new().timeout(Duration::from_secs(5)).shedding(queue),
    /// )?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`StageError`] if the stages are invalid, or include retries or hedges.
    pub fn with_stages(stages: Stages) -> Result<Self, StageError> {
        let pipeline = Pipeline::new("http server", TokioClock::new(), stages)?;
        PipelineLayer::new(Arc::new(pipeline)).classify(ByServerStatus).once().map(Self)
    }
}

impl<S> Layer<S> for LoadShedLayer {
    type Service = LoadShedService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        LoadShedService(self.0.layer(inner))
    }
}

/// The tower service created by [`LoadShedLayer`].
#[derive(Clone, Debug)]
pub struct LoadShedService<S>(Admitting<S>);

type Admitting<S> = OnceService<S, TokioClock, ByServerStatus, ()>;

impl<S, In, Out> Service<Request<In>> for LoadShedService<S>
where
    S: Service<Request<In>, Response = Response<Out>> + Clone,
    Out: Default,
{
    type Response = Response<Out>;
    type Error = S::Error;
    type Future = LoadShedFuture<<Admitting<S> as Service<Request<In>>>::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx).map_err(|error| error.into_inner().expect("only the inner service fails here"))
    }

    fn call(&mut self, request: Request<In>) -> Self::Future {
        LoadShedFuture { protocol: Protocol::of(request.headers()), call: self.0.call(request) }
    }
}

pin_project! {
    /// The response future of [`LoadShedService`].
    pub struct LoadShedFuture<F> {
        #[pin]
        call: F,
        protocol: Protocol,
    }
}

impl<F: Future<Output = Result<Response<B>, CallError<E>>>, B: Default, E> Future for LoadShedFuture<F> {
    type Output = Result<Response<B>, E>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let refusal = match ready!(this.call.poll(cx)).map_err(CallError::into_kind) {
            Ok(response) => return Poll::Ready(Ok(response)),
            Err(CallErrorKind::Failed(error)) => return Poll::Ready(Err(error)),
            Err(CallErrorKind::Rejected { rejected, .. }) => Refusal::Rejected(rejected),
            Err(_) => Refusal::TimedOut,
        };
        Poll::Ready(Ok(refusal.into_response(*this.protocol)))
    }
}

impl<F: KeepsPasses> KeepsPasses for LoadShedFuture<F> {
    fn keep_passes(&mut self) {
        self.call.keep_passes();
    }

    fn take_passes(self: Pin<&mut Self>) -> Option<Box<KeptPasses>> {
        self.project().call.take_passes()
    }
}
