//! One attempt: a request to one backend, its timeouts, and what the result says about that backend.

use std::future::{pending, poll_fn};
use std::sync::Arc;

use http::Response;
use http_body::Body;
use quorate_resilience::http_middleware::internal::{self, CHECKED_WITHIN, Upload};
use quorate_resilience::{Clock, Failure, Outcome, Verdict};
use tokio::time::{Instant, timeout_at};

use super::body::{Broken, Terms};
use super::call::Call;
use super::transport::{Incoming, Sending, Transport};
use super::{BoxError, Endpoint, ResponseBody};
use crate::pick::{Pick, Slot};

/// An attempt that a retry might improve on.
pub(super) struct Failed {
    pub(super) result: Result<Response<ResponseBody>, BoxError>,
    pub(super) failure: Failure,
}

/// A wait for a response head. The balancer counts an abandoned wait as the backend's silence.
struct Waiting<'a> {
    pick: &'a mut Pick<Endpoint>,
    upload: &'a Upload,
    transport: &'a Arc<Transport>,
    /// When the wait began. `None` once it has a result.
    start: Option<Instant>,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        // A backend that waits for the caller's body is not silent.
        if self.upload.waiting_since(Instant::now()).is_none() {
            self.pick.excuse();
        } else if let Some(start) = self.start {
            self.pick.note_abandoned(self.transport, start.elapsed());
        }
    }
}

