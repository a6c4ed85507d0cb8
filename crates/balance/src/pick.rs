use std::fmt;
use std::ops::Deref;
use std::pin::pin;
use std::sync::{Arc, Weak};

use quorate_resilience::{Clock, NodeId, Time, TokioClock};
use tokio::sync::Notify;

use crate::balancer::Shared;
use crate::ewma::{Ending, Ewma};
use crate::in_flight::InFlight;

/// A guard for one request to the picked backend. It dereferences to the backend's value.
///
/// The request counts as in flight until the guard is dropped, so keep it while a response body streams. Record the
/// result with [`success`](Self::success) or [`failure`](Self::failure); only the first call counts. A guard that is
/// dropped without a result counts as cancelled, which does not affect the backend's health.
#[must_use = "the request counts as in flight only while the guard lives"]
pub struct Pick<T> {
    pub(crate) slot: Arc<Slot<T>>,
    progress: Progress,
}

#[derive(Clone, Copy)]
enum Progress {
    Started,
    /// The policy measures latency.
    StartedAt(Time),
    Recorded,
    /// A success that `drop` counts, which saves an atomic operation.
    #[cfg_attr(not(feature = "tower"), expect(dead_code))]
    Succeeded,
}

/// A backend that gets no new requests; see [`Balancer::drain`](crate::Balancer::drain). Dropping it changes nothing.
pub struct Drain<T>(pub(crate) Arc<Slot<T>>);

/// A backend's value and the state that survives updates.
///
/// The fields that a request writes come first, next to the reference count, so that it touches few cache lines.
#[repr(C)]
pub(crate) struct Slot<T> {
    pub(crate) in_flight: InFlight,
    pub(crate) ewma: Ewma,
    pub(crate) clock: TokioClock,
    pub(crate) value: T,
    /// The hash of the name.
    pub(crate) id: NodeId,
    pub(crate) name: String,
    pub(crate) idle: Notify,
    pub(crate) shared: Weak<Shared<T>>,
}

impl<T> Pick<T> {
    /// Starts a request. Returns `None` if the backend has been drained since the caller loaded the routes.
    #[inline]
    pub(crate) fn start(slot: &Arc<Slot<T>>, start: Option<Time>) -> Option<Self> {
        let pick =
            Self { slot: slot.clone(), progress: start.map_or(Progress::Started, Progress::StartedAt) };
        slot.in_flight.enter().then_some(pick)
    }

    /// The backend's value.
    pub fn value(&self) -> &T {
        &self.slot.value
    }

    /// The backend's name.
    pub fn name(&self) -> &str {
        &self.slot.name
    }

    /// Records that the backend answered, and its latency. Rejecting a bad request is a success too. Takes no lock.
    #[inline]
    pub fn success(&mut self) {
        if self.record(Ending::Success) {
            self.slot.in_flight.add_success();
        }
    }

    /// Records that the backend failed or timed out. It takes a lock, and an ejection applies before it returns.
    pub fn failure(&mut self) {
        if !self.record(Ending::Failure) {
            return;
        }
        if let Some(shared) = self.slot.shared.upgrade() {
            shared.record_failure(&self.slot);
        }
    }

    /// Records a success and ends the request.
    #[cfg(feature = "tower")]
    #[inline]
    pub(crate) fn finish_successfully(mut self) {
        if self.record(Ending::Success) {
            self.progress = Progress::Succeeded;
        }
    }

    /// Returns whether this is the request's first result.
    #[inline]
    fn record(&mut self, ending: Ending) -> bool {
        match self.progress {
            Progress::Started => {}
            Progress::StartedAt(start) => self.slot.observe(start, ending),
            Progress::Recorded | Progress::Succeeded => return false,
        }
        self.progress = Progress::Recorded;
        true
    }
}

impl<T> Slot<T> {
    /// Not inlined, so that the guard's code stays small enough to be.
    #[inline(never)]
    fn observe(&self, start: Time, ending: Ending) {
        self.ewma.observe(start, self.clock.now(), ending);
    }
}

impl<T> Drain<T> {
    /// Waits until the backend has no request in flight. It works after the backend is removed from the list, too.
    ///
    /// Cancel safe. Wrap it in a timeout to bound the wait.
    pub async fn idle(&self) {
        loop {
            let notified = pin!(self.0.idle.notified());
            if self.0.in_flight.count() == 0 {
                return;
            }
            notified.await;
        }
    }
}

impl<T> Deref for Pick<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.value()
    }
}

impl<T> Drop for Pick<T> {
    #[inline]
    fn drop(&mut self) {
        self.record(Ending::Cancelled);
        if self.slot.in_flight.leave(matches!(self.progress, Progress::Succeeded).into()) {
            self.slot.idle.notify_waiters();
        }
    }
}

impl<T> fmt::Debug for Pick<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Pick").field(&self.slot.name).finish()
    }
}

impl<T> fmt::Debug for Drain<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Drain").field(&self.0.name).finish()
    }
}
