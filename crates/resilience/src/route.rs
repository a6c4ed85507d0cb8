//! Connects retries to the balancers of `quorate-balance`. It is not part of the API.
//!
//! The balancer's tower service takes requests of any type, so a route cannot travel in the request. It is on the thread
//! while the retry layer calls its inner service.

use std::cell::Cell;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use quorate_core::{NodeId, Outcome, Time};

use crate::Failure;

/// Where a retry would go.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Target {
    /// A server that has been tried. The retry waits for a backoff, and is charged to the budget.
    Same,
    /// Another backend, which is in trouble too. The retry starts at once, and is charged.
    Failing,
    /// Another backend, which works. The retry starts at once and is free. If nothing was sent, it also uses no attempt.
    Working,
    /// No backend has been found yet. The retry waits for a backoff, and is free.
    Missing,
}

/// Where a request is in leaving a backend that has failed a liveness check.
///
/// That backend might still have answered, so the budget must refuse neither the move nor the way back.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Move {
    /// It is not moving.
    #[default]
    None,
    /// Its attempt has just been ended.
    Leaving,
    /// No other backend has received it yet.
    Left,
}

impl Move {
    /// The target to charge for the retry after `failure`.
    pub fn adjust(&mut self, target: Target, failure: &Failure) -> Target {
        let is_unsent = failure.outcome() == Outcome::NotDone;
        let (next, is_free) = match *self {
            Self::Leaving => (Self::Left, true),
            Self::Left if is_unsent => {
                (if target == Target::Working { Self::Left } else { Self::None }, true)
            }
            _ => (Self::None, false),
        };
        *self = next;
        if is_free { Target::Working } else { target }
    }
}

/// A balancer, whatever its backends' type.
pub trait Backends: Send + Sync {
    /// The best backend outside `tried`. With `since`, one works only if it has answered since then.
    fn target(&self, tried: &[NodeId], since: Option<Time>) -> Target;

    /// Whether the backend has sent a response in this time, up to now.
    fn has_answered_within(&self, backend: Backend, time: Duration) -> bool;

    /// The backends that a moving request must avoid. `None` if no other is left outside `tried`.
    fn unfit_for_move(&self, tried: &[NodeId]) -> Option<Vec<NodeId>>;

    /// Records a response that the layer has classified as a failure. `is_shed` says that it names a time for a retry.
    fn record_error(&self, backend: Backend, may_eject: bool, is_shed: bool);

    /// Records a failed liveness check, for a request that has waited since `sent`.
    fn record_unresponsive(&self, backend: Backend, sent: Time);
}

/// One stay of a backend in the list. One that leaves and returns has other connections.
#[derive(Clone, Copy, Debug)]
pub struct Backend {
    /// The hash of its name.
    pub id: NodeId,
    /// The address of its state, which a request in flight keeps in place.
    pub address: usize,
}

/// Where one request has been sent. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Route(Arc<Mutex<History>>);

/// The content of a [`Route`].
#[derive(Debug, Default)]
pub struct History {
    /// The backends of the attempts, in order.
    pub tried: Vec<NodeId>,
    /// The balancer of the latest attempt, and when that began.
    pub latest: Option<(Weak<dyn Backends>, Time)>,
    /// The backend of the latest attempt.
    pub backend: Option<Backend>,
    /// The only backend that the request may go to.
    pub required: Option<Backend>,
    /// Whether the layer's classification may eject a backend.
    pub may_eject: bool,
    /// The attempt limit allows no further attempt.
    pub(crate) is_last_attempt: bool,
    /// The backends that were out of service or silent at the request's latest move.
    pub avoided: Vec<NodeId>,
    moving: Move,
    /// The latest response asked this caller to slow down, so another backend is no remedy.
    is_throttled: bool,
}

thread_local! {
    static CURRENT: Cell<Option<Route>> = const { Cell::new(None) };
    /// It has no destructor, so a balancer without a retry layer reads it in one instruction.
    static IS_OFFERED: Cell<bool> = const { Cell::new(false) };
}

impl Route {
    /// Whether [`take`](Self::take) may return a route.
    #[inline]
    pub fn is_offered() -> bool {
        IS_OFFERED.with(Cell::get)
    }

    /// The route of the request that a retry layer is sending on this thread. Only the outermost balancer gets it.
    pub fn take() -> Option<Self> {
        CURRENT.take()
    }

    /// Offers the route to a balancer that `send` calls.
    pub fn offer<T>(&self, send: impl FnOnce() -> T) -> T {
        self.lock().is_throttled = false;
        let (outer, was_offered) = (CURRENT.replace(Some(self.clone())), IS_OFFERED.replace(true));
        let result = send();
        IS_OFFERED.set(was_offered);
        CURRENT.set(outer);
        result
    }

    /// A route that leads only to the backend of the latest attempt.
    #[must_use]
    pub fn to_same_backend(&self) -> Self {
        let required = self.lock().backend;
        Self(Arc::new(Mutex::new(History { required, ..History::default() })))
    }

    /// Tells the balancer that the latest attempt's response is a failure.
    pub fn record_response(&self, failure: &Failure, is_throttled: bool) {
        let mut history = self.lock();
        history.is_throttled = is_throttled;
        if let (Some((balancer, _)), Some(backend), false) =
            (history.balancer(), history.backend, is_throttled)
        {
            // After the first attempt, a response may be that of a hedge.
            let may_eject = history.may_eject && history.tried.len() == 1;
            balancer.record_error(backend, may_eject, failure.hint().is_some());
        }
    }

    /// Whether the latest attempt's backend has answered another request in this time, up to now. `None` without a balancer.
    pub fn has_answered_within(&self, time: Duration) -> Option<bool> {
        let history = self.lock();
        history.balancer().zip(history.backend).map(|((all, _), one)| all.has_answered_within(one, time))
    }

    /// Whether the request could leave its backend for one that answers.
    pub fn has_alternative(&self) -> bool {
        self.lock().unfit_for_move().is_some()
    }

    /// Notes that the latest attempt's backend has failed a liveness check. Returns whether the request moves.
    pub fn record_unresponsive(&self, may_move: bool) -> bool {
        let mut history = self.lock();
        // The balancer counts a request that moves when its attempt is dropped.
        if let Some(avoided) = history.unfit_for_move().filter(|_| may_move) {
            (history.avoided, history.moving) = (avoided, Move::Leaving);
            return true;
        }
        if let Some(((balancer, sent), backend)) = history.balancer().zip(history.backend) {
            balancer.record_unresponsive(backend, sent);
        }
        false
    }

    /// Its content.
    pub fn lock(&self) -> MutexGuard<'_, History> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn target(&self, failure: &Failure) -> Target {
        let mut history = self.lock();
        let target =
            history.balancer().filter(|_| !history.is_throttled).map_or(Target::Same, |(balancer, start)| {
                // The balancer does not see the layer's timeouts, so each backend may be frozen.
                balancer.target(&history.tried, failure.is_timeout().then_some(start))
            });
        history.moving.adjust(target, failure)
    }
}

impl History {
    fn unfit_for_move(&self) -> Option<Vec<NodeId>> {
        self.balancer().filter(|_| !self.is_last_attempt)?.0.unfit_for_move(&self.tried)
    }

    fn balancer(&self) -> Option<(Arc<dyn Backends>, Time)> {
        self.latest.as_ref().and_then(|(balancer, start)| Some((balancer.upgrade()?, *start)))
    }
}
