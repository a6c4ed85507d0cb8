use std::task::Poll;

use quorate_core::BootId;
use quorate_transport::error::Reason;
use tokio::time::Instant;

use super::{Left, Link, Phase, WakeReason};

/// Connection state transitions.
impl Link {
    /// While disconnected, waits for `until`, for the link to close, or for the given event. Meanwhile it
    /// fails calls whose deadlines pass.
    pub(crate) async fn wait(&self, until: Option<Instant>, reason: WakeReason) {
        loop {
            let now = Instant::now();
            self.expire(now);
            if until.is_some_and(|until| until <= now) {
                return;
            }
            let known = self.lock().calls.earliest();
            // True once the wait is over, false if the deadlines have changed.
            let changed = std::future::poll_fn(|cx| {
                let mut state = self.lock();
                if reason.holds(&state) || matches!(state.phase, Phase::Closing | Phase::Closed) {
                    return Poll::Ready(true);
                }
                if state.calls.earliest() != known {
                    return Poll::Ready(false);
                }
                state.waits(cx);
                Poll::Pending
            });
            let over = match known.into_iter().chain(until).min() {
                None => changed.await,
                Some(at) => tokio::time::timeout_at(at, changed).await.unwrap_or(false),
            };
            if over {
                return;
            }
        }
    }

    /// Records the peer's body size limit. Returns true if it changed.
    pub(crate) fn takes(&self, body_max: usize) -> bool {
        std::mem::replace(&mut self.lock().peer_max, body_max) != body_max
    }

    /// Records a connection to incarnation `boot`, and drops messages queued for another.
    pub(crate) fn connected(&self, boot: BootId) {
        let left = {
            let mut state = self.lock();
            state.heard = None;
            state.met = false;
            state.connected = true;
            state.leaving = false;
            state.mean(boot)
        };
        drop(left);
    }

    /// Records a lost connection. Sent calls fail, and queued messages wait for the next connection.
    pub(crate) fn lost(&self, why: Reason) {
        let left = {
            let mut state = self.lock();
            state.connected = false;
            state.leaving = false;
            (state.end_sent(why), state.heard.take().map(|boot| state.mean(boot)))
        };
        drop(left);
    }

    /// An attempt begins: messages are queued for it. False if the link is closing.
    pub(crate) fn dialling(&self) -> bool {
        let mut state = self.lock();
        match state.phase {
            Phase::Open | Phase::Waiting => {
                state.phase = Phase::Open;
                state.met = false;
                state.readdressed = false;
                true
            }
            Phase::Closing | Phase::Closed => false,
        }
    }

    /// Records a failed attempt. Queued messages are dropped, and new ones are refused until the next
    /// attempt.
    pub(crate) fn failed(&self, why: Reason) {
        let left = {
            let mut state = self.lock();
            if state.phase == Phase::Open {
                state.phase = Phase::Waiting;
            }
            state.purge(why)
        };
        drop(left);
    }

    /// Records that another connection reached this incarnation of the peer.
    pub(crate) fn heard(&self, boot: BootId) {
        let left = {
            let mut state = self.lock();
            state.met = true;
            state.reopen();
            if state.connected {
                state.heard = Some(boot).filter(|_| state.boot != Some(boot));
                Left::default()
            } else {
                state.mean(boot)
            }
        };
        drop(left);
    }

    /// Handles a goaway. Queued calls fail and new ones are refused, but queued one-way messages are still
    /// sent.
    pub(crate) fn peer_leaves(&self) {
        let mut left = Left::default();
        let mut state = self.lock();
        state.leaving = true;
        left.ended = state.calls.end_all_unsent(Reason::Disconnected);
        state.streams.purge(Reason::Disconnected, &mut left);
    }

    /// Whether the peer has sent a goaway.
    pub(crate) fn is_peer_leaving(&self) -> bool {
        self.lock().leaving
    }

    /// Fails the remaining calls and streams as lost, when a renewal's grace period has ended.
    pub(crate) fn fail_sent(&self) {
        let left = self.lock().end_sent(Reason::Disconnected);
        drop(left);
    }

    /// The address was changed.
    pub(crate) fn readdressed(&self) {
        let mut state = self.lock();
        state.readdressed = true;
        state.reopen();
    }

    pub(crate) fn set_suspended(&self, is_suspended: bool) {
        let mut state = self.lock();
        if std::mem::replace(&mut state.is_suspended, is_suspended) != is_suspended {
            state.wake();
        }
    }

    /// Whether it has no connection and nothing to send.
    pub(crate) fn is_idle(&self) -> bool {
        let state = self.lock();
        !state.connected && !WakeReason::Demand.holds(&state)
    }

    /// Closes an idle link. What was queued just now fails as after a failed attempt.
    pub(crate) fn park(&self) {
        let mut state = self.lock();
        state.phase = Phase::Closed;
        state.is_parked = true;
        state.wake();
        let left = state.purge(Reason::Disconnected);
        drop((state, left));
    }

    /// Refuses new messages from now on.
    pub(crate) fn close(&self) {
        let mut state = self.lock();
        if state.phase != Phase::Closed {
            state.phase = Phase::Closing;
        }
        state.wake();
    }

    /// Closes the link. Queued calls fail as not sent, and sent calls as indeterminate.
    pub(crate) fn end(&self) {
        let left = {
            let mut state = self.lock();
            state.phase = Phase::Closed;
            let left = (state.purge(Reason::Closed), state.end_sent(Reason::Closed));
            state.wake();
            left
        };
        drop(left);
    }
}
