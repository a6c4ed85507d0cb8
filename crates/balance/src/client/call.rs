//! One request: the choice of backends, and the decision to retry.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::request::Parts;
use http::uri::Scheme;
use http::{Response, StatusCode, Version};
use quorate_resilience::http_middleware::internal::{self, Replay, Summary};
use quorate_resilience::{
    Attempts, Clock, Failure, Hint, NoRetry, Outcome, RetryBudget, RetryPolicy, Rng, Time, TokioClock,
};
use quorate_ring::KeyHash;
use tokio::time::{Instant, sleep, timeout_at};

use super::attempt::{Failed, Outgoing};
use super::{ClientConfig, ClientError, Endpoint, ResponseBody};
use crate::balancer::lock;
use crate::{Balancer, NoBackend, Pick, Tried};

pub(super) struct Shared {
    pub(super) balancer: Balancer<Endpoint>,
    pub(super) config: ClientConfig,
    /// The attempt limit and the backoff. `Call` decides on idempotence, the deadline and the budget.
    pub(super) policy: RetryPolicy,
    pub(super) budget: RetryBudget,
    pub(super) rng: Mutex<Rng>,
    pub(super) is_idempotent: fn(&Parts) -> bool,
    pub(super) key: fn(&Parts) -> Option<KeyHash>,
    pub(super) has_tls: bool,
    pub(super) is_http2_only: bool,
    /// Whether an empty backend list means that discovery's first list has yet to arrive.
    pub(super) is_starting: Arc<AtomicBool>,
}

pub(super) struct Call {
    shared: Arc<Shared>,
    request: Outgoing,
    tried: Tried,
    /// Backends whose response was a failure that the request itself may have caused.
    suspects: Vec<Pick<Endpoint>>,
    /// The `Retry-After` of a backend that was left for another.
    postponed: Option<Hint>,
}

/// How many failing backends a retry passes over in search of one that works.
const SKIPS_MAX: usize = 8;

impl Call {
    pub(super) fn new(shared: Arc<Shared>, mut head: Parts, body: Replay, limit: Option<Duration>) -> Self {
        let start = Instant::now();
        // A forwarded request has the version of its caller's connection, which says nothing about the backends.
        let is_http2 = shared.is_http2_only || internal::is_grpc(&head.headers);
        head.version = if is_http2 { Version::HTTP_2 } else { Version::HTTP_11 };
        let grpc_timeout =
            internal::grpc_deadline(Time::ZERO, &head.headers).and_then(|end| end.left(Time::ZERO));
        let is_idempotent =
            internal::is_idempotent(&head.method, &head.headers) || (shared.is_idempotent)(&head);
        let mut tried = Tried::new();
        tried.key = (shared.key)(&head);
        let caller_deadline = grpc_timeout.or(limit).and_then(|timeout| start.checked_add(timeout));
        let request =
            Outgoing { head, body, is_idempotent, start, caller_deadline, was_sent: false, attempts: 0 };
        Self { shared, request, tried, suspects: Vec::new(), postponed: None }
    }

    pub(super) async fn run(mut self) -> Result<Response<ResponseBody>, ClientError> {
        let shared = self.shared.clone();
        let is_grpc = internal::is_grpc(&self.request.head.headers);
        if !shared.has_tls && self.request.head.uri.scheme() == Some(&Scheme::HTTPS) {
            return Err(Summary::not_started(is_grpc).because("an https URI needs `Builder::tls`"));
        }
        let mut next = self.first_pick().await;
        let deadline = self.request.deadline(&shared.config);
        if deadline <= Instant::now() {
            let cause = next.map_or_else(Into::into, |_| internal::timed_out(deadline - self.request.start));
            return Err(Summary { is_timeout: true, ..Summary::not_started(is_grpc) }.because(cause));
        }
        let now = TokioClock::new().now();
        shared.budget.deposit(now);
        let mut attempts = None;
        loop {
            self.request.attempts += 1;
            let failed = match next {
                Ok(pick) => {
                    let id = pick.slot.id;
                    self.tried.insert(id);
                    match self.request.attempt(pick, &shared.config).await {
                        Ok(response) => {
                            self.suspects
                                .iter_mut()
                                .filter(|pick| pick.slot.id != id)
                                .for_each(Pick::failure);
                            return Ok(response);
                        }
                        Err(failed) => failed,
                    }
                }
                Err(none) => Failed::error(none.into(), Failure::new(Outcome::NotDone)),
            };
            let attempts =
                attempts.get_or_insert_with(|| shared.policy.begin(now, Time::MAX, lock(&shared.rng).fork()));
            next = match self.retry(attempts, &failed).await {
                Ok(next) => next,
                Err(reason) => return self.give_up(failed, reason, is_grpc),
            };
            if let (Ok(response), true) = (failed.result, failed.is_suspect) {
                self.suspects.extend(response.into_body().into_pick());
            }
        }
    }

