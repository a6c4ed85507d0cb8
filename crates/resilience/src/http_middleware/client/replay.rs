//! Retries for requests whose bodies are not `Clone`.

use std::fmt;
use std::task::{Context, Poll};

use http::request::Parts;
use http::{Request, Response};
use http_body::Body;
use quorate_core::{Outcome, Time};
use tower_layer::Layer;
use tower_service::Service;

use super::body::Replay;
use super::error::{Summary, timed_out};
use super::{BoxError, BoxFuture, ClientError, ClientLayer, REPLAY_LIMIT, ReplayBody, proof};
use crate::http_middleware::{ByStatus, GuardedBody};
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
    /// The inner service must be ready.
    pub(super) fn send(
        &mut self,
        parts: Parts,
        body: Replay,
    ) -> BoxFuture<Result<Response<GuardedBody<Out>>, ClientError>> {
        let ReplayLayer { layer, wrap, is_idempotent, .. } = &self.layer;
        let is_idempotent = proof::is_idempotent(&parts.method, &parts.headers) || is_idempotent(&parts);
        let is_grpc = proof::is_grpc(&parts.headers);
        let deadline = proof::grpc_deadline(TokioClock::new().now(), &parts.headers).unwrap_or_default();
        let context = move |_: Time, _: &Request<Replay>| (Caller::default(), deadline);
        let clone = self.inner.clone();
        let attempts = Attempts { inner: std::mem::replace(&mut self.inner, clone), wrap: *wrap, deadline };
        let layer = layer.pipeline(is_idempotent).judged(ByAttempt(body.clone())).with_context(context);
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
        self.send(parts, Replay::new(body, self.layer.limit))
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
    /// The caller's. An attempt's own deadline is not sent, because the server would apply it to a response stream.
    deadline: Deadline,
}

struct Failed {
    error: BoxError,
    failure: Failure,
}

impl<S, B, Out> Service<Request<Replay>> for Attempts<S, B>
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
        let (mut parts, replay) = request.into_parts();
        let (body, mut upload) = replay.start();
        let clock = TokioClock::new();
        let (start, deadline) = (clock.now(), self.deadline);
        proof::update_grpc_timeout(start, deadline, &mut parts.headers);
        let response = self.inner.call(Request::from_parts(parts, (self.wrap)(body)));
        Box::pin(async move {
            let result = response.await.map_err(Into::into);
            // tonic's channel and server time the call too, and report the expiry as `CANCELLED`.
            if deadline.is_past(clock.now()) {
                return Err(Failed {
                    error: timed_out(clock.now().since(start)),
                    failure: Failure::timeout(),
                });
            }
            match result {
                Ok(response) => {
                    upload.answered();
                    Ok(response)
                }
                Err(error) => {
                    let outcome =
                        if upload.was_not_sent(&*error) { Outcome::NotDone } else { Outcome::Unknown };
                    Err(Failed { error, failure: Failure::new(outcome) })
                }
            }
        })
    }
}

#[derive(Clone)]
struct ByAttempt(Replay);

impl<B> Judge<Response<B>, Failed> for ByAttempt {
    fn judge(&self, result: &Result<Response<B>, Failed>) -> Verdict {
        let verdict = match result {
            Ok(_) => ByStatus.judge(result),
            Err(_) if self.0.has_failed() => Verdict::Neither,
            Err(failed) => Verdict::Failure(failed.failure),
        };
        match verdict {
            Verdict::Failure(failure) if !self.0.is_replayable() => {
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
        self.layer.layer(self.inner.clone())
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
