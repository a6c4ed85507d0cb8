//! Tower middleware (feature `tower`).
//!
//! [`PipelineLayer`] runs a service's requests through a [`Pipeline`].
//!
//! # Example
//!
//! ```
//! use std::{convert::Infallible, sync::Arc, time::Duration};
//! use quorate_resilience::middleware::PipelineLayer;
//! use quorate_resilience::clock::TokioClock;
//! use quorate_resilience::{Pipeline, Stages};
//! use tower::{ServiceBuilder, ServiceExt};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let pipeline = Pipeline::new(
//!     "double",
//!     TokioClock::new(),
//!     Stages::new().timeout(Duration::from_secs(1)),
//! )?;
//! let service = ServiceBuilder::new()
//!     .layer(PipelineLayer::new(Arc::new(pipeline)))
//!     .service_fn(|number: u32| async move { Ok::<_, Infallible>(2 * number) });
//! assert_eq!(service.oneshot(21).await?, 42);
//! # Ok(())
//! # }
//! ```

mod context;
mod fallback;
mod once;
mod operation;

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};

use quorate_core::Outcome;
use tower_layer::Layer;
use tower_service::Service;

pub use self::context::RequestContext;
pub use self::fallback::{FallbackLayer, FallbackService};
pub use self::once::{OnceLayer, OnceService};
pub use self::operation::{OnceOperation, ServiceAttempt, ServiceCall, ServiceOperation};
use crate::clock::Timer;
use crate::pipeline::{ByResult, Call, CallError, Judge, Pipeline, StageError};

/// A tower layer that runs requests through a [`Pipeline`]. All its services and their clones share the
/// pipeline.
///
/// Admission happens in `call`, so a service that is ready but unused holds no permit. `poll_ready` forwards
/// to the inner service. A request admitted immediately goes to that ready service; otherwise its readiness
/// is released while the request waits. Retries and hedges use clones of the service.
///
/// A request is cloned only if a retry or hedge may follow. For requests that are not `Clone`, use
/// [`once`](Self::once). To propagate tenants and deadlines, use [`with_context`](Self::with_context). The
/// error is a [`CallError`] around the inner service's, which may be boxed.
///
/// See the [module documentation](self#example) for an example.
///
/// # Inner services that are not ready
///
/// A retry, hedge or delayed request waits for the inner service, such as a `ConcurrencyLimit`, and its
/// context is written when it is sent. The wait counts towards the attempt's timeout, but is not server
/// latency. An attempt that times out while it waits is not done, and circuit breakers do not count it. Nor
/// do they count a timeout if the wait took more than half of the time.
#[doc(alias("tower", "middleware"))]
pub struct PipelineLayer<C, J = ByResult, X = ()> {
    pipeline: Arc<Pipeline<C>>,
    judge: J,
    context: X,
}

impl<C> PipelineLayer<C> {
    /// Creates a layer with the [`ByResult`] classifier. Any response, even an HTTP 500, is a success until
    /// you set [`classify`](Self::classify).
    pub fn new(pipeline: Arc<Pipeline<C>>) -> Self {
        Self { pipeline, judge: ByResult, context: () }
    }
}

impl<C, J, X> PipelineLayer<C, J, X> {
    /// Sets the result classifier, such as a closure from `&Result<Response, Error>` to
    /// [`Verdict`](crate::Verdict).
    pub fn classify<J2>(self, judge: J2) -> PipelineLayer<C, J2, X> {
        PipelineLayer { pipeline: self.pipeline, judge, context: self.context }
    }

    /// Sets a [`RequestContext`], which reads the caller and deadline from a request and writes each
    /// attempt's context to it.
    ///
    /// ```
    /// use std::sync::Arc;
    /// use quorate_resilience::clock::ManualClock;
    /// use quorate_resilience::middleware::PipelineLayer;
    /// use quorate_resilience::pipeline::CallContext;
    /// use quorate_resilience::timeout::Deadline;
    /// use quorate_resilience::{Caller, Pipeline, Stages, Time};
    ///
    /// #[derive(Clone)]
    /// struct Request {
    ///     tenant: u64,
    ///     grpc_timeout: String,
    /// }
    /// let read = |now: Time, request: &Request| {
    ///     let deadline = Deadline::from_grpc_timeout(now, &request.grpc_timeout);
    ///     (Caller::default().of_tenant(request.tenant), deadline.unwrap_or_default())
    /// };
    /// let write = |context: &CallContext, request: &mut Request| {
    ///     request.grpc_timeout =
    ///         context.deadline.to_grpc_timeout(context.now).unwrap_or_default();
    /// };
    /// let pipeline =
    ///     Pipeline::new("users", ManualClock::new(), Stages::new()).expect("valid stages");
    /// let layer = PipelineLayer::new(Arc::new(pipeline)).with_context((read, write));
    /// # let _ = layer;
    /// ```
    pub fn with_context<X2>(self, context: X2) -> PipelineLayer<C, J, X2> {
        PipelineLayer { pipeline: self.pipeline, judge: self.judge, context }
    }

