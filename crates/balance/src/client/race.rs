//! An attempt and its hedges: their timers, and what each result says about its backend.

use std::future::poll_fn;

use http::Response;
use http_body::Body;
use quorate_resilience::http_middleware::internal;
use quorate_resilience::{Failure, Outcome, Verdict};
use tokio::time::{Instant, sleep_until};

use super::attempt::{Attempt, Event, OpenAttempts, Reading};
use super::body::{Broken, Terms};
use super::call::Call;
use super::standing::{Race, Standing};
use super::transport::Incoming;
use super::{BoxError, Endpoint, ResponseBody};
use crate::pick::Pick;

/// An attempt that a retry might improve on.
pub(super) struct Failed {
    pub(super) result: Result<Response<ResponseBody>, BoxError>,
    pub(super) failure: Failure,
}

/// An attempt that has ended.
struct Finish {
    number: usize,
    /// `None` without a response.
    standing: Option<Standing>,
    result: Result<Response<ResponseBody>, Failed>,
}

impl Call<'_> {
    /// Sends the request, and hedges it while it is slow. It fails when no open attempt is left that could
    /// succeed.
    pub(super) async fn race(&mut self, pick: Pick<Endpoint>) -> Result<Response<ResponseBody>, Failed> {
        let mut race = Race::new();
        let mut open = OpenAttempts::default();
        open.push(self.send(pick, race.begin()));
        loop {
            let finish = match self.next_event(&mut open, &mut race).await {
                Event::Head(attempt, response) => self.on_head(attempt, response, &mut open),
                Event::Error(attempt, error) => Some(self.on_error(attempt, Some(error))),
                Event::TimedOut(attempt) => Some(self.on_error(attempt, None)),
                Event::Body(reading, result) => Some(on_body(reading, result)),
            };
            let Some(Finish { number, standing, result }) = finish else { continue };
            let failure = result.as_ref().err().map(|failed| failed.failure);
            if standing == Some(Standing::Decisive) && race.has_earlier(number) {
                self.retries.hedge_won();
            }
            if let Some(result) = race.end(number, standing, result) {
                open.lose_to(number);
                return result;
            }
            if let Some(failure) = failure {
                self.retries.hedge_failed(failure);
            }
        }
    }

    fn send(&self, pick: Pick<Endpoint>, number: usize) -> Attempt {
        let mut head = self.head.clone();
        pick.address(&mut head);
        let start = Instant::now();
        let left = self.caller_deadline.map(|deadline| deadline.saturating_duration_since(start));
        let (request, upload) = self.body.request(head, left);
        let transport = pick.transport();
        let sending = transport.send(request);
        Attempt { number, pick, transport, upload, sending, start }
    }

    /// Waits until an attempt advances or times out, and starts hedges meanwhile.
    async fn next_event<R>(&mut self, open: &mut OpenAttempts, race: &mut Race<R>) -> Event {
        loop {
            // Both timers move while the request body streams, so the end is checked again after each wait.
            let end = open.oldest().map_or_else(|| self.deadline(), |attempt| self.end_of(attempt));
            if end <= Instant::now() {
                return open.expire();
            }
            let body = &self.body;
            let start = self.start;
            let earliest = |delay| body.is_replayable().then(|| body.last_frame().unwrap_or(start) + delay);
            tokio::select! {
                biased;
                event = poll_fn(|cx| open.poll_event(cx)) => {
                    // A tonic server times the call too, and reports the expiry as `CANCELLED`.
                    let is_expired = self.caller_deadline.is_some_and(|deadline| deadline <= Instant::now());
                    return match event {
                        Event::Head(attempt, _) | Event::Error(attempt, _) if is_expired => Event::TimedOut(attempt),
                        event => event,
                    };
                }
                () = sleep_until(end) => {}
                pick = self.retries.next_hedge(earliest) => {
                    open.reconnect_for(&pick);
                    self.attempts += 1;
                    open.push(self.send(pick, race.begin()));
                }
            }
        }
    }

    /// When the attempt is cancelled.
    fn end_of(&self, attempt: &Attempt) -> Instant {
        let Some(timeout) = self.config.attempt_timeout else { return self.deadline() };
        let silent_since = attempt.upload.waiting_since(attempt.start).unwrap_or_else(Instant::now);
        self.deadline().min(silent_since + timeout)
    }

    fn on_error(&mut self, attempt: Attempt, error: Option<BoxError>) -> Finish {
        Finish { number: attempt.number, standing: None, result: Err(self.record_error(attempt, error)) }
    }

    /// Records an attempt that ended with `error`, or without one at a timeout.
    fn record_error(&mut self, mut attempt: Attempt, error: Option<BoxError>) -> Failed {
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
            return Failed { result: Err(error), failure };
        }
        let mut pick = attempt.pick;
        tracing::debug!(backend = pick.name(), error = %format_args!("{error:#}"), "an attempt failed");
        let was_pool_replaced = was_sent && !pick.reconnect(&attempt.transport);
        if was_pool_replaced && !failure.is_timeout() {
            // The connections of one pool often break together, as after a restart. That is one failure.
            pick.discard();
        } else {
            self.retries.record_failure(&mut pick, failure);
        }
        let is_final = internal::is_rejected_handshake(&*error) && !self.retries.has_untried();
        let failure = if is_final { Failure::permanent(failure.outcome()) } else { failure };
        Failed { result: Err(error), failure }
    }

    /// A caller's short deadline counts only as the backend's silence, as a timeout around the call would.
    fn has_short_deadline_expired(&self) -> bool {
        self.caller_deadline.is_some_and(|deadline| {
            deadline <= Instant::now() && deadline - self.start < self.config.patience()
        })
    }

    /// Returns `None` if the attempt goes on, to read a short body.
    fn on_head(
        &mut self,
        attempt: Attempt,
        response: Response<Incoming>,
        open: &mut OpenAttempts,
    ) -> Option<Finish> {
        let Attempt { number, mut pick, mut upload, transport, .. } = attempt;
        self.was_sent = true;
        upload.answered();
        transport.note_version(response.version());
        pick.note_response();
        let verdict = self.retries.record_response(&mut pick, response.status(), response.headers());
        let standing = Standing::of(verdict, response.status(), response.headers());
        let length = response.body().size_hint().exact();
        let is_buffered = self.may_repeat(Outcome::Unknown)
            && length.is_some_and(|length| length <= self.config.response_buffer as u64);
        let limit = self.limit().unwrap_or(self.config.head_timeout());
        let idle_timeout = match length {
            Some(_) => self.config.attempt_timeout.unwrap_or(limit),
            None => self.config.stream_idle_timeout,
        };
        let terms = Terms {
            idle_timeout: Some(idle_timeout).filter(|limit| !limit.is_zero()),
            deadline: self.fixed_deadline(),
            limit,
            upload,
            attempts: self.attempts,
            is_grpc: self.is_grpc,
            classify: self.shared.retrier.classifier(),
        };
        let mut response = response.map(|incoming| ResponseBody::new(incoming, pick, terms));
        if let Verdict::Failure(failure) = verdict {
            let result = Err(Failed { result: Ok(response), failure });
            return Some(Finish { number, standing: Some(standing), result });
        }
        response.body_mut().release_if_ended();
        if is_buffered && !response.body().is_end_stream() {
            open.push_reading(Reading { number, transport, response, standing });
            return None;
        }
        Some(Finish { number, standing: Some(standing), result: Ok(response) })
    }
}

fn on_body(reading: Reading, result: Result<(), Broken>) -> Finish {
    let Reading { number, response, standing, .. } = reading;
    let Err(Broken { error, is_timeout }) = result else {
        return Finish { number, standing: Some(standing), result: Ok(response) };
    };
    let failure = if is_timeout { Failure::timeout() } else { Failure::new(Outcome::Unknown) };
    Finish { number, standing: None, result: Err(Failed { result: Err(error), failure }) }
}
