//! Retries for requests whose bodies are not `Clone`.

use std::fmt;
use std::task::{Context, Poll};
use std::time::Duration;

use http::request::Parts;
use http::{Request, Response};
use http_body::Body;
use quorate_core::{Outcome, Time};
use tower_layer::Layer;
use tower_service::Service;

use super::body::Replay;
use super::error::{Summary, timed_out};
use super::{
    BoxError, BoxFuture, ClientError, ClientLayer, REPLAY_LIMIT, ReplayBody, Routed, TIMEOUT,
    is_rejected_by_all, proof,
};
use crate::caller::Caller;
use crate::clock::{Clock, TokioClock};
use crate::http_middleware::{Classifier, GuardedBody};
use crate::pipeline::{CallError, CallErrorKind, Judge, Verdict};
use crate::retry::Failure;
use crate::route::Route;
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
    /// The inner service must be ready. `request_timeout` is that of a reqwest request, which covers all
    /// attempts.
    pub(super) fn send(
        &mut self,
        parts: Parts,
        body: Replay,
        request_timeout: Option<Duration>,
    ) -> BoxFuture<Result<Response<GuardedBody<Out>>, ClientError>> {
        let ReplayLayer { layer, wrap, is_idempotent, .. } = &self.layer;
        let is_declared = is_idempotent(&parts);
        let is_idempotent = is_declared || proof::is_idempotent(&parts.method, &parts.headers);
        let is_read = proof::is_read(&parts.method, &parts.headers, is_declared);
        let is_grpc = proof::is_grpc(&parts.headers);
        // Setting the default limit must not cut a request that has a longer timeout of its own.
        let yields_to_request = layer.limit == Some(TIMEOUT) && request_timeout.is_some();
        let layer_limit = if yields_to_request { None } else { layer.limit };
        let mut limit = proof::grpc_timeout(&parts.headers).or(layer_limit);
        if let Some(timeout) = request_timeout {
            limit = Some(limit.map_or(timeout, |limit| limit.min(timeout)));
        }
        let mut pipelines = &layer.pipelines;
        if let Some(defaults) = &layer.defaults {
            // A gRPC call may be a quiet stream, so it has no default limit.
            let default = if is_grpc { None } else { Some(TIMEOUT) };
            limit = limit.or(default);
            pipelines = if limit.is_some() { &defaults.with_deadline } else { &defaults.without_deadline };
        }
        let now = TokioClock::new().now();
        let deadline = limit.map(|limit| Deadline::after(now, limit)).unwrap_or_default();
        let context = move |_: Time, _: &Request<Replay>| (Caller::default(), deadline);
        let route = layer.route(is_idempotent, is_read, limit);
        let judge = ByAttempt { body: body.clone(), route: route.clone(), classify: layer.classify };
        let clone = self.inner.clone();
        let inner =
            Routed { inner: std::mem::replace(&mut self.inner, clone), route, classify: layer.classify };
        let attempts = Attempts { inner, wrap: *wrap, deadline };
        let layer = pipelines.get(is_idempotent).classify(judge).with_context(context);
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
        self.inner.poll_ready(cx).map_err(|error| Failed { error, failure })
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
            let result = response.await;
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
    route: Route,
    classify: Classifier,
}

impl<B> Judge<Response<B>, Failed> for ByAttempt {
    fn judge(&self, result: &Result<Response<B>, Failed>) -> Verdict {
        let verdict = match result {
            Ok(response) => (self.classify)(response.status(), response.headers()),
            Err(_) if self.body.has_failed() => Verdict::IGNORE,
            Err(failed) if is_rejected_by_all(&failed.error, &self.route) => {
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

    fn balancer_route(&self) -> Option<Route> {
        Some(self.route.clone())
    }

    fn allows_hedge(&self) -> bool {
        // An upload that advances is not stuck.
        let delay = self.route.hedge_delay().unwrap_or_default();
        let is_uploading = self.body.last_frame().is_some_and(|last_frame| last_frame.elapsed() < delay);
        self.body.allows_hedge() && !is_uploading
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
