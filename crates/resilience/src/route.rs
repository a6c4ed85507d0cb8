//! Connects retries to the balancers of `quorate-balance`. It is not part of the API.
//!
//! `ClientLayer` puts an [`Attempt`] in each request's extensions, where `Balance::http` finds it.
//! `Balance::new` takes requests of any type and so cannot read extensions. For that form, the attempt is
//! also the [current](Attempt::with_current) one while the layer calls or polls its inner service.

mod race;
mod tokens;

use std::cell::Cell;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use quorate_core::{NodeId, Outcome};

pub use self::race::{Race, Standing};
pub use self::tokens::{HedgeAccount, HedgeTokens};
use crate::pipeline::Verdict;
use crate::retry::Failure;

/// The shortest wait for a response before a hedge.
const HEDGE_DELAY_MIN: Duration = Duration::from_secs(10);

/// How long a hedge that has no budget, token or backend waits before it asks again.
pub const HEDGE_RECHECK: Duration = Duration::from_secs(1);

/// After so many failures in a row, a server counts as out of service for the retry budget. It is the default
/// for an ejection, but fixed, so that an outage is noticed where nothing is ejected too.
pub const OUTAGE_FAILURES: u32 = 5;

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
    /// Whether the failed attempt reached no server.
    pub is_unsent: bool,
    /// Whether no backend is in service. The retry of an unsent request is then charged to the budget too.
    pub is_outage: bool,
    /// Whether the retry [needs a token](Self::needs_token), and there is none.
    pub lacks_token: bool,
}

impl Repeat {
    /// The retry of a call without a route. Its failure may come from a server, even if it had no effect.
    pub const UNROUTED: Self =
        Self { target: Target::Same, is_unsent: false, is_outage: false, lacks_token: false };

    /// Whether a call that may be hedged pays a token for this retry.
    ///
    /// After the inner client's own timeout, the server may still work on the request. The retry then loads
    /// it as a hedge does.
    pub fn needs_token(&self, failure: &Failure) -> bool {
        failure.is_timeout() && !self.is_unsent && self.target != Target::Working
    }
}

/// What a response means for its call and its backend.
#[derive(Clone, Copy, Debug)]
pub struct Answer {
    /// The classifier's verdict.
    pub verdict: Verdict,
    /// What it may do while other attempts are open.
    pub standing: Standing,
    /// Whether it refills the [`HedgeTokens`].
    pub is_success: bool,
    /// Whether it is a failure that asks this caller to slow down, so that another backend is no remedy.
    pub is_throttled: bool,
}

/// A balancer, whatever its backends' type.
pub trait Backends: Send + Sync {
    /// The best backend outside `tried`.
    fn target(&self, tried: &[NodeId]) -> Target;

    /// Whether any backend may get a hedge.
    fn has_in_service(&self) -> bool;

    /// Whether each backend is out of service, or has failed often enough for an ejection.
    fn is_outage(&self) -> bool;

    /// Records a response that the layer has classified as a failure. `is_shed` says that it names a time for
    /// a retry.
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
#[derive(Clone, Debug)]
pub struct Route(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    hedge_delay: Option<Duration>,
    is_read: bool,
    /// How many attempts of the whole client have reached no server since its last response.
    unsent_in_a_row: Arc<AtomicU32>,
    history: Mutex<History>,
}

#[derive(Debug, Default)]
struct History {
    tried: Vec<NodeId>,
    /// The balancer of the latest attempt.
    balancer: Option<Weak<dyn Backends>>,
    /// For each attempt, its backend while it waits for a response.
    waiting: Vec<Option<Assignment>>,
    /// The response of the attempt that ended last, if it got one.
    latest: Option<Answer>,
    is_next_a_hedge: bool,
    /// `None` with the user's own stages.
    account: Option<HedgeAccount>,
}

#[derive(Debug)]
struct Assignment {
    balancer: Weak<dyn Backends>,
    backend: Backend,
}

/// One attempt on a [`Route`].
#[derive(Clone, Debug)]
pub struct Attempt {
    route: Route,
    index: usize,
    is_hedge: bool,
}

impl Route {
    /// Creates the route of a request that is hedged after `hedge_delay`, if there is one.
    pub fn new(
        hedge_delay: Option<Duration>,
        is_read: bool,
        account: Option<HedgeAccount>,
        unsent_in_a_row: Arc<AtomicU32>,
    ) -> Self {
        let history = Mutex::new(History { account, ..History::default() });
        Self(Arc::new(Shared { hedge_delay, is_read, unsent_in_a_row, history }))
    }

