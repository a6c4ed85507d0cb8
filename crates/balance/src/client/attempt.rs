//! One attempt: a request to one backend, its timeouts, and what the result says about that backend.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use http::request::Parts;
use http::{Request, Response};
use http_body::Body;
use quorate_resilience::http_middleware::internal::{self, Replay, Upload};
use quorate_resilience::{Deadline, Failure, Outcome, Time, Verdict};
use tokio::time::{Instant, timeout_at};

use super::body::{Broken, Terms};
use super::transport::{Incoming, Refused, Sending, Transport};
use super::{BoxError, ClientConfig, Endpoint, ResponseBody};
use crate::Pick;

/// What all attempts of a request share.
pub(super) struct Outgoing {
    pub(super) head: Parts,
    pub(super) body: Replay,
    pub(super) is_idempotent: bool,
    pub(super) start: Instant,
    /// The caller's own deadline, from `grpc-timeout` or a reqwest request's timeout.
    pub(super) caller_deadline: Option<Instant>,
    /// Whether any attempt may have reached a server.
    pub(super) was_sent: bool,
    pub(super) attempts: u32,
}

/// An attempt that a retry might improve on.
pub(super) struct Failed {
    pub(super) result: Result<Response<ResponseBody>, BoxError>,
    pub(super) failure: Failure,
    /// The server asked this caller to slow down, so another backend is no remedy.
    pub(super) is_throttled: bool,
    /// The response counts against its backend if another one serves the request.
    pub(super) is_suspect: bool,
    /// The response came from a backend that has served nothing for a while.
    pub(super) keeps_failing: bool,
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
            let _ = self.pick.track(Poll::Ready(()));
        } else if let Some(start) = self.start {
            self.pick.note_abandoned(self.transport, start.elapsed());
        }
    }
}

/// The stale connections that one attempt may discard. A transport that can be replaced needs one.
const RECONNECTS_MAX: u32 = 32;

impl Failed {
    pub(super) fn error(error: BoxError, failure: Failure) -> Self {
        Self { result: Err(error), failure, is_throttled: false, is_suspect: false, keeps_failing: false }
    }
}

impl Outgoing {
    /// The time by which the response head must arrive.
    pub(super) fn deadline(&self, config: &ClientConfig) -> Instant {
        self.caller_deadline.unwrap_or_else(|| self.body.last_frame().unwrap_or(self.start) + config.timeout)
    }

    pub(super) fn may_repeat(&self, outcome: Outcome) -> bool {
        (self.is_idempotent || outcome == Outcome::NotDone) && self.body.is_replayable()
    }

    pub(super) async fn attempt(
        &mut self,
        mut pick: Pick<Endpoint>,
        config: &ClientConfig,
    ) -> Result<Response<ResponseBody>, Failed> {
        let mut reconnects = 0;
        loop {
            let transport = pick.transport();
            let (request, upload) = self.request(&pick);
            let mut sending = transport.send(request);
            let waiting = Waiting {
                pick: &mut pick,
                upload: &upload,
                transport: &transport,
                start: Some(Instant::now()),
            };
            let result = self.wait(&mut sending, waiting, config).await;
            let (error, failure) = match result {
                Ok(Ok(response)) => {
                    self.was_sent = true;
                    return self.receive(response, upload, pick, config).await;
                }
                Ok(Err(error)) if error.is::<Refused>() || upload.was_not_sent(&*error) => {
                    (error, Failure::new(Outcome::NotDone))
                }
                Ok(Err(error)) => (error, Failure::new(Outcome::Unknown)),
                Err(after) => (internal::timed_out(after), Failure::timeout()),
            };
            self.was_sent |= failure.outcome() != Outcome::NotDone;
            // A caller's short deadline counts only as silence, as its own timeout would.
            let is_short =
                |deadline| deadline <= Instant::now() && deadline - self.start < config.attempt_timeout;
            let is_up_to_caller =
                upload.waiting_since(self.start).is_none() || self.caller_deadline.is_some_and(is_short);
            if self.body.has_failed() || failure.is_timeout() && is_up_to_caller {
                return Err(Failed::error(error, failure));
            }
            if failure.outcome() != Outcome::NotDone {
                pick.reconnect(&transport);
            }
            if !pick.is_stale(&*error) || reconnects == RECONNECTS_MAX {
                tracing::debug!(backend = pick.name(), %error, "an attempt failed");
                pick.note_failure(failure.is_timeout());
                pick.failure();
            } else if self.may_repeat(failure.outcome()) {
                reconnects += 1;
                continue;
            }
            return Err(Failed::error(error, failure));
        }
    }

