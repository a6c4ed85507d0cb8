//! Retries and timeouts for HTTP clients.

pub(super) mod body;
pub(super) mod error;
pub(super) mod liveness;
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
use quorate_core::{InvalidConfig, Outcome};
use tower_layer::Layer;
use tower_service::Service;

use super::{ByStatus, Classifier, ClientError, ReplayBody, ReplayLayer};
use crate::route::Route;
use crate::{
    BudgetConfig, CallError, Failure, Judge, Pipeline, PipelineLayer, PipelineService, RetryBudget,
    RetryConfig, RetryPolicy, StageError, Stages, TokioClock, Verdict,
};

type BoxError = Box<dyn Error + Send + Sync>;
type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

const REPLAY_LIMIT: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(30);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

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
/// - Around a `Balance` of `quorate-balance`, each attempt goes to another backend.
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
    pipelines: Pipelines,
    /// The default stages without their timeouts: for requests with a limit of their own, and for other gRPC calls.
    without_timeouts: Option<Arc<[Pipelines; 2]>>,
    /// The user's limit for all attempts.
    limit: Option<Duration>,
    classify: Classifier,
}

/// The same stages for other requests and for idempotent ones.
#[derive(Clone, Debug)]
struct Pipelines([PipelineLayer<TokioClock>; 2]);

impl Pipelines {
    fn new(stages: Stages) -> Result<Self, StageError> {
        let layer = |stages| {
            let pipeline = Pipeline::new("http client", TokioClock::new(), stages)?;
            Ok(PipelineLayer::new(Arc::new(pipeline)))
        };
        Ok(Self([layer(stages.clone())?, layer(stages.idempotent())?]))
    }

    fn get(&self, is_idempotent: bool) -> PipelineLayer<TokioClock> {
        self.0[usize::from(is_idempotent)].clone()
    }
}

impl ClientLayer {
    /// Creates a layer that makes up to 3 attempts of 10 s each within 30 s, with the default backoff and retry budget.
    ///
    /// These timeouts yield to a longer one of a reqwest request or of an inner `reqwest::Client`, and do not apply to gRPC calls through
    /// [`with_body`](Self::with_body). An attempt then ends early only to move from a silent backend of a `Balance` to
    /// another, or if its server answers nothing for 6 minutes. Set a deadline on each unary call, and keepalive on the channel.
    /// The layer has no circuit breaker, because one client may call many servers.
    ///
    /// If another kind of inner service has a timeout of its own, use [`with_timeout`](Self::with_timeout).
    pub fn new() -> Self {
        Self::with_defaults(None)
    }

    /// Like [`new`](Self::new), but all attempts end after `limit`, and one slow attempt may take all of it.
    ///
    /// Use it whenever an inner service has a timeout of its own, which the layer cannot see. Only a `grpc-timeout` replaces the limit.
    /// Around a `Balance`, an idempotent request still leaves a frozen backend, except in the form for a body that is `Clone`.
    ///
    /// # Errors
    ///
    /// [`InvalidConfig`] unless `limit` is between 1 ms and a day.
    pub fn with_timeout(limit: Duration) -> Result<Self, InvalidConfig> {
        let is_valid = (Duration::from_millis(1)..=Duration::from_secs(24 * 3600)).contains(&limit);
        InvalidConfig::require(is_valid, "limit", format_args!("{limit:?}"), "1 ms to a day")?;
        Ok(Self::with_defaults(Some(limit)))
    }

    fn with_defaults(limit: Option<Duration>) -> Self {
        let budget = Arc::new(RetryBudget::new(BudgetConfig::default()).expect("the default is valid"));
        let retry = |total| {
            let policy = RetryPolicy::new(RetryConfig { total, ..RetryConfig::default() });
            policy.expect("the default is valid").with_budget(budget.clone())
        };
        let untimed =
            |total| Pipelines::new(Stages::new().retry(retry(total))).expect("these stages are valid");
        let without_timeouts = Some(Arc::new([Duration::MAX, TIMEOUT].map(untimed)));
        let stages = match limit {
            Some(limit) => Stages::new().timeout(limit).retry(retry(Duration::MAX)),
            None => Stages::new().timeout(TIMEOUT).retry(retry(TIMEOUT)).timeout(ATTEMPT_TIMEOUT),
        };
        Self { without_timeouts, limit, ..Self::with_stages(stages).expect("these stages are valid") }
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
        Ok(Self {
            pipelines: Pipelines::new(stages)?,
            without_timeouts: None,
            limit: None,
            classify: ByStatus::classify,
        })
    }

