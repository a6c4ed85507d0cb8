//! Connects retries to the balancers of `quorate-balance`. It is not part of the API.
//!
//! `ClientLayer` puts an [`Attempt`] in each request's extensions, where `Balance::http` finds it. `Balance::new` takes requests
//! of any type and so cannot read extensions. For that form, the attempt is also the [current](Attempt::with_current) one while
//! the layer calls or polls its inner service.

use std::cell::Cell;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use quorate_core::{NodeId, Outcome};

use crate::{Failure, Verdict};

/// The shortest wait for a response before a hedge.
const HEDGE_DELAY_MIN: Duration = Duration::from_secs(10);

/// How long a hedge that has no budget or no backend waits before it asks again.
pub const HEDGE_RECHECK: Duration = Duration::from_secs(1);

/// How long an attempt waits before a hedge: its share of the call's time, and at least 10 s.
pub fn hedge_delay(call_timeout: Option<Duration>, attempts: u32) -> Duration {
    (call_timeout.unwrap_or_default() / attempts).max(HEDGE_DELAY_MIN)
}

/// Where a retry would go.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Target {
    /// A server that has been tried, or none. The retry waits for a backoff.
    Same,
    /// An untried backend. The retry starts at once.
    Other,
    /// An untried backend that works. If nothing was sent, the retry uses no attempt.
    Working,
}

/// What an HTTP client knows about a retry, beyond the failure.
#[derive(Clone, Copy, Debug)]
pub struct Repeat {
    /// Where it would go.
    pub target: Target,
    /// Whether the failed attempt reached no server, so that the retry is not charged to the budget.
    pub is_unsent: bool,
}

impl Repeat {
    /// The retry of a call without a route. Its failure may come from a server, even if it had no effect.
    pub const UNROUTED: Self = Self { target: Target::Same, is_unsent: false };
}

/// A balancer, whatever its backends' type.
pub trait Backends: Send + Sync {
    /// The best backend outside `tried`.
    fn target(&self, tried: &[NodeId]) -> Target;

    /// Records a response that the layer has classified as a failure. `is_shed` says that it names a time for a retry.
    fn record_error(&self, backend: Backend, is_shed: bool);

    /// Records that a later attempt was answered while this backend was still silent.
    fn record_overtaken(&self, backend: Backend);
}

/// The backend that a balancer has given to an attempt.
#[derive(Clone, Copy, Debug)]
pub struct Backend {
    /// The hash of its name.
    pub id: NodeId,
    /// The address of its state, which differs once it has left the list and returned.
    pub address: usize,
    /// Whether the layer's classification may eject it.
    pub may_eject: bool,
}

/// Where one request has been sent. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Route(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    hedge_delay: Option<Duration>,
    history: Mutex<History>,
}

#[derive(Debug, Default)]
struct History {
    tried: Vec<NodeId>,
    /// The balancer of the latest attempt.
    balancer: Option<Weak<dyn Backends>>,
    /// For each attempt, its backend while it waits for a response.
    waiting: Vec<Option<Assignment>>,
    latest: Ending,
}

#[derive(Debug)]
struct Assignment {
    balancer: Weak<dyn Backends>,
    backend: Backend,
}

/// How an attempt ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Ending {
    #[default]
    NoResponse,
    Response,
    /// The response asked this caller to slow down, so another backend is no remedy.
    Throttled,
}

/// One attempt on a [`Route`].
#[derive(Clone, Debug)]
pub struct Attempt {
    route: Route,
    index: usize,
}

impl Route {
    /// Creates the route of a request that is hedged after `hedge_delay`, if there is one.
    pub fn new(hedge_delay: Option<Duration>) -> Self {
        Self(Arc::new(Shared { hedge_delay, history: Mutex::default() }))
    }

    /// Begins the next attempt.
    pub fn begin_attempt(&self) -> Attempt {
        let mut history = self.lock();
        history.latest = Ending::NoResponse;
        history.waiting.push(None);
        Attempt { route: self.clone(), index: history.waiting.len() - 1 }
    }

    pub(crate) fn hedge_delay(&self) -> Option<Duration> {
        self.0.hedge_delay
    }