    /// Converts to a layer for requests that are not `Clone`, such as those with streamed bodies.
    ///
    /// # Errors
    ///
    /// [`StageError::MadeOnce`] if the pipeline has retries or hedges. If it gains them later, these requests
    /// are still sent once.
    pub fn once(self) -> Result<OnceLayer<C, J, X>, StageError> {
        OnceLayer::new(self)
    }

    /// Adds a fallback: a closure from [`CallError`] to a future of a substitute response or an error.
    pub fn with_fallback<F>(self, fallback: F) -> FallbackLayer<Self, F> {
        FallbackLayer::new(self, fallback)
    }
}

impl<S, C, J: Clone, X: Clone> Layer<S> for PipelineLayer<C, J, X> {
    type Service = PipelineService<S, C, J, X>;

    fn layer(&self, inner: S) -> Self::Service {
        let pipeline = self.pipeline.clone();
        let judge = self.judge.clone();
        let context = self.context.clone();
        PipelineService { inner, pipeline, judge, context }
    }
}

impl<C, J: Clone, X: Clone> Clone for PipelineLayer<C, J, X> {
    fn clone(&self) -> Self {
        Self { pipeline: self.pipeline.clone(), judge: self.judge.clone(), context: self.context.clone() }
    }
}

impl<C, J, X> fmt::Debug for PipelineLayer<C, J, X> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PipelineLayer({:?})", self.pipeline)
    }
}

/// The tower service created by [`PipelineLayer`].
pub struct PipelineService<S, C, J = ByResult, X = ()> {
    inner: S,
    pipeline: Arc<Pipeline<C>>,
    judge: J,
    context: X,
}

impl<S, C, J, X> PipelineService<S, C, J, X> {
    /// Returns the inner service.
    pub fn inner(&self) -> &S {
        &self.inner
    }
}

impl<S: Clone, C, J, X: Clone> PipelineService<S, C, J, X> {
    /// Moves the ready service into an operation, leaving a clone behind.
    fn operation<Req>(&mut self, request: Req) -> ServiceOperation<S, Req, X> {
        let clone = self.inner.clone();
        let ready = std::mem::replace(&mut self.inner, clone);
        ServiceOperation::new(ready, request, self.context.clone())
    }
}

impl<S, C, J, X, Req> Service<Req> for PipelineService<S, C, J, X>
where
    S: Service<Req> + Clone,
    Req: Clone,
    C: Timer,
    J: Judge<S::Response, S::Error> + Clone,
    X: RequestContext<Req> + Clone,
{
    type Response = S::Response;
    type Error = CallError<S::Error>;
    type Future = ServiceCall<Call<Arc<Pipeline<C>>, C, ServiceOperation<S, Req, X>, J>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(cx).map_err(|error| CallError::failed(error, Outcome::NotDone))
    }

    fn call(&mut self, request: Req) -> Self::Future {
        let operation = self.operation(request);
        let mut call = Call::new(self.pipeline.clone(), operation, self.judge.clone());
        call.begin(ServiceOperation::terms);
        ServiceCall { call }
    }
}

impl<S: Clone, C, J: Clone, X: Clone> Clone for PipelineService<S, C, J, X> {
    fn clone(&self) -> Self {
        let pipeline = self.pipeline.clone();
        let judge = self.judge.clone();
        let context = self.context.clone();
        Self { inner: self.inner.clone(), pipeline, judge, context }
    }
}

impl<S, C, J, X> fmt::Debug for PipelineService<S, C, J, X> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PipelineService({:?})", self.pipeline)
    }
}
