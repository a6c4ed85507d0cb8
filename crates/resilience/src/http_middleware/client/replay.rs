//! Retries for requests whose bodies are not `Clone`.

use std::fmt;
use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::Duration;

use http::request::Parts;
use http::{Request, Response};
use http_body::Body;
use quorate_core::{Outcome, Time};
use tokio::time::Instant;
use tower_layer::Layer;
use tower_service::Service;

use super::body::Replay;
use super::error::{Summary, timed_out};
use super::liveness::{CHECKED_WITHIN, Check, until_unresponsive};
use super::{
    ATTEMPT_TIMEOUT, BoxError, BoxFuture, ClientError, ClientLayer, REPLAY_LIMIT, ReplayBody, Routed,
    TIMEOUT, judge_response, proof,
};
use crate::http_middleware::{Classifier, GuardedBody};
use crate::route::Route;
use crate::{CallError, CallErrorKind, Caller, Clock, Deadline, Failure, Judge, TokioClock, Verdict};

/// A [`ClientLayer`] for any request body, created by [`ClientLayer::with_body`]. `B` is the inner client's body type.
///
/// A body is recorded while it is sent. Once it exceeds the [`limit`](Self::limit), the request is no longer retried. A
/// `grpc-timeout` header is the deadline of the whole call. A concurrency limit among the stages counts a request until its
/// response body ends.
pub struct ReplayLayer<B> {
    layer: ClientLayer,
    wrap: fn(ReplayBody) -> B,
    limit: usize,
    is_idempotent: fn(&Parts) -> bool,
}

impl<B> ReplayLayer<B> {
    pub(super) fn new(layer: ClientLayer, wrap: fn(ReplayBody) -> B) -> Self {
        Self { layer, wrap, limit: REPLAY_LIMIT, is_idempotent: |_| false }
    }

    /// Sets how many bytes of each request body are kept for retries. Default: 1 MiB.
    #[must_use]
    pub fn limit(self, bytes: usize) -> Self {
        Self { limit: bytes, ..self }
    }

    /// Declares more requests safe to repeat, such as gRPC methods that only read.
    #[must_use]
    pub fn idempotent_if(self, is_idempotent: fn(&Parts) -> bool) -> Self {
        Self { is_idempotent, ..self }
    }
}

impl<S, B> Layer<S> for ReplayLayer<B> {
    type Service = ReplayService<S, B>;

    fn layer(&self, inner: S) -> Self::Service {
        ReplayService { inner, layer: self.clone(), answered_at: Arc::default() }
    }
}

/// The tower service created by [`ReplayLayer`].
pub struct ReplayService<S, B> {
    inner: S,
    layer: ReplayLayer<B>,
    /// When a clone last got a response, in nanoseconds. Without a balancer, it is the only sign that the server runs.
    answered_at: Arc<AtomicU64>,
}

impl<S, B: 'static, Out: Body + Send + 'static> ReplayService<S, B>
where
    S: Service<Request<B>, Response = Response<Out>, Error: Into<BoxError>, Future: Send>,
    S: Clone + Send + 'static,
{
    /// The inner service must be ready. `inner_timeout` is its own limit for one attempt.
    pub(super) fn send(
        &mut self,
        parts: Parts,
        body: Replay,
        inner_timeout: Option<Duration>,
    ) -> BoxFuture<Result<Response<GuardedBody<Out>>, ClientError>> {
        let ReplayLayer { layer, wrap, is_idempotent, .. } = &self.layer;
        let is_idempotent = proof::is_idempotent(&parts.method, &parts.headers) || is_idempotent(&parts);
        let is_grpc = proof::is_grpc(&parts.headers);
        let mut limit = proof::grpc_timeout(&parts.headers).or(layer.limit);
        let inner_timeout = inner_timeout.filter(|timeout| *timeout > ATTEMPT_TIMEOUT);
        let without_timeouts = layer.without_timeouts.as_deref().and_then(|[with_limit, without_limit]| {
            limit.or(inner_timeout).map(|_| with_limit).or(is_grpc.then_some(without_limit))
        });
        if without_timeouts.is_some() {
            limit = limit.or(inner_timeout.map(|timeout| timeout.max(TIMEOUT)));
        }
        let now = TokioClock::new().now();
        let deadline = limit.map(|limit| Deadline::after(now, limit)).unwrap_or_default();
        let checked_until = match limit {
            _ if without_timeouts.is_none() => None,
            Some(_) => is_idempotent.then(|| now + CHECKED_WITHIN),
            None => Some(Time::MAX),
        };
        let moves_until = is_idempotent.then(|| limit.map_or(now + TIMEOUT, |_| Time::MAX));
        let context = move |_: Time, _: &Request<Replay>| (Caller::default(), deadline);
        let (clone, route) = (self.inner.clone(), Route::default());
        let judge = ByAttempt { body: body.clone(), route: route.clone(), classify: layer.classify };
        let inner = Routed { inner: std::mem::replace(&mut self.inner, clone), route };
        let attempts = Attempts {
            inner,
            wrap: *wrap,
            deadline,
            checked_until,
            moves_until,
            answered_at: self.answered_at.clone(),
        };
        let layer = without_timeouts
            .unwrap_or(&layer.pipelines)
            .get(is_idempotent)
            .judged(judge)
            .with_context(context);
        let call = layer.until_body_ends().layer(attempts).call(Request::from_parts(parts, body));
        Box::pin(async move { call.await.map_err(|error| explain(error, is_grpc)) })
    }
}

