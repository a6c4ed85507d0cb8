//! The attempts of one request that wait for a response head.

use std::sync::Arc;
use std::task::{Context, Poll};

use http::Response;
use quorate_resilience::http_middleware::internal::Upload;
use tokio::time::Instant;

use super::transport::{Incoming, Sending, Transport};
use super::{BoxError, Endpoint};
use crate::pick::Pick;

/// A request to one backend.
pub(super) struct Attempt {
    pub(super) pick: Pick<Endpoint>,
    pub(super) transport: Arc<Transport>,
    pub(super) upload: Upload,
    pub(super) sending: Sending,
    pub(super) start: Instant,
}

/// An attempt and its hedges, oldest first. Dropping it cancels them.
#[derive(Default)]
pub(super) struct OpenAttempts(Vec<Attempt>);

impl Attempt {
    /// Whether it waits for the caller's body, so that its backend is not the silent one.
    pub(super) fn waits_for_caller(&self) -> bool {
        self.upload.waiting_since(self.start).is_none()
    }

    /// Notes that the wait ends without a result. The balancer counts that as the backend's silence.
    pub(super) fn abandon(&mut self) {
        if self.waits_for_caller() {
            self.pick.excuse();
        } else {
            self.pick.note_abandoned(&self.transport, self.start.elapsed());
        }
    }
}

impl OpenAttempts {
    pub(super) fn push(&mut self, attempt: Attempt) {
        self.0.push(attempt);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// There must be one.
    pub(super) fn oldest(&self) -> &Attempt {
        &self.0[0]
    }

    /// There must be one.
    pub(super) fn take_oldest(&mut self) -> Attempt {
        self.0.remove(0)
    }

    /// Removes the first attempt that has a result.
    pub(super) fn poll_result(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<(Attempt, Result<Response<Incoming>, BoxError>)> {
        for (index, attempt) in self.0.iter_mut().enumerate() {
            if let Poll::Ready(result) = attempt.pick.track(attempt.sending.as_mut().poll(cx)) {
                return Poll::Ready((self.0.remove(index), result));
            }
        }
        Poll::Pending
    }

    /// Keeps a hedge off the connection on which an open attempt waits, because that may be dead.
    pub(super) fn reconnect_for(&self, hedge: &Pick<Endpoint>) {
        for attempt in self.0.iter().filter(|attempt| attempt.pick.slot.id == hedge.slot.id) {
            hedge.reconnect(&attempt.transport);
        }
    }

    /// Cancels the losers. An attempt that began before the winner counts as a timeout of its backend.
    pub(super) fn lose_to(&mut self, winner_start: Instant) {
        for mut attempt in self.0.drain(..) {
            if attempt.start < winner_start && !attempt.waits_for_caller() {
                attempt.pick.reconnect(&attempt.transport);
                attempt.pick.record_failure(true);
            } else {
                attempt.pick.excuse();
            }
        }
    }
}

impl Drop for OpenAttempts {
    fn drop(&mut self) {
        self.0.iter_mut().for_each(Attempt::abandon);
    }
}
