//! An attempt and its hedges: their timers, and what each result says about its backend.

use std::future::poll_fn;
use std::time::Duration;

use http::Response;
use http_body::Body;
use quorate_resilience::http_middleware::internal;
use quorate_resilience::route::hedge_delay;
use quorate_resilience::{Failure, Outcome, Verdict};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::attempt::{Attempt, OpenAttempts};
use super::body::{Broken, Terms};
use super::call::Call;
use super::transport::Incoming;
use super::{BoxError, Endpoint, ResponseBody};
use crate::pick::Pick;

/// An attempt that a retry might improve on.
pub(super) struct Failed {
    pub(super) result: Result<Response<ResponseBody>, BoxError>,
    pub(super) failure: Failure,
}

/// What follows an attempt that got no response.
enum AfterError {
    /// Its connection was stale, so the request goes to the same backend again.
    Resend(Pick<Endpoint>),
    Fail(Failed),
}

impl Call<'_> {
    /// Sends the request, and hedges it while it is slow. It fails when its last open attempt has.
    pub(super) async fn race(&mut self, pick: Pick<Endpoint>) -> Result<Response<ResponseBody>, Failed> {
        let mut open = OpenAttempts::default();
        open.push(self.send(pick));
        loop {
            let (attempt, result) = self.next_result(&mut open).await;
            let start = attempt.start;
            let failed = match result {
                Some(Ok(response)) => match self.receive(attempt, response).await {
                    Ok(response) => {
                        open.lose_to(start);
                        return Ok(response);
                    }
                    Err(failed) => failed,
                },
                no_response => match self.record_error(attempt, no_response.and_then(Result::err)) {
                    AfterError::Resend(pick) => {
                        self.attempts += 1;
                        open.push(self.send(pick));
                        continue;
                    }
                    AfterError::Fail(failed) => failed,
                },
            };
            let is_final_response = failed.result.is_ok() && failed.failure.is_permanent();
            if open.is_empty() || is_final_response {
                return Err(failed);
            }
            self.retries.hedge_failed(failed.failure);
        }
    }

    fn send(&self, pick: Pick<Endpoint>) -> Attempt {
        let mut head = self.head.clone();
        pick.address(&mut head);
        let start = Instant::now();
        let left = self.caller_deadline.map(|deadline| deadline.saturating_duration_since(start));
        let (request, upload) = self.body.request(head, left);
        let transport = pick.transport();
        let sending = transport.send(request);
        Attempt { pick, transport, upload, sending, start }
    }

    /// Waits until an attempt ends, and starts hedges meanwhile. The result is `None` after a timeout.
    async fn next_result(
        &mut self,
        open: &mut OpenAttempts,
    ) -> (Attempt, Option<Result<Response<Incoming>, BoxError>>) {
        loop {
            // Both timers move while the request body streams, so the end is checked again after each wait.
            let end = self.end_of(open.oldest());
            if end <= Instant::now() {
                return (open.take_oldest(), None);
            }
            let body = &self.body;
            let start = self.start;
            let earliest = |delay| body.is_replayable().then(|| body.last_frame().unwrap_or(start) + delay);
            tokio::select! {
                biased;
                (attempt, result) = poll_fn(|cx| open.poll_result(cx)) => {
                    // A tonic server times the call too, and reports the expiry as `CANCELLED`.
                    let is_expired = self.caller_deadline.is_some_and(|deadline| deadline <= Instant::now());
                    return (attempt, if is_expired { None } else { Some(result) });
                }
                () = sleep_until(end) => {}
                pick = self.retries.next_hedge_after(earliest) => {
                    open.reconnect_for(&pick);
                    self.attempts += 1;
                    open.push(self.send(pick));
                }
            }
        }
    }

    /// When the attempt is cancelled.
    fn end_of(&self, attempt: &Attempt) -> Instant {
        let Some(timeout) = self.config.user_attempt_timeout() else { return self.deadline() };
        let silent_since = attempt.upload.waiting_since(attempt.start).unwrap_or_else(Instant::now);
        self.deadline().min(silent_since + timeout)
    }

    /// Records an attempt that ended with `error`, or without one at a timeout.
    fn record_error(&mut self, mut attempt: Attempt, error: Option<BoxError>) -> AfterError {
        let is_direct = self.shared.dialer.is_direct || internal::is_native_grpc(&self.head.headers);
        let (failure, error) = match error {
            Some(error) => (attempt.upload.classify(&*error, is_direct), error),
            None => {
                attempt.abandon();
                (Failure::timeout(), internal::timed_out(attempt.start.elapsed()))
            }
        };
        let was_sent = failure.outcome() != Outcome::NotDone;
        self.was_sent |= was_sent;
        let is_callers_fault = failure.is_permanent()
            || self.body.has_failed()
            || attempt.upload.has_failed()
            || failure.is_timeout() && attempt.waits_for_caller();
        if is_callers_fault {
            attempt.pick.excuse();
        }
        if is_callers_fault || failure.is_timeout() && self.has_short_deadline_expired() {
            return AfterError::Fail(Failed { result: Err(error), failure });
        }
        let mut pick = attempt.pick;
        if was_sent {
            pick.reconnect(&attempt.transport);
        }
        let may_repeat = self.may_repeat(failure.outcome());
        if failure.is_timeout() || !pick.is_stale(&*error) {
            tracing::debug!(backend = pick.name(), %error, "an attempt failed");
            self.retries.record_failure(&mut pick, failure);
        } else if self.retries.record_stale(&mut pick, may_repeat) {
            return AfterError::Resend(pick);
        }
        let is_final = internal::is_rejected_handshake(&*error) && !self.retries.has_untried();
        let failure = if is_final { Failure::permanent(failure.outcome()) } else { failure };
        AfterError::Fail(Failed { result: Err(error), failure })
    }

    /// A caller's short deadline counts only as the backend's silence, as a timeout around the call would.
    fn has_short_deadline_expired(&self) -> bool {
        self.caller_deadline.is_some_and(|deadline| {
            deadline <= Instant::now() && deadline - self.start < self.config.attempt_timeout
        })
    }

    async fn receive(
        &mut self,
        attempt: Attempt,
        response: Response<Incoming>,
    ) -> Result<Response<ResponseBody>, Failed> {
        let Attempt { mut pick, mut upload, transport, .. } = attempt;
        self.was_sent = true;
        upload.answered();
        transport.note_version(response.version());
        pick.note_connection(&response);
        let verdict = self.retries.record_response(&mut pick, response.status(), response.headers());
        let length = response.body().size_hint().exact();
        let is_buffered = self.may_repeat(Outcome::Unknown)
            && length.is_some_and(|length| length <= self.config.response_buffer as u64);
        let idle_timeout = match length {
            Some(_) => self.body_silence_max(is_buffered),
            None => self.config.stream_idle_timeout,
        };
        let terms = Terms {
            idle_timeout: Some(idle_timeout).filter(|limit| !limit.is_zero()),
            deadline: self.caller_deadline,
            upload,
            attempts: self.attempts,
            is_grpc: self.is_grpc,
            classify: self.shared.retrier.classifier(),
        };
        let mut response = response.map(|incoming| ResponseBody::new(incoming, pick, terms));
        if let Verdict::Failure(failure) = verdict {
            return Err(Failed { result: Ok(response), failure });
        }
        response.body_mut().release_if_ended();
        if is_buffered {
            // At the deadline, the caller gets the body as it is.
            if let Ok(Err(Broken { error, is_timeout })) =
                timeout_at(self.deadline(), response.body_mut().buffer()).await
            {
                let failure = if is_timeout { Failure::timeout() } else { Failure::new(Outcome::Unknown) };
                return Err(Failed { result: Err(error), failure });
            }
        }
        Ok(response)
    }

    /// How long a response body of known length may stall.
    fn body_silence_max(&self, is_buffered: bool) -> Duration {
        let limit = self.limit().unwrap_or(self.config.timeout);
        match self.config.user_attempt_timeout() {
            Some(timeout) => timeout,
            // A short body that stalls must leave time for a retry.
            None if is_buffered && self.retries.has_attempts_left() => {
                hedge_delay(Some(limit), self.config.attempts)
            }
            None => limit,
        }
    }
}
