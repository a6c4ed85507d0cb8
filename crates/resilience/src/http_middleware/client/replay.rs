//! One request through the layer: its pipeline, its limits and its attempts.

use std::fmt;
use std::task::{Context, Poll};
use std::time::Duration;

use http::request::Parts;
use http::{Request, Response};
use http_body::Body;
use quorate_core::{Outcome, Time};
use tokio::time::{Instant, sleep};
use tower_layer::Layer;
use tower_service::Service;

use super::body::Replay;
use super::deadline_body::{DeadlineBody, Timer};
use super::error::{Summary, timed_out};
use super::{
    BoxError, BoxFuture, ClientError, ClientLayer, REPLAY_LIMIT, ReplayBody, TIMEOUT, TriedBackends, proof,
};
use crate::caller::Caller;
use crate::clock::{Clock, TokioClock};
use crate::http_middleware::{Classifier, GuardedBody};
use crate::pipeline::{CallError, CallErrorKind, Judge, Verdict};
use crate::retry::Failure;
use crate::timeout::Deadline;

/// A [`ClientLayer`] for any request body, created by [`ClientLayer::with_body`]. `B` is the inner client's
/// body type.
///
/// A body is recorded while it is sent. Once it exceeds the [`limit`](Self::limit), the request is no longer
/// retried. A `grpc-timeout` header is the deadline of the whole call. A concurrency limit among the stages
/// counts a request until its response body ends.
pub struct ReplayLayer<B> {
    layer: ClientLayer,
    wrap: fn(ReplayBody) -> B,
    limit: usize,
    is_idempotent: fn(&Parts) -> bool,
    is_read_only: fn(&Parts) -> bool,
}

impl<B> ReplayLayer<B> {
    pub(super) fn new(layer: ClientLayer, wrap: fn(ReplayBody) -> B) -> Self {
        Self { layer, wrap, limit: REPLAY_LIMIT, is_idempotent: |_| false, is_read_only: |_| false }
    }

    /// Sets how many bytes of each request body are kept for retries. Default: 1 MiB.
    #[must_use]
    pub fn limit(self, bytes: usize) -> Self {
        Self { limit: bytes, ..self }
    }

    /// Declares more requests safe to repeat, such as a gRPC method that overwrites a record.
    #[must_use]
    pub fn idempotent_if(self, is_idempotent: fn(&Parts) -> bool) -> Self {
        Self { is_idempotent, ..self }
    }

    /// Declares that more requests than GET and HEAD only read, such as some gRPC methods. They are
    /// idempotent, and a hedge stage applies to them.
    #[must_use]
    pub fn read_only_if(self, is_read_only: fn(&Parts) -> bool) -> Self {
        Self { is_read_only, ..self }
    }
}

impl<S, B> Layer<S> for ReplayLayer<B> {
    type Service = ReplayService<S, B>;

    fn layer(&self, inner: S) -> Self::Service {
        ReplayService { inner, layer: self.clone() }
    }
}

/// The tower service created by [`ReplayLayer`].
pub struct ReplayService<S, B> {
    inner: S,
    layer: ReplayLayer<B>,
}

impl<S, B: 'static, Out: Body + Send + 'static> ReplayService<S, B>
where
    S: Service<Request<B>, Response = Response<Out>, Error: Into<BoxError>, Future: Send>,
    S: Clone + Send + 'static,
{
    /// The inner service must be ready. `request_timeout` is that of a reqwest request.
    pub(super) fn send(
        &mut self,
        mut parts: Parts,
        body: Replay,
        request_timeout: Option<Duration>,
    ) -> BoxFuture<Result<Response<DeadlineBody<GuardedBody<Out>>>, ClientError>> {
        let ReplayLayer { layer, wrap, is_idempotent, is_read_only, .. } = &self.layer;
        let is_grpc = proof::is_grpc(&parts.headers);
        let own_limit = proof::grpc_timeout(&parts.headers).or(request_timeout);
        let limit = own_limit.or(layer.limit);
        let (pipelines, head_limit) = match (&layer.without_deadline, &layer.with_timeout_stage) {
            // A gRPC call may be a quiet stream, so it has no default limit.
            (Some(without_deadline), _) if is_grpc && limit.is_none() => (without_deadline, None),
            (_, Some(with_timeout_stage)) if own_limit.is_none() => (with_timeout_stage, None),
            (Some(_), _) => (&layer.pipelines, limit.or(Some(TIMEOUT))),
            // The user's stages enforce their own timeout, so that their circuit breaker counts it.
            (None, _) => (&layer.pipelines, own_limit),
        };
        let pipeline = if proof::is_read(&parts.method) || is_read_only(&parts) {
            &pipelines.read
        } else if proof::is_idempotent(&parts.method, &parts.headers) || is_idempotent(&parts) {
            &pipelines.idempotent_write
        } else {
            &pipelines.other_write
        };
        let now = TokioClock::new().now();
        let deadline = head_limit.map(|limit| Deadline::after(now, limit)).unwrap_or_default();
        let start = Instant::now();
        parts.extensions.insert(TriedBackends::default());

        let context = move |_: Time, _: &Request<Replay>| (Caller::default(), deadline);
        let judge = ByAttempt { body: body.clone(), classify: layer.classify };
        let clone = self.inner.clone();
        let attempts = Attempts { inner: std::mem::replace(&mut self.inner, clone), wrap: *wrap, deadline };
        let layer = pipeline.clone().classify(judge).with_context(context).until_body_ends();
        let call = layer.layer(attempts).call(Request::from_parts(parts, body.clone()));
        Box::pin(async move {
            let response = call.await.map_err(|error| explain(error, is_grpc))?;
            let timer = limit.map(|limit| Timer {
                expiry: Box::pin(sleep(limit.saturating_sub(start.elapsed()))),
                limit,
                attempts: body.attempts(),
                is_grpc,
            });
            Ok(response.map(|body| DeadlineBody::new(body, timer)))
        })
    }
}