impl<S, In, B: 'static, Out: Body + Send + 'static> Service<Request<In>> for ReplayService<S, B>
where
    S: Service<Request<B>, Response = Response<Out>, Error: Into<BoxError>, Future: Send>,
    S: Clone + Send + 'static,
    In: Body<Error: Into<BoxError>> + Send + 'static,
{
    type Response = Response<GuardedBody<Out>>;
    type Error = ClientError;
    type Future = BoxFuture<Result<Response<GuardedBody<Out>>, ClientError>>;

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
    inner: Routed<S>,
    wrap: fn(ReplayBody) -> B,
    /// The caller's. An attempt's own deadline is not sent, because the server would apply it to a response stream.
    deadline: Deadline,
    /// An attempt that begins before then gets liveness checks.
    checked_until: Option<Time>,
    /// Until then, the retry policy would repeat an attempt that fails a check.
    moves_until: Option<Time>,
    answered_at: Arc<AtomicU64>,
}

struct Failed {
    error: BoxError,
    failure: Failure,
}

impl<S, B: 'static, Out> Service<Request<Replay>> for Attempts<S, B>
where
    S: Service<Request<B>, Response = Response<Out>, Error: Into<BoxError>, Future: Send + 'static>,
    S: Clone + Send + 'static,
{
    type Response = Response<Out>;
    type Error = Failed;
    type Future = BoxFuture<Result<Response<Out>, Failed>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Failed>> {
        let failure = Failure::new(Outcome::NotDone);
        self.inner.poll_ready(cx).map_err(|error| Failed { error, failure })
    }

    fn call(&mut self, request: Request<Replay>) -> Self::Future {
        let (parts, replay) = request.into_parts();
        let clock = TokioClock::new();
        let (start, deadline, wrap, moves_until) = (clock.now(), self.deadline, self.wrap, self.moves_until);
        let is_direct = proof::is_native_grpc(&parts.headers);
        let check = (self.checked_until > Some(start)).then(|| Check::beside(&parts));
        let (request, mut upload) = replay.request(parts, deadline.left(start));
        let response = self.inner.call(request.map(wrap));
        let server = check.map(|check| (check, self.inner.clone()));
        let answered_at = self.answered_at.clone();
        Box::pin(async move {
            let result = {
                let (upload, answered_at) = (&upload, &answered_at);
                let mut frozen = pin!(async move {
                    let Some((check, server)) = server else { return pending().await };
                    let (limit, route) = (deadline.left(start), server.route.clone());
                    let may_move = || moves_until > Some(clock.now()) && replay.is_replayable();
                    let is_suspect = |since: Instant| {
                        let any = || {
                            clock.now().since(Time::from_nanos(answered_at.load(Relaxed))) < since.elapsed()
                        };
                        !route.has_answered_within(since.elapsed()).unwrap_or_else(any)
                            && (limit.is_none() || may_move() && route.has_alternative())
                    };
                    let ask = move || is_answered(server.clone(), check.request().0, wrap);
                    let moves = || route.record_unresponsive(may_move());
                    until_unresponsive(limit, upload, is_suspect, ask, moves).await;
                });
                let mut response = pin!(response);
                poll_fn(|cx| {
                    // The response comes last, because `Balance` takes a request that is dropped after another has
                    // completed for the loser of a hedge.
                    let verdict = frozen.as_mut().poll(cx).map(|()| None);
                    let result = response.as_mut().poll(cx).map(Some);
                    if result.is_ready() { result } else { verdict }
                })
                .await
            };
            // tonic's channel and server time the call too, and report the expiry as `CANCELLED`.
            let Some(result) = result.filter(|_| !deadline.is_past(clock.now())) else {
                return Err(Failed {
                    error: timed_out(clock.now().since(start)),
                    failure: Failure::timeout(),
                });
            };
            let response =
                result.map_err(|error| Failed { failure: upload.classify(&*error, is_direct), error })?;
            upload.answered();
            answered_at.store(clock.now().as_nanos(), Relaxed);
            Ok(response)
        })
    }
}

async fn is_answered<S: Service<Request<B>, Error: Into<BoxError>>, B>(
    mut server: Routed<S>,
    request: Request<ReplayBody>,
    wrap: fn(ReplayBody) -> B,
) -> bool {
    server.route = server.route.to_same_backend();
    if poll_fn(|cx| server.poll_ready(cx)).await.is_err() {
        return false;
    }
    let response = server.call(request.map(wrap));
    response.await.is_ok()
}

#[derive(Clone)]
struct ByAttempt {
    body: Replay,
    route: Route,
    classify: Classifier,
}

impl<B> Judge<Response<B>, Failed> for ByAttempt {
    fn judge(&self, result: &Result<Response<B>, Failed>) -> Verdict {
        let verdict = match result {
            Ok(response) => judge_response(response, self.classify, &self.route),
            Err(_) if self.body.has_failed() => Verdict::Neither,
            Err(failed) => Verdict::Failure(failed.failure),
        };
        match verdict {
            Verdict::Failure(failure) if !self.body.is_replayable() => {
                Verdict::Failure(failure.made_permanent())
            }
            verdict => verdict,
        }
    }

    fn balancer_route(&self) -> Option<Route> {
        Some(self.route.clone())
    }
}

impl<B> Clone for ReplayLayer<B> {
    fn clone(&self) -> Self {
        Self { layer: self.layer.clone(), ..*self }
    }
}

impl<S: Clone, B> Clone for ReplayService<S, B> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone(), layer: self.layer.clone(), answered_at: self.answered_at.clone() }
    }
}

impl<S: Clone, B> Clone for Attempts<S, B> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone(), answered_at: self.answered_at.clone(), ..*self }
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
