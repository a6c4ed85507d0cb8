//! Retries and timeouts for HTTP clients.

pub(super) mod body;
pub(super) mod deadline_body;
pub(super) mod error;
pub(super) mod proof;
pub(super) mod replay;
#[cfg(feature = "reqwest")]
pub(super) mod with_reqwest;

use std::error::Error;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::{InvalidConfig, NodeId};

use super::{ByStatus, Classifier, ClientError, ReplayBody, ReplayLayer};
use crate::clock::TokioClock;
use crate::middleware::PipelineLayer;
use crate::pipeline::{Pipeline, StageError, Stages};
use crate::retry::{BudgetConfig, RetryBudget, RetryConfig, RetryPolicy};

type BoxError = Box<dyn Error + Send + Sync>;
type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

const REPLAY_LIMIT: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(30);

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
///   `Idempotency-Key` header. It is retried after an error or a status that [`ByStatus`] calls transient.
/// - Any other request is retried only with proof that it was not sent.
/// - A timeout of the inner client ends the call, because the server may still work on the request.
/// - No retry starts before `Retry-After`. If that is too late, the response is returned at once.
/// - When retries stop, the last response is returned as `Ok`, whatever its status.
/// - It hedges only reads, and only if you [add](Self::add_stages) a hedge stage.
///
/// For hyper or a tonic channel, call [`with_body`](Self::with_body). With the feature `reqwest`, this layer
/// itself wraps a `reqwest::Client`. The error is a [`ClientError`].
#[doc(alias("retry", "Retry-After"))]
#[derive(Clone, Debug)]
pub struct ClientLayer {
    pipelines: Arc<Pipelines>,
    /// The default stages for a gRPC call without a deadline, or `None` with the user's own stages.
    without_deadline: Option<Arc<Pipelines>>,
    /// The default and added stages within a timeout stage, for a request that has no timeout of its own. A
    /// circuit breaker counts a timeout stage, but not a caller's deadline.
    with_timeout_stage: Option<Arc<Pipelines>>,
    /// The user's limit for the whole call.
    limit: Option<Duration>,
    classify: Classifier,
    #[cfg(feature = "reqwest")]
    is_direct: bool,
}

/// The same stages for each kind of request.
#[derive(Debug)]
struct Pipelines {
    stages: Stages,
    read: PipelineLayer<TokioClock>,
    idempotent_write: PipelineLayer<TokioClock>,
    other_write: PipelineLayer<TokioClock>,
}

impl Pipelines {
    fn new(stages: Stages) -> Result<Arc<Self>, StageError> {
        let layer = |stages| {
            let pipeline = Pipeline::new("http client", TokioClock::new(), stages)?;
            Ok::<_, StageError>(PipelineLayer::new(Arc::new(pipeline)))
        };
        let unhedged = stages.clone().without_hedge();
        Ok(Arc::new(Self {
            read: layer(stages.clone().idempotent())?,
            idempotent_write: layer(unhedged.clone().idempotent())?,
            other_write: layer(unhedged)?,
            stages,
        }))
    }

    fn followed_by(&self, inner: &Stages) -> Result<Arc<Self>, StageError> {
        Self::new(self.stages.clone().followed_by(inner.clone()))
    }
}

/// A request extension that all attempts share. `Balance::http` lists in it the backends that it has chosen.
#[derive(Clone, Debug, Default)]
pub struct TriedBackends(pub Arc<Mutex<Vec<NodeId>>>);

impl ClientLayer {
    /// Creates a layer that makes up to 3 attempts, with the default backoff and retry budget. The response
    /// head must arrive within 30 s, and the body may take any time.
    ///
    /// A `grpc-timeout` or the timeout of a reqwest request replaces the 30 s. A gRPC call without one has no
    /// limit, so set a deadline on each unary call, and keepalive on the channel. The layer has no circuit
    /// breaker, because one client may call many servers. [`add_stages`](Self::add_stages) adds one.
    ///
    /// A longer timeout of the inner service, such as a `reqwest::Client`, does not extend the 30 s. For more
    /// time, use [`with_timeout`](Self::with_timeout).
    pub fn new() -> Self {
        let budget = Arc::new(RetryBudget::new(BudgetConfig::default()).expect("the default is valid"));
        let stages = |total| {
            let policy = RetryPolicy::new(RetryConfig { total, ..RetryConfig::default() });
            Stages::new().retry(policy.expect("the default is valid").with_budget(budget.clone()))
        };
        // Without a deadline, the default `total` keeps `Retry-After` from holding a call for ever.
        let without_deadline = Pipelines::new(stages(None)).expect("these stages are valid");
        let layer = Self::with_stages(stages(Some(Duration::MAX))).expect("these stages are valid");
        Self { without_deadline: Some(without_deadline), ..layer }
    }

