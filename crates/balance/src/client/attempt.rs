//! One attempt: a request to one backend, its timeouts, and what the result says about that backend.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::FutureExt;
use http::Response;
use http_body::Body;
use quorate_resilience::http_middleware::internal::{self, Upload};
use quorate_resilience::{Failure, Outcome, Verdict};
use tokio::time::{Instant, timeout_at};

use super::body::{Broken, Terms};
use super::call::Call;
use super::transport::{Incoming, Sending, Transport};
use super::{BoxError, BoxFuture, Endpoint, ResponseBody};
use crate::Pick;

/// An attempt that a retry might improve on.
pub(super) struct Failed {
    pub(super) result: Result<Response<ResponseBody>, BoxError>,
    pub(super) failure: Failure,
}

pub(super) enum Step {
    Done(Response<ResponseBody>),
    /// A reused connection has closed.
    Resend(Pick<Endpoint>),
    /// An attempt has failed or is overdue. If it `is_replaced`, it was overdue before.
    Failed {
        failed: Failed,
        is_replaced: bool,
    },
}

/// The attempts that wait for a response head, oldest first. The balancer counts an abandoned one as its backend's silence.
#[derive(Default)]
pub(super) struct OpenAttempts(Vec<Attempt>);

struct Attempt {
    sending: Sending,
    /// Completes if the server stops answering health checks.
    frozen: Option<BoxFuture<()>>,
    pick: Pick<Endpoint>,
    upload: Upload,
    transport: Arc<Transport>,
    start: Instant,
    is_overdue: bool,
}

enum Ending {
    Result(Result<Response<Incoming>, BoxError>),
    TimedOut,
    Frozen,
}

impl OpenAttempts {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<(Attempt, Ending)> {
        let ended = self.0.iter_mut().enumerate().find_map(|(index, attempt)| match attempt.poll(cx) {
            Poll::Ready(ending) => Some((index, ending)),
            Poll::Pending => None,
        });
        ended.map_or(Poll::Pending, |(index, ending)| Poll::Ready((self.0.remove(index), ending)))
    }
}

impl Drop for OpenAttempts {
    fn drop(&mut self) {
        self.0.iter_mut().for_each(Attempt::abandon);
    }
}

impl Attempt {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Ending> {
        if let Poll::Ready(result) = self.pick.track(self.sending.as_mut().poll(cx)) {
            return Poll::Ready(Ending::Result(result));
        }
        ready!(self.frozen.as_mut().map_or(Poll::Pending, |frozen| frozen.as_mut().poll(cx)));
        Poll::Ready(Ending::Frozen)
    }

    fn abandon(&mut self) {
        // A backend that waits for the caller's body is not silent.
        match self.upload.waiting_since(self.start) {
            Some(_) => self.pick.note_abandoned(&self.transport, self.start.elapsed()),
            None => self.pick.excuse(),
        }
    }
}

