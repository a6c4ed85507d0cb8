//! Retries and timeouts for HTTP clients.

use std::error::Error;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::{Request, Response};
use pin_project_lite::pin_project;
use quorate_core::Outcome;
use tower_layer::Layer;
use tower_service::Service;

use super::ByStatus;
use crate::{
    BudgetConfig, CallError, Failure, Judge, Pipeline, PipelineLayer, PipelineService, RetryBudget,
    RetryConfig, RetryPolicy, StageError, Stages, TokioClock, Verdict,
};

type BoxError = Box<dyn Error + Send + Sync>;

/// A tower layer that retries an HTTP client's requests where RFC 9110, section 9.2.2, allows it.
///
/// ```
/// use http_body_util::Full;
/// use hyper_util::{client::legacy::Client, rt::TokioExecutor};
/// use quorate_resilience::http_middleware::ClientLayer;
///
/// let client = Client::builder(TokioExecutor::new()).build_http::<Full<&[u8]>>();
/// let client = tower::ServiceBuilder::new().layer(ClientLayer::new()).service(client);
/// ```
///
/// - A request is idempotent if its method is GET, HEAD, OPTIONS, TRACE, PUT or DELETE, or if it has an `Idempotency-Key`
///   header. It is retried after an error, a timeout or a status that [`ByStatus`] calls transient.
/// - Any other request is retried only if the connection was refused.
/// - No retry starts before `Retry-After`. If that is too late, the response is returned at once.
/// - When retries stop, the last response is returned as `Ok`, whatever its status.
///
/// Timeouts end at the response head. The request body must be `Clone`, as `Full`, `Empty` and `String` are. For streamed
/// bodies, which include tonic's, use [`PipelineLayer::once`] with [`ByStatus`].
#[doc(alias("retry", "Retry-After"))]
#[derive(Clone, Debug)]
pub struct ClientLayer {
    idempotent: PipelineLayer<TokioClock, ByResponse>,
    other: PipelineLayer<TokioClock, ByResponse>,
}

impl ClientLayer {
    /// Creates a layer that makes up to 3 attempts of 10 s each within 30 s, with the default backoff and retry budget.
    ///
    /// It has no circuit breaker, because one client may call many servers.
    pub fn new() -> Self {
        let budget = RetryBudget::new(BudgetConfig::default()).expect("the default is valid");
        let retry = RetryPolicy::new(RetryConfig::default()).expect("the default is valid");
        let stages = Stages::new()
            .timeout(Duration::from_secs(30))
            .retry(retry.with_budget(Arc::new(budget)))
            .timeout(Duration::from_secs(10));
        Self::with_stages(stages).expect("these stages are valid")
    }

    /// Creates a layer from your own stages, such as other timeouts or a circuit breaker.
    ///
    /// Leave out [`Stages::idempotent`], which the layer decides for each request. With it, POST and PATCH requests are
    /// repeated too.
    ///
    /// # Errors
    ///
    /// [`StageError`] if the stages are invalid.
    pub fn with_stages(stages: Stages) -> Result<Self, StageError> {
        let layer = |stages| {
            let pipeline = Pipeline::new("http client", TokioClock::new(), stages)?;
            Ok(PipelineLayer::new(Arc::new(pipeline)).judged(ByResponse))
        };
        Ok(Self { idempotent: layer(stages.clone().idempotent())?, other: layer(stages)? })
    }
}

impl Default for ClientLayer {
    fn default() -> Self {
        Self::new()
    }
}

impl<S> Layer<S> for ClientLayer {
    type Service = ClientService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        ClientService { inner: BoxErrors { inner }, layer: self.clone() }
    }
}

/// The tower service created by [`ClientLayer`].
#[derive(Clone, Debug)]
pub struct ClientService<S> {
    inner: BoxErrors<S>,
    layer: ClientLayer,
}

impl<S, In, Out> Service<Request<In>> for ClientService<S>
where
    S: Service<Request<In>, Response = Response<Out>, Error: Into<BoxError>> + Clone,
    In: Clone,
{
    type Response = Response<Out>;
    type Error = CallError<BoxError>;
    type Future = <PipelineService<BoxErrors<S>, TokioClock, ByResponse> as Service<Request<In>>>::Future;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(cx).map_err(|error| CallError::failed(error, Outcome::NotDone))
    }

    fn call(&mut self, request: Request<In>) -> Self::Future {
        let is_idempotent =
            request.method().is_idempotent() || request.headers().contains_key("idempotency-key");
        let layer = if is_idempotent { &self.layer.idempotent } else { &self.layer.other };
        let clone = self.inner.clone();
        layer.layer(std::mem::replace(&mut self.inner, clone)).call(request)
    }
}

/// [`ByStatus`], which also knows that a request was not sent if its connection was refused.
#[derive(Clone, Copy, Debug)]
pub struct ByResponse;

impl<B> Judge<Response<B>, BoxError> for ByResponse {
    fn judge(&self, result: &Result<Response<B>, BoxError>) -> Verdict {
        let error = result.as_ref().err().map(|error| &**error as &(dyn Error + 'static));
        let is_refused = std::iter::successors(error, |error| (*error).source())
            .filter_map(|error| error.downcast_ref::<io::Error>())
            .any(|error| error.kind() == io::ErrorKind::ConnectionRefused);
        if is_refused { Verdict::Failure(Failure::new(Outcome::NotDone)) } else { ByStatus.judge(result) }
    }
}

pin_project! {
    /// A service or future whose errors are boxed, so that their causes can be inspected.
    #[derive(Clone, Debug)]
    pub struct BoxErrors<T> {
        #[pin]
        inner: T,
    }
}

impl<S: Service<R, Error: Into<BoxError>>, R> Service<R> for BoxErrors<S> {
    type Response = S::Response;
    type Error = BoxError;
    type Future = BoxErrors<S::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.inner.poll_ready(cx).map_err(Into::into)
    }

    fn call(&mut self, request: R) -> Self::Future {
        BoxErrors { inner: self.inner.call(request) }
    }
}

impl<F: Future<Output = Result<T, E>>, T, E: Into<BoxError>> Future for BoxErrors<F> {
    type Output = Result<T, BoxError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.project().inner.poll(cx).map_err(Into::into)
    }
}