    /// Replaces the [`Classifier`], which decides which responses are failures.
    #[must_use]
    pub fn classify_with(self, classify: Classifier) -> Self {
        Self { classify, ..self }
    }

    /// Converts to a layer that takes any request body and replays it, up to a limit.
    ///
    /// `wrap` makes the inner client's body type: pass `axum::body::Body::new`, `tonic::body::Body::new` for a tonic
    /// channel, or `|body| body` for a hyper client that has no other use.
    pub fn with_body<B>(self, wrap: fn(ReplayBody) -> B) -> ReplayLayer<B> {
        ReplayLayer::new(self, wrap)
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
        ClientService {
            inner,
            layer: self.clone(),
            #[cfg(feature = "reqwest")]
            inner_timeout: Arc::default(),
        }
    }
}

/// The tower service created by [`ClientLayer`].
#[derive(Clone, Debug)]
pub struct ClientService<S> {
    inner: S,
    layer: ClientLayer,
    /// The timeout of `inner`, if that is a reqwest client.
    #[cfg(feature = "reqwest")]
    inner_timeout: Arc<std::sync::OnceLock<Option<Duration>>>,
}

impl<S, In, Out> Service<Request<In>> for ClientService<S>
where
    S: Service<Request<In>, Response = Response<Out>, Error: Into<BoxError>> + Clone,
    In: Clone,
{
    type Response = Response<Out>;
    type Error = CallError<BoxError>;
    type Future = <PipelineService<Routed<S>, TokioClock, ByResponse> as Service<Request<In>>>::Future;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(cx).map_err(|error| CallError::failed(error.into(), Outcome::NotDone))
    }

    fn call(&mut self, mut request: Request<In>) -> Self::Future {
        let route = Route::default();
        let judge = ByResponse {
            connection: watch_connection(&mut request),
            route: route.clone(),
            classify: self.layer.classify,
        };
        let layer = self.layer.pipelines.get(proof::is_idempotent(request.method(), request.headers()));
        let clone = self.inner.clone();
        layer
            .judged(judge)
            .layer(Routed { inner: std::mem::replace(&mut self.inner, clone), route })
            .call(request)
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

/// The layer's classifier, which also knows when a request was not sent.
#[derive(Clone, Debug)]
pub struct ByResponse {
    connection: Option<CaptureConnection>,
    route: Route,
    classify: Classifier,
}

impl<B> Judge<Response<B>, BoxError> for ByResponse {
    fn judge(&self, result: &Result<Response<B>, BoxError>) -> Verdict {
        let error = match result {
            Ok(response) => return judge_response(response, self.classify, &self.route),
            Err(error) => error,
        };
        // A connection error may be that of a redirect's target. Then either hyper has connected before, or the error is
        // wrapped by a client that hides its connections, such as reqwest.
        let has_connected =
            self.connection.as_ref().is_none_or(|capture| capture.connection_metadata().is_some());
        let is_not_sent = !has_connected
            && proof::declares_not_sent(&**error).unwrap_or_else(|| proof::is_connect(&**error));
        Verdict::Failure(Failure::new(if is_not_sent { Outcome::NotDone } else { Outcome::Unknown }))
    }

    fn balancer_route(&self) -> Option<Route> {
        Some(self.route.clone())
    }
}

fn judge_response<B>(response: &Response<B>, classify: Classifier, route: &Route) -> Verdict {
    let verdict = classify(response.status(), response.headers());
    if let Verdict::Failure(failure) = &verdict {
        route.record_response(failure, super::status::is_throttled(response.status(), response.headers()));
    }
    verdict
}

/// The inner service of one request. Its errors are boxed, so that their causes can be inspected.
#[derive(Clone, Debug)]
pub struct Routed<S> {
    inner: S,
    route: Route,
}

pin_project! {
    /// The future of [`Routed`].
    pub struct BoxErrors<T> {
        #[pin]
        inner: T,
    }
}

impl<S: Service<R, Error: Into<BoxError>>, R> Service<R> for Routed<S> {
    type Response = S::Response;
    type Error = BoxError;
    type Future = BoxErrors<S::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.inner.poll_ready(cx).map_err(Into::into)
    }

    fn call(&mut self, request: R) -> Self::Future {
        BoxErrors { inner: self.route.offer(|| self.inner.call(request)) }
    }
}

impl<F: Future<Output = Result<T, E>>, T, E: Into<BoxError>> Future for BoxErrors<F> {
    type Output = Result<T, BoxError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.project().inner.poll(cx).map_err(Into::into)
    }
}