impl Call<'_> {
    pub(super) async fn attempt(
        &mut self,
        mut pick: Pick<Endpoint>,
    ) -> Result<Response<ResponseBody>, Failed> {
        loop {
            let (mut head, transport) = (self.head.clone(), pick.transport());
            if pick.needs_version(&head, &transport) {
                let halfway = Instant::now() + self.deadline().saturating_duration_since(Instant::now()) / 2;
                Box::pin(pick.learn_version(&head, &transport, halfway)).await;
            }
            pick.address(&mut head, &transport);
            let start = Instant::now();
            let checked = self.checks_liveness().then(|| pick.slot.clone());
            let left = self.caller_deadline.map(|deadline| deadline.saturating_duration_since(start));
            let (request, upload) = self.body.request(head, left);
            let mut sending = transport.send(request);
            let frozen = async {
                let Some(slot) = &checked else { return pending().await };
                Box::pin(self.until_frozen(slot, &transport, &upload)).await;
            };
            let waiting =
                Waiting { pick: &mut pick, upload: &upload, transport: &transport, start: Some(start) };
            let (result, is_frozen) = tokio::select! {
                biased;
                result = self.wait(&mut sending, waiting) => (result, false),
                () = frozen => (None, true),
            };
            let is_direct = self.shared.dialer.is_direct || internal::is_native_grpc(&self.head.headers);
            let (failure, error) = match result {
                Some(Ok(response)) => {
                    self.was_sent = true;
                    transport.note_answer(response.version());
                    return self.receive(response, upload, pick).await;
                }
                Some(Err(error)) => (upload.classify(&*error, is_direct), error),
                None => (Failure::timeout(), internal::timed_out(start.elapsed())),
            };
            self.was_sent |= failure.outcome() != Outcome::NotDone;
            // A caller's short deadline counts only as silence, as its own timeout would.
            let is_short =
                |deadline| deadline <= Instant::now() && deadline - self.start < self.config.attempt_timeout;
            let is_up_to_caller =
                upload.waiting_since(self.start).is_none() || self.caller_deadline.is_some_and(is_short);
            if self.body.has_failed() || failure.is_timeout() && is_up_to_caller && !is_frozen {
                return Err(Failed { result: Err(error), failure });
            }
            if failure.outcome() != Outcome::NotDone {
                pick.reconnect(&transport);
            }
            let may_repeat = self.may_repeat(failure.outcome());
            // The failed check has counted against the backend.
            if is_frozen && self.may_move(&transport) {
                if self.retries.begin_move(&pick) {
                    return Err(Failed { result: Err(error), failure });
                }
                self.attempts += 1;
                continue;
            }
            if failure.is_timeout() || !pick.is_stale(&*error) {
                tracing::debug!(backend = pick.name(), %error, "an attempt failed");
                self.retries.record_failure(&mut pick, failure);
            } else if self.retries.record_stale(&mut pick, may_repeat) {
                self.attempts += 1;
                pick.close_stale_connections(&self.head, self.deadline()).await;
                continue;
            }
            return Err(Failed { result: Err(error), failure });
        }
    }

    fn checks_liveness(&self) -> bool {
        self.is_patient()
            && (self.limit().is_none() || self.is_idempotent && self.start.elapsed() < CHECKED_WITHIN)
    }

    /// Returns once the attempt should end because its server fails liveness checks.
    async fn until_frozen(&self, slot: &Arc<Slot<Endpoint>>, transport: &Arc<Transport>, upload: &Upload) {
        let sent = slot.clock.now();
        // A request that cannot move stays while its backend answers on the connections that have replaced its own.
        let may_end = |since| self.limit().is_none() && !slot.value.transport().has_answered(since);
        let is_suspect =
            |since| !transport.has_answered(since) && (may_end(since) || self.may_move(transport));
        let ask = || slot.value.answers(transport, &self.head);
        let moves = || {
            slot.value.reconnect(transport);
            if let Some(shared) = slot.shared.upgrade() {
                shared.record_abandoned(slot, sent);
            }
            self.may_move(transport)
        };
        internal::until_unresponsive(self.limit(), upload, is_suspect, ask, moves).await;
    }

    /// Whether a better attempt can follow: on another backend, or on a new HTTP/2 connection if keepalive would be too late.
    fn may_move(&self, transport: &Transport) -> bool {
        self.may_repeat(Outcome::Unknown)
            && self.retries.has_attempts_left()
            && (self.retries.has_alternative() || self.limit().is_some() && transport.is_http2())
    }

    /// Waits for the response head, until a timeout.
    async fn wait(
        &self,
        sending: &mut Sending,
        mut waiting: Waiting<'_>,
    ) -> Option<Result<Response<Incoming>, BoxError>> {
        let (start, upload) = (Instant::now(), waiting.upload);
        let is_limited = !self.is_patient() && (self.is_idempotent || self.caller_deadline.is_none());
        // Both limits move while the request body streams.
        let end = |now| {
            let silent_until = upload.waiting_since(start).unwrap_or(now) + self.config.attempt_timeout;
            if is_limited { self.deadline().min(silent_until) } else { self.deadline() }
        };
        let mut now = start;
        while now < end(now) {
            let result =
                timeout_at(end(now), poll_fn(|cx| waiting.pick.track(sending.as_mut().poll(cx)))).await;
            now = Instant::now();
            // A tonic server times the call too, and reports the expiry as `CANCELLED`.
            if let (Ok(result), false) =
                (result, self.caller_deadline.is_some_and(|deadline| deadline <= now))
            {
                waiting.start = None;
                return Some(result);
            }
        }
        None
    }

    async fn receive(
        &mut self,
        response: Response<Incoming>,
        mut upload: Upload,
        mut pick: Pick<Endpoint>,
    ) -> Result<Response<ResponseBody>, Failed> {
        upload.answered();
        pick.note_connection(&response);
        let verdict = self.retries.record_response(&mut pick, response.status(), response.headers());
        let length = response.body().size_hint().exact();
        let is_buffered = self.may_repeat(Outcome::Unknown)
            && length.is_some_and(|length| length <= self.config.response_buffer as u64);
        // A short body that stalls must leave time for another backend.
        let may_move = is_buffered && self.attempts == 1 && self.shared.retrier.balancer().len() > 1;
        let limit = self.limit().filter(|_| self.is_patient()).unwrap_or_default();
        let silence = self.config.attempt_timeout.max(if may_move { limit / 3 } else { limit });
        let idle_timeout = length.map_or(self.config.stream_idle_timeout, |_| silence);
        let terms = Terms {
            idle_timeout: Some(idle_timeout).filter(|limit| !limit.is_zero()),
            deadline: self.caller_deadline,
            upload,
            attempts: self.attempts,
            is_grpc: self.is_grpc,
            classify: self.shared.retrier.classifier(),
            origin: self.retries.origin(),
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
}