    /// Describes the retry that would follow the latest attempt's `failure`.
    pub(crate) fn repeat(&self, failure: &Failure) -> Repeat {
        // A response shows that the request has reached a server, even if the classifier knows that it had no effect.
        let has_response = self.lock().latest != Ending::NoResponse;
        Repeat { target: self.target(), is_unsent: !has_response && failure.outcome() == Outcome::NotDone }
    }

    /// Where the next attempt would go.
    fn target(&self) -> Target {
        let history = self.lock();
        let Some(balancer) = history.balancer.as_ref().and_then(Weak::upgrade) else { return Target::Same };
        if history.latest == Ending::Throttled { Target::Same } else { balancer.target(&history.tried) }
    }

    /// Whether the next attempt would go to an untried backend.
    pub(crate) fn has_untried(&self) -> bool {
        matches!(self.target(), Target::Other | Target::Working)
    }

    fn lock(&self) -> MutexGuard<'_, History> {
        self.0.history.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Attempt {
    /// Calls `visit` for each backend that the request has been sent to.
    pub fn for_each_tried(&self, visit: impl FnMut(NodeId)) {
        self.route.lock().tried.iter().copied().for_each(visit);
    }

    /// Notes the backend that a balancer has chosen.
    pub fn assign(&self, balancer: Weak<dyn Backends>, backend: Backend) {
        let mut history = self.route.lock();
        history.tried.push(backend.id);
        history.balancer = Some(balancer.clone());
        history.waiting[self.index] = Some(Assignment { balancer, backend });
    }

    /// Notes that the attempt has ended without a response. The balancer has seen that itself.
    pub fn end_without_response(&self) {
        let mut history = self.route.lock();
        history.latest = Ending::NoResponse;
        history.waiting[self.index] = None;
    }

    /// Tells the balancer what the response says about its backend, and about the attempts that it has overtaken.
    pub fn end_with_response(&self, verdict: Verdict, is_throttled: bool) {
        let mut history = self.route.lock();
        history.latest = if is_throttled { Ending::Throttled } else { Ending::Response };
        let own = history.waiting[self.index].take();
        if let Verdict::Failure(failure) = verdict {
            if is_throttled {
                return;
            }
            let Some(own) = own else { return };
            if let Some(balancer) = own.balancer.upgrade() {
                balancer.record_error(own.backend, failure.hint().is_some());
            }
        } else if self.route.hedge_delay().is_some() {
            for earlier in history.waiting[..self.index].iter_mut().filter_map(Option::take) {
                if let Some(balancer) = earlier.balancer.upgrade() {
                    balancer.record_overtaken(earlier.backend);
                }
            }
        }
    }

    /// Whether [`with_current`](Self::with_current) may find an attempt.
    #[inline]
    pub fn has_current() -> bool {
        HAS_CURRENT.with(Cell::get)
    }

    /// Runs `work` with the attempt that a retry layer is running on this thread. A balancer within `work` does not see it.
    pub fn with_current<T>(work: impl FnOnce(Option<&Self>) -> T) -> T {
        let scope = Scope::enter(None);
        work(scope.outer.as_ref())
    }

    /// Makes this the current attempt during `work`.
    pub fn as_current<T>(&self, work: impl FnOnce() -> T) -> T {
        let _scope = Scope::enter(Some(self.clone()));
        work()
    }
}

thread_local! {
    static CURRENT: Cell<Option<Attempt>> = const { Cell::new(None) };
    /// It has no destructor, so a balancer without a retry layer reads it in one instruction.
    static HAS_CURRENT: Cell<bool> = const { Cell::new(false) };
}

/// Restores the thread's current attempt, also after a panic.
struct Scope {
    outer: Option<Attempt>,
}

impl Scope {
    fn enter(attempt: Option<Attempt>) -> Self {
        HAS_CURRENT.set(attempt.is_some());
        Self { outer: CURRENT.replace(attempt) }
    }
}

impl Drop for Scope {
    fn drop(&mut self) {
        HAS_CURRENT.set(self.outer.is_some());
        CURRENT.set(self.outer.take());
    }
}
