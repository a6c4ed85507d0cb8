//! One request: its limits, and its attempts.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::request::Parts;
use http::{Response, Version};
use quorate_resilience::http_middleware::internal::{self, Replay, Summary};
use quorate_resilience::{Failure, NoRetry, Outcome};
use quorate_ring::KeyHash;
use tokio::time::{Instant, timeout_at};

use super::attempt::Failed;
use super::endpoint::Dialer;
use super::{ClientConfig, ClientError, Endpoint, ResponseBody};
use crate::Tried;
use crate::retry::{Retrier, Retries};

pub(super) struct Shared {
    pub(super) retrier: Retrier<Endpoint>,
    pub(super) dialer: Arc<Dialer>,
    pub(super) is_idempotent: fn(&Parts) -> bool,
    pub(super) key: fn(&Parts) -> Option<KeyHash>,
    pub(super) is_http2_only: bool,
    /// Whether an empty backend list means that discovery's first list has yet to arrive.
    pub(super) is_starting: Arc<AtomicBool>,
}

/// What all attempts of a request share.
pub(super) struct Call<'a> {
    pub(super) shared: &'a Shared,
    pub(super) config: &'a ClientConfig,
    pub(super) retries: Retries<'a, Endpoint>,
    pub(super) head: Parts,
    pub(super) body: Replay,
    pub(super) is_idempotent: bool,
    pub(super) is_grpc: bool,
    pub(super) start: Instant,
    /// The caller's own deadline, from `grpc-timeout` or a reqwest request's timeout.
    pub(super) caller_deadline: Option<Instant>,
    /// Whether any attempt may have reached a server.
    pub(super) was_sent: bool,
    pub(super) attempts: u32,
}

impl Shared {
    /// `limit` is the request's own timeout.
    pub(super) fn send(
        self: Arc<Self>,
        mut head: Parts,
        body: Replay,
        limit: Option<Duration>,
    ) -> impl Future<Output = Result<Response<ResponseBody>, ClientError>> {
        let (start, is_grpc) = (Instant::now(), internal::is_grpc(&head.headers));
        // A forwarded request has the version of its caller's connection, which says nothing about the backends.
        head.version = if self.is_http2_only || is_grpc { Version::HTTP_2 } else { Version::HTTP_11 };
        let limit = internal::grpc_timeout(&head.headers).or(limit);
        async move {
            let is_idempotent =
                internal::is_idempotent(&head.method, &head.headers) || (self.is_idempotent)(&head);
            let mut tried = Tried::new();
            tried.key = (self.key)(&head);
            self.dialer
                .check_scheme(&mut head.uri)
                .map_err(|problem| Summary::not_started(is_grpc).because(problem))?;
            let mut call = Call {
                shared: &self,
                config: &self.dialer.config,
                retries: self.retrier.begin(tried),
                head,
                body,
                is_idempotent,
                is_grpc,
                start,
                caller_deadline: limit.and_then(|limit| start.checked_add(limit)),
                was_sent: false,
                attempts: 0,
            };
            call.run().await
        }
    }
}

impl Call<'_> {
    /// The time by which the response head must arrive. For a gRPC call without a limit, it stays ahead of the clock.
    pub(super) fn deadline(&self) -> Instant {
        match self.caller_deadline {
            Some(deadline) => deadline,
            None if self.is_grpc && !self.config.chosen.timeout => Instant::now() + self.config.timeout,
            None => self.body.last_frame().unwrap_or(self.start) + self.config.timeout,
        }
    }

    /// How long a backend may be silent. The default yields to the caller's deadline.
    pub(super) fn attempt_timeout(&self) -> Duration {
        let limit = self.caller_deadline.filter(|_| !self.config.chosen.attempt_timeout);
        limit.map_or(Duration::ZERO, |deadline| deadline - self.start).max(self.config.attempt_timeout)
    }

    pub(super) fn may_repeat(&self, outcome: Outcome) -> bool {
        (self.is_idempotent || outcome == Outcome::NotDone) && self.body.is_replayable()
    }

    async fn run(&mut self) -> Result<Response<ResponseBody>, ClientError> {
        let balancer = self.shared.retrier.balancer();
        // A request that comes before discovery's first answer waits for it.
        if self.shared.is_starting.load(Ordering::Relaxed) && balancer.len() == 0 {
            let _ =
                timeout_at(self.deadline().min(self.start + self.config.attempt_timeout), balancer.ready())
                    .await;
        }
        let mut next = self.retries.pick();
        if self.deadline() <= Instant::now() {
            let cause = next.map_or_else(Into::into, |_| internal::timed_out(self.deadline() - self.start));
            return Err(Summary { is_timeout: true, ..Summary::not_started(self.is_grpc) }.because(cause));
        }
        loop {
            self.attempts += 1;
            let failed = match next {
                Ok(pick) => match self.attempt(pick).await {
                    Ok(response) => return Ok(response),
                    Err(failed) => failed,
                },
                Err(none) => Failed { result: Err(none.into()), failure: Failure::new(Outcome::NotDone) },
            };
            if let Err(reason) = self.retry(failed.failure).await {
                return self.give_up(failed, reason);
            }
            next = self.retries.pick();
        }
    }

    async fn retry(&mut self, failure: Failure) -> Result<(), NoRetry> {
        if self.body.is_replayable() {
            self.retries.retry(failure, self.is_idempotent, self.deadline()).await?;
        }
        // The upload may have gone on during the backoff.
        if self.body.is_replayable() { Ok(()) } else { Err(NoRetry::Once) }
    }

    fn give_up(&self, failed: Failed, reason: NoRetry) -> Result<Response<ResponseBody>, ClientError> {
        let summary = Summary {
            outcome: if self.was_sent { Outcome::Unknown } else { Outcome::NotDone },
            attempts: self.attempts,
            not_retried: Some(reason),
            is_timeout: failed.failure.is_timeout(),
            is_grpc: self.is_grpc,
        };
        let mut response = failed.result.map_err(|error| summary.because(error))?;
        response.body_mut().release_if_ended();
        Ok(response)
    }
}