    /// A request that comes before discovery's first answer waits for it.
    async fn first_pick(&mut self) -> Result<Pick<Endpoint>, NoBackend> {
        let Shared { balancer, config, is_starting, .. } = &*self.shared;
        let picked = balancer.pick_last_resort(&mut self.tried);
        if !matches!(picked, Err(NoBackend::Empty)) || !is_starting.load(Ordering::Relaxed) {
            return picked;
        }
        let end = self.request.deadline(config).min(Instant::now() + config.attempt_timeout);
        let _ = timeout_at(end, balancer.ready()).await;
        balancer.pick_last_resort(&mut self.tried)
    }

    /// Waits for the backoff, if there is one, and picks the next attempt's backend.
    async fn retry(
        &mut self,
        attempts: &mut Attempts<'_>,
        failed: &Failed,
    ) -> Result<Result<Pick<Endpoint>, NoBackend>, NoRetry> {
        let (clock, mut failure) = (TokioClock::new(), failed.failure);
        let status = failed.result.as_ref().ok().map(Response::status);
        self.check_repeatable(failure.outcome())?;
        let mut untried = self.pick_another(failed);
        // A 503's `Retry-After` is about that backend only.
        if untried.is_some()
            && status == Some(StatusCode::SERVICE_UNAVAILABLE)
            && matches!(failure.hint(), Some(Hint::After(_)))
        {
            self.postponed = failure.hint();
            failure = Failure::new(failure.outcome());
        } else if let (None, None, Some(hint)) = (&untried, failure.hint(), self.postponed) {
            failure = failure.with_hint(hint);
        }
        let backoff = attempts.retry(clock.now(), failure)?;
        let is_failover = untried.is_some() && !failed.is_throttled;
        let pause = if is_failover && failure.hint().is_none() { Duration::ZERO } else { backoff };
        if pause >= self.request.deadline(&self.shared.config).saturating_duration_since(Instant::now()) {
            return Err(NoRetry::Deadline);
        }
        let is_free = is_failover && untried.as_ref().is_some_and(|pick| !pick.has_just_failed());
        // Finding no backend has loaded none.
        if !is_free && !self.tried.is_empty() && !self.shared.budget.withdraw(clock.now()) {
            return Err(NoRetry::Budget);
        }
        if !pause.is_zero() {
            drop(untried);
            sleep(pause).await;
            self.check_repeatable(failure.outcome())?;
            untried = self.pick_another(failed);
        }
        Ok(untried.map_or_else(
            || {
                self.tried.clear();
                self.shared.balancer.pick_last_resort(&mut self.tried)
            },
            Ok,
        ))
    }

    fn check_repeatable(&self, outcome: Outcome) -> Result<(), NoRetry> {
        match (self.request.may_repeat(outcome), self.request.body.is_replayable()) {
            (true, _) => Ok(()),
            (false, true) => Err(NoRetry::Unknown),
            (false, false) => Err(NoRetry::Once),
        }
    }

    /// Picks an untried backend, preferring one that works.
    fn pick_another(&self, failed: &Failed) -> Option<Pick<Endpoint>> {
        let (balancer, mut tried) = (&self.shared.balancer, self.tried.clone());
        let mut failing = None;
        for pick in std::iter::from_fn(|| balancer.pick_untried(&mut tried).ok()).take(SKIPS_MAX) {
            if !pick.has_just_failed() {
                return Some(pick);
            }
            failing.get_or_insert(pick);
        }
        // A backend that is out of service may have recovered. After one bad response, a frozen one is not worth the wait.
        let is_worth_trying = |pick: &Pick<Endpoint>| {
            failed.result.is_err() || failed.keeps_failing || !failed.is_throttled && !pick.seems_frozen()
        };
        failing.or_else(|| {
            std::iter::from_fn(|| balancer.pick_last_resort(&mut tried).ok())
                .take(SKIPS_MAX)
                .find(is_worth_trying)
        })
    }

    fn give_up(
        &self,
        failed: Failed,
        reason: NoRetry,
        is_grpc: bool,
    ) -> Result<Response<ResponseBody>, ClientError> {
        let summary = Summary {
            outcome: if self.request.was_sent { Outcome::Unknown } else { Outcome::NotDone },
            attempts: self.request.attempts,
            not_retried: Some(reason),
            is_timeout: failed.failure.is_timeout(),
            is_grpc,
        };
        let mut response = failed.result.map_err(|error| summary.because(error))?;
        response.body_mut().release_if_ended();
        Ok(response)
    }
}
