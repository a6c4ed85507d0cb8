//! Retries and timeouts for HTTP clients.

pub(super) mod body;
pub(super) mod error;
pub(super) mod proof;
#[cfg(feature = "reqwest")]
mod redirect;
pub(super) mod replay;
mod routed;
#[cfg(feature = "reqwest")]
pub(super) mod with_reqwest;

use std::error::Error;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::task::{Context, Poll};
use std::time::Duration;

use http::{Request, Response};
use hyper_util::client::legacy::connect::{CaptureConnection, capture_connection};
use quorate_core::{InvalidConfig, Outcome};
use tower_layer::Layer;
use tower_service::Service;

use self::routed::Routed;
use super::{ByStatus, Classifier, ClientError, ReplayBody, ReplayLayer};
use crate::clock::TokioClock;
use crate::middleware::{PipelineLayer, PipelineService};
use crate::pipeline::{CallError, Judge, Pipeline, StageError, Stages, Verdict};
use crate::retry::{BudgetConfig, Failure, RetryBudget, RetryConfig, RetryPolicy};
use crate::route::{HedgeAccount, HedgeTokens, Route, hedge_delay};

type BoxError = Box<dyn Error + Send + Sync>;
type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

const REPLAY_LIMIT: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(30);
const ATTEMPTS: u32 = 3;

/// A tower layer that retries an HTTP client's requests where RFC 9110, section 9.2.2, allows it.
///
/// | To retry requests | Use |
/// |---|---|
/// | to one address, through your client of hyper, reqwest or tonic | this layer |
/// | over several backends | `Client` of `quorate-balance` |
/// | over several backends, on connections that you manage | `retry::Retrier` of `quorate-balance` |
/// | that are no tower calls, by your own rules | a [`Pipeline`], with [`ByStatus`] |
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
/// - A request is idempotent if its method is GET, HEAD, OPTIONS, TRACE, PUT or DELETE, or if it has an
///   `Idempotency-Key` header. It is retried after an error, a timeout or a status that [`ByStatus`] calls
///   transient.
/// - If an idempotent request has no response after a third of its time, and at least 10 s, another attempt
///   starts beside it. That hedge ends the call only with a success, or for a read with any answer that is
///   not a failure. Ten successful calls pay for one hedge. The [manual](crate::manual::http#hedges) has the
///   rules.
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
/// In the last form, the proof is hyper's own connection error, a bare `io::Error` of kind
/// `ConnectionRefused`, or [`NotSent`](crate::error::NotSent). A service between this layer and hyper must keep the
/// request's extensions.
#[doc(alias("retry", "Retry-After"))]
#[derive(Clone, Debug)]
pub struct ClientLayer {
    pipelines: Pipelines,
    /// `None` with the user's own stages.
    defaults: Option<Arc<Defaults>>,
    /// The user's limit for all attempts.
    limit: Option<Duration>,
    classify: Classifier,
    /// Shows an outage of a server that has no balancer.
    unsent_in_a_row: Arc<AtomicU32>,
}

/// The default stages without their timeout.
#[derive(Debug)]
struct Defaults {
    /// For requests that bring their deadline.
    with_deadline: Pipelines,
    /// For gRPC calls without a deadline. No retry starts after 30 s, so that `Retry-After` cannot hold a
    /// call for ever.
    without_deadline: Pipelines,
    tokens: Arc<HedgeTokens>,
}

/// The same stages for other requests and for idempotent ones.
#[derive(Clone, Debug)]
struct Pipelines {
    non_idempotent: PipelineLayer<TokioClock>,
    idempotent: PipelineLayer<TokioClock>,
}

impl Pipelines {
    fn new(stages: Stages) -> Result<Self, StageError> {
        let layer = |stages| {
            let pipeline = Pipeline::new("http client", TokioClock::new(), stages)?;
            Ok(PipelineLayer::new(Arc::new(pipeline)))
        };
        Ok(Self { non_idempotent: layer(stages.clone())?, idempotent: layer(stages.idempotent())? })
    }

    fn get(&self, is_idempotent: bool) -> PipelineLayer<TokioClock> {
        if is_idempotent { self.idempotent.clone() } else { self.non_idempotent.clone() }
    }
}

impl ClientLayer {
    /// Creates a layer that makes up to 3 attempts within 30 s, with the default backoff and retry budget.
    ///
    /// The timeout of a reqwest request replaces the 30 s. So does a `grpc-timeout` with
    /// [`with_body`](Self::with_body), where a gRPC call without one has no limit. Set a deadline on each
    /// unary call, and keepalive on the channel. The layer has no circuit breaker, because one client may
    /// call many servers.
    ///
    /// A call ends after 30 s even if the inner service, such as a `reqwest::Client`, has a longer timeout,
    /// because the layer cannot see that. For more time, use [`with_timeout`](Self::with_timeout).
    pub fn new() -> Self {
        Self::with_defaults(None)
    }

