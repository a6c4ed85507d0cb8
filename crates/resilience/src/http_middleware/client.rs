//! Retries and timeouts for HTTP clients.

pub(super) mod body;
pub(super) mod error;
pub(super) mod proof;
pub(super) mod replay;
#[cfg(feature = "reqwest")]
pub(super) mod with_reqwest;

use std::error::Error;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::{Request, Response};
use hyper_util::client::legacy::connect::{CaptureConnection, capture_connection};
use pin_project_lite::pin_project;
use quorate_core::Outcome;
use tower_layer::Layer;
use tower_service::Service;

use super::{ByStatus, ClientError, ReplayBody, ReplayLayer};
use crate::{
    BudgetConfig, CallError, Failure, Judge, Pipeline, PipelineLayer, PipelineService, RetryBudget,
    RetryConfig, RetryPolicy, StageError, Stages, TokioClock, Verdict,
};

type BoxError = Box<dyn Error + Send + Sync>;
type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

const REPLAY_LIMIT: usize = 1 << 20;

/// A tower layer that retries an HTTP client's requests where RFC 9110, section 9.2.2, allows it.
///
/// ```
/// use axum::body::Body;
/// use hyper_util::{client::legacy::Client, rt::TokioExecutor};
/// use quorate_resilience::http_middleware::ClientLayer;
/// use tower::Layer;
///
/// let hyper = Client::builder(TokioExecutor::new()).build_http::<Body>();
/// let client = ClientLayer::new().with_body(Body::new).layer(hyper);
/// ```
///
/// - A request is idempotent if its method is GET, HEAD, OPTIONS, TRACE, PUT or DELETE, or if it has an `Idempotency-Key`
///   header. It is retried after an error, a timeout or a status that [`ByStatus`] calls transient.
/// - Any other request is retried only with proof that it was not sent.
/// - No retry starts before `Retry-After`. If that is too late, the response is returned at once.
/// - When retries stop, the last response is returned as `Ok`, whatever its status.
/// - Timeouts end at the response head.
///
/// | Inner client | Layer | Error |
/// |---|---|---|
/// | hyper with any body, or a tonic channel | [`with_body`](Self::with_body) | [`ClientError`] |
/// | `reqwest::Client` (feature `reqwest`) | this one | [`ClientError`] |
/// | hyper with a body that is `Clone` | this one | [`CallError`] |
///
/// In the last form, the proof is hyper's own connection error, a bare `io::Error` of kind `ConnectionRefused`, or
/// [`NotSent`](crate::NotSent). A service between this layer and hyper must keep the request's extensions.
#[doc(alias("retry", "Retry-After"))]
#[derive(Clone, Debug)]
pub struct ClientLayer {
    idempotent: PipelineLayer<TokioClock>,
    other: PipelineLayer<TokioClock>,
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
            Ok(PipelineLayer::new(Arc::new(pipeline)))
        };
        Ok(Self { idempotent: layer(stages.clone().idempotent())?, other: layer(stages)? })
    }

    /// Converts to a layer that takes any request body and replays it, up to a limit.
    ///
    /// `wrap` makes the inner client's body type: pass `axum::body::Body::new`, `tonic::body::Body::new` for a tonic
    /// channel, or `|body| body` for a hyper client that has no other use.
    pub fn with_body<B>(self, wrap: fn(ReplayBody) -> B) -> ReplayLayer<B> {
        ReplayLayer::new(self, wrap)
    }

    fn pipeline(&self, is_idempotent: bool) -> PipelineLayer<TokioClock> {
        if is_idempotent { self.idempotent.clone() } else { self.other.clone() }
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

    fn call(&mut self, mut request: Request<In>) -> Self::Future {
        let judge = ByResponse(watch_connection(&mut request));
        let layer = self.layer.pipeline(proof::is_idempotent(request.method(), request.headers()));
        let clone = self.inner.clone();
        layer.judged(judge).layer(std::mem::replace(&mut self.inner, clone)).call(request)
    }
}

/// Asks hyper to report when the request gets a connection. Returns `None` if the caller has asked already, because a
/// request has room for one listener.
fn watch_connection<B>(request: &mut Request<B>) -> Option<CaptureConnection> {
    let theirs = std::mem::take(request.extensions_mut());
    let (count, connection) = (theirs.len(), capture_connection(request));
    request.extensions_mut().extend(theirs);
    (request.extensions().len() > count).then_some(connection)
}

/// [`ByStatus`], which also knows when a request was not sent.
#[derive(Clone, Debug)]
pub struct ByResponse(Option<CaptureConnection>);

impl<B> Judge<Response<B>, BoxError> for ByResponse {
    fn judge(&self, result: &Result<Response<B>, BoxError>) -> Verdict {
        let Err(error) = result else { return ByStatus.judge(result) };
        // A connection error may be that of a redirect's target. Then either hyper has connected before, or the error is
        // wrapped by a client that hides its connections, such as reqwest.
        let has_connected = self.0.as_ref().is_none_or(|capture| capture.connection_metadata().is_some());
        let is_not_sent = !has_connected
            && proof::declares_not_sent(&**error).unwrap_or_else(|| proof::is_connect(&**error));
        Verdict::Failure(Failure::new(if is_not_sent { Outcome::NotDone } else { Outcome::Unknown }))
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