impl<S, In, B: 'static, Out: Body + Send + 'static> Service<Request<In>> for ReplayService<S, B>
where
    S: Service<Request<B>, Response = Response<Out>, Error: Into<BoxError>, Future: Send>,
    S: Clone + Send + 'static,
    In: Body<Error: Into<BoxError>> + Send + 'static,
{
    type Response = Response<DeadlineBody<GuardedBody<Out>>>;
    type Error = ClientError;
    type Future = BoxFuture<Result<Response<DeadlineBody<GuardedBody<Out>>>, ClientError>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), ClientError>> {
        self.inner.poll_ready(cx).map_err(|error| Summary::not_started(false).because(error))
    }

    fn call(&mut self, request: Request<In>) -> Self::Future {
        let (parts, body) = request.into_parts();
        self.send(parts, Replay::new(body, self.layer.limit), None)
    }
}

fn explain(error: CallError<Failed>, is_grpc: bool) -> ClientError {
    let summary = Summary {
        outcome: error.outcome(),
        attempts: error.attempts(),
        not_retried: error.not_retried(),
        is_timeout: error.is_timeout()
            || matches!(error.kind(), CallErrorKind::Rejected { stage: "deadline", .. }),
        is_grpc,
    };
    summary.because(match error.into_kind() {
        CallErrorKind::Failed(failed) => failed.error,
        CallErrorKind::Rejected { rejected, .. } => rejected.into(),
        CallErrorKind::TimedOut { after } => timed_out(after),
        CallErrorKind::BadAnswer => "the response was classified as a failure".into(),
    })
}

/// Gives each attempt its body.
struct Attempts<S, B> {
    inner: S,
    wrap: fn(ReplayBody) -> B,
    /// The caller's. An attempt's own deadline is not sent, because the server would apply it to a response
    /// stream.
    deadline: Deadline,
}

struct Failed {
    error: BoxError,
    failure: Failure,
}

impl<S, B: 'static, Out> Service<Request<Replay>> for Attempts<S, B>
where
    S: Service<Request<B>, Response = Response<Out>, Error: Into<BoxError>, Future: Send + 'static>,
{
    type Response = Response<Out>;
    type Error = Failed;
    type Future = BoxFuture<Result<Response<Out>, Failed>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Failed>> {
        let failure = Failure::new(Outcome::NotDone);
        self.inner.poll_ready(cx).map_err(|error| Failed { error: error.into(), failure })
    }

    fn call(&mut self, request: Request<Replay>) -> Self::Future {
        let (parts, replay) = request.into_parts();
        let clock = TokioClock::new();
        let start = clock.now();
        let deadline = self.deadline;
        let is_direct = proof::is_native_grpc(&parts.headers);
        let (request, mut upload) = replay.request(parts, deadline.left(start));
        let response = self.inner.call(request.map(self.wrap));
        Box::pin(async move {
            let result: Result<_, BoxError> = response.await.map_err(Into::into);
            // tonic's channel and server time the call too, and report the expiry as `CANCELLED`.
            if deadline.is_past(clock.now()) {
                return Err(Failed {
                    error: timed_out(clock.now().since(start)),
                    failure: Failure::timeout(),
                });
            }
            let response =
                result.map_err(|error| Failed { failure: upload.classify(&*error, is_direct), error })?;
            upload.answered();
            Ok(response)
        })
    }
}

#[derive(Clone)]
struct ByAttempt {
    body: Replay,
    classify: Classifier,
}

impl<B> Judge<Response<B>, Failed> for ByAttempt {
    fn judge(&self, result: &Result<Response<B>, Failed>) -> Verdict {
        let verdict = match result {
            Ok(response) => (self.classify)(response.status(), response.headers()),
            Err(_) if self.body.has_failed() => Verdict::IGNORE,
            // After the inner client's timeout, a slow server still has the request, and a retry would add
            // to its load.
            Err(failed) if failed.failure.is_timeout() || proof::is_rejected_handshake(&*failed.error) => {
                Verdict::Failure(failed.failure.made_permanent())
            }
            Err(failed) => Verdict::Failure(failed.failure),
        };
        match verdict {
            Verdict::Failure(failure) if !self.body.is_replayable() => {
                Verdict::Failure(failure.made_permanent())
            }
            verdict => verdict,
        }
    }
}

impl<B> Clone for ReplayLayer<B> {
    fn clone(&self) -> Self {
        Self { layer: self.layer.clone(), ..*self }
    }
}

impl<S: Clone, B> Clone for ReplayService<S, B> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone(), layer: self.layer.clone() }
    }
}

impl<S: Clone, B> Clone for Attempts<S, B> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone(), ..*self }
    }
}

impl<B> fmt::Debug for ReplayLayer<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReplayLayer").field("limit", &self.limit).finish_non_exhaustive()
    }
}

impl<S: fmt::Debug, B> fmt::Debug for ReplayService<S, B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReplayService").field("inner", &self.inner).field("layer", &self.layer).finish()
    }
}