    /// Like [`new`](Self::new), but all attempts end after `limit`, also those of a gRPC call.
    ///
    /// A `grpc-timeout` replaces the limit, and so does a shorter timeout of a reqwest request. A longer one
    /// replaces only the default of 30 s, whether or not you have set that here.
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
            let policy =
                RetryPolicy::new(RetryConfig { attempts: ATTEMPTS, total, ..RetryConfig::default() });
            policy.expect("the default is valid").with_budget(budget.clone())
        };
        let untimed =
            |total| Pipelines::new(Stages::new().retry(retry(total))).expect("these stages are valid");
        let defaults = Defaults {
            with_deadline: untimed(Duration::MAX),
            without_deadline: untimed(TIMEOUT),
            tokens: Arc::default(),
        };
        let stages = Stages::new().timeout(limit.unwrap_or(TIMEOUT)).retry(retry(Duration::MAX));
        let layer = Self::with_stages(stages).expect("these stages are valid");
        Self { defaults: Some(Arc::new(defaults)), limit, ..layer }
    }

    /// Begins the route of a request that has `limit` for all attempts. The user's own stages get no hedges
    /// from the layer.
    fn route(&self, is_idempotent: bool, is_read: bool, limit: Option<Duration>) -> Route {
        let account = self.defaults.as_ref().map(|defaults| HedgeAccount::new(defaults.tokens.clone()));
        let is_hedged = is_idempotent && account.is_some();
        let delay = is_hedged.then(|| hedge_delay(limit, ATTEMPTS));
        Route::new(delay, is_read, account, self.unsent_in_a_row.clone())
    }

    /// Creates a layer from your own stages, such as an attempt timeout or a circuit breaker.
    ///
    /// The stages replace all defaults, including the hedges. A timeout after the retry stage cancels its
    /// attempt.
    ///
    /// Leave out [`Stages::idempotent`], which the layer decides for each request. With it, POST and PATCH
    /// requests are repeated too.
    ///
    /// # Errors
    ///
    /// [`StageError`] if the stages are invalid.
    pub fn with_stages(stages: Stages) -> Result<Self, StageError> {
        Ok(Self {
            pipelines: Pipelines::new(stages)?,
            defaults: None,
            limit: None,
            classify: ByStatus::classify,
            unsent_in_a_row: Arc::default(),
        })
    }

    /// Replaces the [`Classifier`], which decides which responses are failures.
    #[must_use]
    pub fn classify_with(self, classify: Classifier) -> Self {
        Self { classify, ..self }
    }

    /// Converts to a layer that takes any request body and replays it, up to a limit.
    ///
    /// `wrap` makes the inner client's body type: pass `axum::body::Body::new`, `tonic::body::Body::new` for
    /// a tonic channel, or `|body| body` for a hyper client that has no other use.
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
        ClientService { inner, layer: self.clone() }
    }
}

/// The tower service created by [`ClientLayer`].
#[derive(Clone, Debug)]
pub struct ClientService<S> {
    inner: S,
    layer: ClientLayer,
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
        let is_idempotent = proof::is_idempotent(request.method(), request.headers());
        let is_read = proof::is_read(request.method(), request.headers(), false);
        let route = self.layer.route(is_idempotent, is_read, self.layer.limit.or(Some(TIMEOUT)));
        let judge = ByResponse {
            connection: watch_connection(&mut request),
            route: route.clone(),
            classify: self.layer.classify,
        };
        let clone = self.inner.clone();
        let inner = std::mem::replace(&mut self.inner, clone);
        let routed = Routed { inner, route, classify: self.layer.classify };
        self.layer.pipelines.get(is_idempotent).classify(judge).layer(routed).call(request)
    }
}

/// Asks hyper to report when the request gets a connection. Returns `None` if the caller has asked already,
/// because a request has room for one listener.
fn watch_connection<B>(request: &mut Request<B>) -> Option<CaptureConnection> {
    let theirs = std::mem::take(request.extensions_mut());
    let count = theirs.len();
    let connection = capture_connection(request);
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
            Ok(response) => return (self.classify)(response.status(), response.headers()),
            Err(error) => error,
        };
        // A connection error may be that of a redirect's target. Then either hyper has connected before, or
        // the error is wrapped by a client that hides its connections, such as reqwest.
        let has_connected =
            self.connection.as_ref().is_none_or(|capture| capture.connection_metadata().is_some());
        let is_not_sent = !has_connected
            && proof::declares_not_sent(&**error).unwrap_or_else(|| proof::is_connect(&**error));
        let outcome = if is_not_sent { Outcome::NotDone } else { Outcome::Unknown };
        let is_final = proof::is_invalid_request(&**error) || is_rejected_by_all(error, &self.route);
        Verdict::Failure(if is_final { Failure::permanent(outcome) } else { Failure::new(outcome) })
    }

    fn balancer_route(&self) -> Option<Route> {
        Some(self.route.clone())
    }
}

/// Whether the TLS handshake was rejected, and no other backend is left.
fn is_rejected_by_all(error: &BoxError, route: &Route) -> bool {
    proof::is_rejected_handshake(&**error) && !route.has_untried()
}