    fn request(&self, endpoint: &Endpoint) -> (Request<super::ReplayBody>, Upload) {
        let (mut head, (body, upload)) = (self.head.clone(), self.body.start());
        head.uri = endpoint.uri(&head.uri);
        if let Some(deadline) = self.caller_deadline {
            let left = Deadline::after(Time::ZERO, deadline.saturating_duration_since(Instant::now()));
            internal::update_grpc_timeout(Time::ZERO, left, &mut head.headers);
        }
        (Request::from_parts(head, body), upload)
    }

    /// Waits for the response head. The error is the time that has passed.
    async fn wait(
        &self,
        sending: &mut Sending,
        mut waiting: Waiting<'_>,
        config: &ClientConfig,
    ) -> Result<Result<Response<Incoming>, BoxError>, Duration> {
        let (start, is_limited) = (Instant::now(), self.is_idempotent || self.caller_deadline.is_none());
        let upload = waiting.upload;
        // Both limits move while the request body streams.
        let end = |now| {
            let silent_until = upload.waiting_since(start).unwrap_or(now) + config.attempt_timeout;
            if is_limited { self.deadline(config).min(silent_until) } else { self.deadline(config) }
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
                return Ok(result);
            }
        }
        Err(now - start)
    }

    async fn receive(
        &self,
        response: Response<Incoming>,
        mut upload: Upload,
        mut pick: Pick<Endpoint>,
        config: &ClientConfig,
    ) -> Result<Response<ResponseBody>, Failed> {
        upload.answered();
        pick.note_connection(response.extensions());
        let verdict = internal::classify_response(&response);
        let grpc_status = response.headers().get("grpc-status").map(|status| status.as_bytes());
        let status = (response.status().as_u16(), grpc_status);
        let is_throttled = matches!(status, (408 | 429, _) | (200, Some(b"8")));
        let is_failure = matches!(verdict, Verdict::Failure(_)) && !is_throttled;
        if is_failure {
            pick.note_failure(false)
        } else {
            pick.note_success()
        }
        // A backend that sheds a burst is working.
        let is_shedding =
            matches!(verdict, Verdict::Failure(failure) if failure.hint().is_some()) && !pick.keeps_failing();
        match status {
            (502..=504, _) | (200, Some(b"14")) if !is_shedding => pick.failure(),
            // The request may be at fault. The backend is blamed if another one then serves it.
            _ if is_failure => pick.note_error(),
            (408 | 429, _) | (200, Some(b"2" | b"8" | b"13" | b"15")) => {
                pick.note_error();
                pick.responded();
            }
            _ => pick.responded(),
        }
        let (is_suspect, keeps_failing) = (is_failure && !is_shedding, is_failure && pick.keeps_failing());

        let length = response.body().size_hint().exact();
        let idle_timeout = length.map_or(config.stream_idle_timeout, |_| config.attempt_timeout);
        let terms = Terms {
            idle_timeout: Some(idle_timeout).filter(|limit| !limit.is_zero()),
            deadline: self.caller_deadline,
            upload,
            attempts: self.attempts,
            is_grpc: internal::is_grpc(&self.head.headers),
        };
        let mut response = response.map(|incoming| ResponseBody::new(incoming, pick, terms));
        if let Verdict::Failure(failure) = verdict {
            return Err(Failed { result: Ok(response), failure, is_throttled, is_suspect, keeps_failing });
        }
        response.body_mut().release_if_ended();
        if self.may_repeat(Outcome::Unknown)
            && length.is_some_and(|length| length <= config.response_buffer as u64)
        {
            // At the deadline, the caller gets the body as it is.
            if let Ok(Err(Broken { error, is_timeout })) =
                timeout_at(self.deadline(config), response.body_mut().buffer()).await
            {
                let failure = if is_timeout { Failure::timeout() } else { Failure::new(Outcome::Unknown) };
                return Err(Failed::error(error, failure));
            }
        }
        Ok(response)
    }
}