impl Call<'_> {
    /// Starts an attempt on `pick`, if any, and waits until one ends or is overdue.
    pub(super) async fn step(&mut self, open: &mut OpenAttempts, pick: Option<Pick<Endpoint>>) -> Step {
        open.0.extend(pick.map(|pick| self.start(pick)));
        loop {
            let (now, latest) = (Instant::now(), open.0.last_mut().expect("an attempt is open"));
            let (end, overdue_at) = self.limits(latest, now);
            if overdue_at.is_some_and(|at| at <= now && now < end) {
                (latest.is_overdue, self.was_sent) = (true, true);
                latest.pick.reconnect(&latest.transport);
                let failed = Failed {
                    result: Err(internal::timed_out(now - latest.start)),
                    failure: Failure::timeout(),
                };
                return Step::Failed { failed, is_replaced: false };
            }
            let wake_at = overdue_at.map_or(end, |at| at.min(end));
            let (attempt, ending) = match timeout_at(wake_at, poll_fn(|cx| open.poll(cx))).await {
                Ok(ended) => ended,
                Err(_) if now < end => continue,
                Err(_) => (open.0.remove(0), Ending::TimedOut),
            };
            let is_replaced = attempt.is_overdue;
            return match self.finish(attempt, ending).await {
                Ok(step) => step,
                Err(failed) => Step::Failed { failed, is_replaced },
            };
        }
    }

    fn start(&self, pick: Pick<Endpoint>) -> Attempt {
        let (mut head, transport, start) = (self.head.clone(), pick.transport(), Instant::now());
        pick.address(&mut head);
        let frozen = (self.is_patient() && self.limit().is_none()).then(|| {
            let endpoint = pick.value().clone();
            let is_answered =
                move |check| endpoint.spare_transport().send(check).map(|result| result.is_ok());
            internal::until_unresponsive(head.uri.clone(), is_answered).boxed()
        });
        let left = self.caller_deadline.map(|deadline| deadline.saturating_duration_since(start));
        let (request, upload) = self.body.request(head, left);
        Attempt {
            sending: transport.send(request),
            frozen,
            pick,
            upload,
            transport,
            start,
            is_overdue: false,
        }
    }

    /// When the attempt times out, and when another starts beside it. Both move while the request body streams.
    fn limits(&self, attempt: &Attempt, now: Instant) -> (Instant, Option<Instant>) {
        let (since, silence) =
            (attempt.upload.waiting_since(attempt.start).unwrap_or(now), self.config.attempt_timeout);
        if self.is_patient() {
            let overdue_at = since + silence.max(self.limit().unwrap_or_default() / 3);
            (self.deadline(), (self.is_idempotent && !attempt.is_overdue).then_some(overdue_at))
        } else if self.is_idempotent || self.caller_deadline.is_none() {
            (self.deadline().min(since + silence), None)
        } else {
            (self.deadline(), None)
        }
    }

    async fn finish(&mut self, mut attempt: Attempt, ending: Ending) -> Result<Step, Failed> {
        // A tonic server times the call too, and reports the expiry as `CANCELLED`.
        let expired = self.caller_deadline.filter(|deadline| *deadline <= Instant::now());
        let is_frozen = matches!(ending, Ending::Frozen);
        let (error, failure) = match ending {
            Ending::Result(Ok(response)) if expired.is_none() => {
                self.was_sent = true;
                return self.receive(response, attempt.upload, attempt.pick).await.map(Step::Done);
            }
            Ending::Result(Err(error)) if expired.is_none() => {
                let failure = attempt.upload.classify(&*error, self.is_grpc || self.shared.dialer.is_direct);
                (error, failure)
            }
            _ => {
                attempt.abandon();
                (internal::timed_out(attempt.start.elapsed()), Failure::timeout())
            }
        };
        let Attempt { mut pick, upload, transport, .. } = attempt;
        self.was_sent |= failure.outcome() != Outcome::NotDone;
        // A caller's short deadline counts only as silence, as its own timeout would.
        let is_short = expired.is_some_and(|deadline| deadline - self.start < self.config.attempt_timeout);
        let is_up_to_caller = is_short || upload.waiting_since(self.start).is_none() && !is_frozen;
        if self.body.has_failed() || failure.is_timeout() && is_up_to_caller {
            return Err(Failed { result: Err(error), failure });
        }
        if failure.outcome() != Outcome::NotDone {
            pick.reconnect(&transport);
        }
        if !pick.is_stale(&*error) {
            tracing::debug!(backend = pick.name(), %error, "an attempt failed");
            self.retries.record_failure(&mut pick, failure);
        } else if self.retries.record_stale(&mut pick, self.may_repeat(failure.outcome())) {
            pick.close_stale_connections(&self.head.uri, self.deadline()).await;
            return Ok(Step::Resend(pick));
        }
        Err(Failed { result: Err(error), failure })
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
        let silence =
            self.limit().filter(|_| self.is_patient()).unwrap_or_default().max(self.config.attempt_timeout);
        let idle_timeout = length.map_or(self.config.stream_idle_timeout, |_| silence);
        let terms = Terms {
            idle_timeout: Some(idle_timeout).filter(|limit| !limit.is_zero()),
            deadline: self.caller_deadline,
            upload,
            attempts: self.attempts,
            is_grpc: self.is_grpc,
            classify: self.shared.retrier.classifier(),
            key: self.retries.key(),
        };
        let mut response = response.map(|incoming| ResponseBody::new(incoming, pick, terms));
        if let Verdict::Failure(failure) = verdict {
            return Err(Failed { result: Ok(response), failure });
        }
        response.body_mut().release_if_ended();
        if self.may_repeat(Outcome::Unknown)
            && length.is_some_and(|length| length <= self.config.response_buffer as u64)
        {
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