    /// Like [`new`](Self::new), but `limit` covers all attempts and the response body, also for gRPC calls.
    ///
    /// A `grpc-timeout` or the timeout of a reqwest request replaces the limit.
    ///
    /// # Errors
    ///
    /// [`InvalidConfig`] unless `limit` is between 1 ms and a day.
    pub fn with_timeout(limit: Duration) -> Result<Self, InvalidConfig> {
        let is_valid = (Duration::from_millis(1)..=Duration::from_secs(24 * 3600)).contains(&limit);
        InvalidConfig::require(is_valid, "limit", format_args!("{limit:?}"), "1 ms to a day")?;
        Ok(Self { limit: Some(limit), ..Self::new() })
    }

    /// Adds stages to each attempt, such as a circuit breaker, an attempt timeout or a hedge. The layer keeps
    /// its retries, its retry budget and its time limit.
    ///
    /// ```
    /// use std::sync::Arc;
    /// use quorate_resilience::http_middleware::ClientLayer;
    /// use quorate_resilience::{Breaker, Stages};
    ///
    /// let breaker = Arc::new(Breaker::new(Default::default())?);
    /// let layer = ClientLayer::new().add_stages(Stages::new().breaker(breaker))?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// A circuit breaker counts a call that reaches the layer's time limit as a failure. It does not count a
    /// request's own timeout. The notes of [`with_stages`](Self::with_stages) on hedges and on
    /// [`Stages::idempotent`] apply.
    ///
    /// # Errors
    ///
    /// [`StageError`] for a second retry stage, a timeout that is not below the layer's limit, or otherwise
    /// invalid stages.
    #[doc(alias("circuit breaker", "with_breaker"))]
    pub fn add_stages(mut self, stages: Stages) -> Result<Self, StageError> {
        self.pipelines = self.pipelines.followed_by(&stages)?;
        if let Some(without_deadline) = &self.without_deadline {
            self.without_deadline = Some(without_deadline.followed_by(&stages)?);
            let timeout = Stages::new().timeout(self.limit.unwrap_or(TIMEOUT));
            self.with_timeout_stage =
                Some(Pipelines::new(timeout.followed_by(self.pipelines.stages.clone()))?);
        }
        Ok(self)
    }

    /// Creates a layer that has only your stages, for example for another retry policy or for no retries. To
    /// keep the defaults, use [`add_stages`](Self::add_stages).
    ///
    /// The stages replace all defaults. A timeout that is the first stage also covers the response body. A
    /// timeout after the retry stage cancels its attempt. A hedge stage applies only to reads: GET, HEAD and
    /// what [`read_only_if`](ReplayLayer::read_only_if) declares.
    ///
    /// Leave out [`Stages::idempotent`], which the layer decides for each request. With it, POST and PATCH
    /// requests are retried too.
    ///
    /// # Errors
    ///
    /// [`StageError`] if the stages are invalid.
    pub fn with_stages(stages: Stages) -> Result<Self, StageError> {
        Ok(Self {
            limit: stages.outermost_timeout(),
            pipelines: Pipelines::new(stages)?,
            without_deadline: None,
            with_timeout_stage: None,
            classify: ByStatus::classify,
            #[cfg(feature = "reqwest")]
            is_direct: false,
        })
    }

    /// Replaces the [`Classifier`], which decides which responses are failures.
    #[must_use]
    pub fn classify_with(self, classify: Classifier) -> Self {
        Self { classify, ..self }
    }

    /// Declares that the inner reqwest client sends each request at most once: it has
    /// `redirect::Policy::none()`, no `retry` policy of yours, and no middleware that sends other requests.
    ///
    /// A failure to connect is then [not done](crate::Outcome::NotDone), so a POST is retried after it. By
    /// default its outcome is unknown. If the declaration is false, a delivered POST can be sent again.
    #[cfg(feature = "reqwest")]
    #[must_use]
    pub fn assume_no_redirects_or_retries(self) -> Self {
        Self { is_direct: true, ..self }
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