    /// Begins the next attempt.
    pub fn begin_attempt(&self) -> Attempt {
        let mut history = self.lock();
        history.latest = None;
        history.waiting.push(None);
        let is_hedge = std::mem::take(&mut history.is_next_a_hedge);
        Attempt { route: self.clone(), index: history.waiting.len() - 1, is_hedge }
    }

    pub(crate) fn hedge_delay(&self) -> Option<Duration> {
        self.0.hedge_delay
    }

    /// Pays for a hedge, which is the next attempt.
    pub(crate) fn begin_hedge(&self) {
        self.with_account(HedgeAccount::spend);
        self.lock().is_next_a_hedge = true;
    }

    /// Runs `work` on the account of a call that may be hedged.
    pub(crate) fn with_account<T>(&self, work: impl FnOnce(&mut HedgeAccount) -> T) -> Option<T> {
        self.hedge_delay()?;
        self.lock().account.as_mut().map(work)
    }

    /// The response of the attempt that ended last.
    pub(crate) fn latest(&self) -> Option<Answer> {
        self.lock().latest
    }

    /// Makes a response that was held the one that a retry would follow.
    pub(crate) fn set_latest(&self, answer: Option<Answer>) {
        self.lock().latest = answer;
    }

    /// Records the latest attempt's `failure`, and describes the retry that would follow it.
    pub(crate) fn record_failure(&self, failure: &Failure) -> Repeat {
        // A response shows that the request has reached a server, even if the classifier knows that it had no
        // effect.
        let is_unsent = self.latest().is_none() && failure.outcome() == Outcome::NotDone;
        let is_outage = is_unsent && self.record_unsent();
        let mut repeat = Repeat { target: self.target(), is_unsent, is_outage, lacks_token: false };
        repeat.lacks_token =
            repeat.needs_token(failure) && self.with_account(|account| account.has_token()) == Some(false);
        repeat
    }

    /// Records an attempt that reached no server. Returns whether no backend is in service.
    fn record_unsent(&self) -> bool {
        if let Some(balancer) = self.balancer() {
            return balancer.is_outage();
        }
        let count = |before| (before < OUTAGE_FAILURES).then_some(before + 1);
        self.0.unsent_in_a_row.fetch_update(Relaxed, Relaxed, count).is_err()
    }

    /// Whether a hedge has a backend that is in service. Without a balancer, nothing says that the server is
    /// not.
    pub(crate) fn has_in_service(&self) -> bool {
        self.balancer().is_none_or(|balancer| balancer.has_in_service())
    }

    fn balancer(&self) -> Option<Arc<dyn Backends>> {
        self.lock().balancer.as_ref().and_then(Weak::upgrade)
    }

    /// Where the next attempt would go.
    fn target(&self) -> Target {
        let Some(balancer) = self.balancer() else { return Target::Same };
        let history = self.lock();
        let is_throttled = history.latest.is_some_and(|answer| answer.is_throttled);
        if is_throttled { Target::Same } else { balancer.target(&history.tried) }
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
    /// Whether it starts beside an earlier attempt, and so may go only to a backend that is in service.
    pub fn is_hedge(&self) -> bool {
        self.is_hedge
    }

    /// Whether the request only reads.
    pub fn is_read(&self) -> bool {
        self.route.0.is_read
    }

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
        history.latest = None;
        history.waiting[self.index] = None;
    }

    /// Tells the balancer what the response says about its backend, and about the attempts that it has
    /// overtaken.
    pub fn end_with_response(&self, answer: Answer) {
        let unsent_in_a_row = &self.route.0.unsent_in_a_row;
        if unsent_in_a_row.load(Relaxed) > 0 {
            unsent_in_a_row.store(0, Relaxed);
        }
        let mut history = self.route.lock();
        history.latest = Some(answer);
        if let Some(account) = history.account.as_ref().filter(|_| answer.is_success) {
            account.tokens().record_success();
        }
        let own = history.waiting[self.index].take();
        if let Verdict::Failure(failure) = answer.verdict {
            if answer.is_throttled {
                return;
            }
            let Some(own) = own else { return };
            if let Some(balancer) = own.balancer.upgrade() {
                balancer.record_error(own.backend, failure.hint().is_some());
            }
        } else if answer.standing == Standing::Decisive && self.route.hedge_delay().is_some() {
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

    /// Runs `work` with the attempt that a retry layer is running on this thread. A balancer within `work`
    /// does not see it.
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
