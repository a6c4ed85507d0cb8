//! Retries and failover for HTTP over connections of your own (feature `http`).
//!
//! The [client](crate::manual::client) runs on it, and its manual has the rules.
//!
//! ```
//! use std::time::Duration;
//! use quorate_balance::retry::{BudgetConfig, Retrier, Verdict};
//! use quorate_balance::{Balancer, Policy, Tried};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # async fn get(backend: &str) -> http::Response<()> {
//! #     http::Response::builder().status(if backend == "a:80" { 503 } else { 200 }).body(()).unwrap()
//! # }
//! let balancer = Balancer::new(Policy::RoundRobin)?;
//! balancer.update(["a:80", "b:80"])?;
//! let retrier = Retrier::new(balancer, 3, BudgetConfig::default())?;
//!
//! let deadline = tokio::time::Instant::now() + Duration::from_secs(30);
//! let mut retries = retrier.begin(Tried::new());
//! let response = loop {
//!     let mut backend = retries.pick()?;
//!     let response = get(&backend).await;
//!     match retries.record_response(&mut backend, response.status(), response.headers()) {
//!         Verdict::Failure(failure) if retries.retry(failure, true, deadline).await.is_ok() => {}
//!         _ => break response,
//!     }
//! };
//! assert_eq!(response.status(), 200);
//! # Ok(()) }
//! ```

mod blame;

use std::fmt;
use std::time::Duration;

use http::{HeaderMap, StatusCode};
use quorate_resilience::http_middleware::ByStatus;
pub use quorate_resilience::http_middleware::Classifier;
use quorate_resilience::{
    Attempts, Clock, Hint, RetryBudget, RetryConfig, RetryPolicy, Rng, Time, TokioClock,
};
#[doc(no_inline)]
pub use quorate_resilience::{BudgetConfig, Failure, NoRetry, Outcome, Verdict};
use tokio::time::{Instant, sleep};

pub(crate) use self::blame::Trouble;
use crate::{Balancer, Error, NoBackend, Pick, Tried};

/// The retry rules of one service: its balancer, attempt limit, retry budget and classifier.
///
/// See the [module documentation](self) for an example.
#[doc(alias("failover", "retry policy"))]
pub struct Retrier<T> {
    balancer: Balancer<T>,
    /// The attempt limit and the backoff. [`Retries`] decides on idempotence, the deadline and the budget.
    policy: RetryPolicy,
    budget: RetryBudget,
    classify: Classifier,
    is_proxy: bool,
    has_budget: bool,
}

/// The attempts of one request, created by [`Retrier::begin`].
pub struct Retries<'a, T> {
    retrier: &'a Retrier<T>,
    start: Time,
    /// Created at the first failure.
    attempts: Option<Attempts<'a>>,
    tried: Tried,
    /// The backends that a proxy does not try again.
    excluded: Tried,
    /// The backend that a retry has chosen.
    next: Option<Pick<T>>,
    /// The current attempt's response, if it was a failure.
    refusal: Option<Refusal>,
    /// The `Retry-After` of a backend that was left for another.
    postponed: Option<Hint>,
    has_resent: bool,
}

#[derive(Clone, Copy)]
struct Refusal {
    status: StatusCode,
    /// The server asked this caller to slow down, so another backend is no remedy.
    is_throttled: bool,
    /// The backend has served nothing for a while.
    keeps_failing: bool,
}

/// How many failing backends a retry passes over in search of one that works.
const SKIPS_MAX: usize = 8;

impl<T> Retrier<T> {
    /// Creates rules that send a request at most `attempts` times.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if `attempts` is zero or the budget is invalid.
    pub fn new(balancer: Balancer<T>, attempts: u32, budget: BudgetConfig) -> Result<Self, Error> {
        let retry = RetryConfig { attempts, total: Duration::MAX, ..RetryConfig::default() };
        Ok(Self {
            balancer,
            policy: RetryPolicy::new(retry).map_err(Error::from_health)?.idempotent(),
            has_budget: budget.percent > 0,
            budget: RetryBudget::new(budget).map_err(Error::from_health)?,
            classify: ByStatus::classify,
            is_proxy: false,
        })
    }

    /// Replaces the [`Classifier`], which decides which responses are failures.
    #[must_use]
    pub fn classify_with(self, classify: Classifier) -> Self {
        Self { classify, ..self }
    }

    /// Leaves all waiting to the caller, as a proxy should.
    ///
    /// There is no backoff, and no second attempt on a backend that answered or timed out. A budget of 0 % also limits failover.
    #[must_use]
    pub fn for_proxy(self) -> Self {
        Self { is_proxy: true, ..self }
    }

    /// The balancer, for updates and status.
    pub fn balancer(&self) -> &Balancer<T> {
        &self.balancer
    }

    /// Begins a request, and credits the budget. `tried` may have a session key.
    pub fn begin(&self, tried: Tried) -> Retries<'_, T> {
        let start = TokioClock::new().now();
        self.budget.deposit(start);
        let (attempts, next, refusal, postponed, has_resent) = Default::default();
        Retries {
            retrier: self,
            start,
            attempts,
            excluded: tried.clone(),
            tried,
            next,
            refusal,
            postponed,
            has_resent,
        }
    }

    #[cfg(feature = "client")]
    pub(crate) fn classifier(&self) -> Classifier {
        self.classify
    }
}

impl<'a, T> Retries<'a, T> {
    /// Picks the next attempt's backend. Unhealthy and ejected ones come last.
    ///
    /// # Errors
    ///
    /// [`NoBackend`] if the list is empty, or each backend is draining.
    pub fn pick(&mut self) -> Result<Pick<T>, NoBackend> {
        self.refusal = None;
        let pick =
            self.next.take().map_or_else(|| self.retrier.balancer.pick_last_resort(&mut self.tried), Ok)?;
        self.tried.insert(pick.slot.id);
        Ok(pick)
    }

    /// Classifies a response head, and records it for the backend. Keep `pick` until the body ends.
    pub fn record_response(
        &mut self,
        pick: &mut Pick<T>,
        status: StatusCode,
        headers: &HeaderMap,
    ) -> Verdict {
        let verdict = (self.retrier.classify)(status, headers);
        let is_throttled = pick.record_verdict(verdict, status, headers);
        if matches!(verdict, Verdict::Failure(_)) {
            self.refusal = Some(Refusal { status, is_throttled, keeps_failing: pick.keeps_failing() });
            self.excluded.insert(pick.slot.id);
        }
        verdict
    }

    /// Records that the backend refused a connection, broke one or timed out.
    pub fn record_failure(&mut self, pick: &mut Pick<T>, failure: Failure) {
        pick.record_failure(failure.is_timeout());
        if failure.is_timeout() {
            self.excluded.insert(pick.slot.id);
        }
    }

    /// Returns whether to send an idempotent request again at once, on a new connection to the same backend.
    ///
    /// Call it if a reused connection closed before the response. The server may have closed it while it was idle, or the
    /// request may crash its handler. So this uses an attempt, but no budget. A limit of one attempt allows it once.
    pub fn resend(&mut self) -> bool {
        let is_first = !std::mem::replace(&mut self.has_resent, true);
        self.count(Failure::new(Outcome::Unknown)).is_ok()
            || is_first && self.retrier.policy.config().attempts == 1
    }

    /// Decides whether to retry, and waits for the backoff if there is one. Call [`pick`](Self::pick) next.
    ///
    /// # Errors
    ///
    /// Why the request must end. No retry starts after `deadline`.
    ///
    /// # Cancel safety
    ///
    /// If it is dropped, the retry stays charged to the attempt limit and the budget.
    pub async fn retry(
        &mut self,
        mut failure: Failure,
        is_idempotent: bool,
        deadline: Instant,
    ) -> Result<(), NoRetry> {
        let Retrier { balancer, budget, is_proxy, has_budget, .. } = self.retrier;
        let is_sent = failure.outcome() != Outcome::NotDone;
        if is_sent && !is_idempotent {
            return Err(NoRetry::Unknown);
        }
        let untried = self.pick_another();
        // A 503's `Retry-After` is about that backend only.
        let is_unavailable =
            self.refusal.is_some_and(|refusal| refusal.status == StatusCode::SERVICE_UNAVAILABLE);
        if untried.is_some() && is_unavailable && matches!(failure.hint(), Some(Hint::After(_))) {
            self.postponed = failure.hint();
            failure = Failure::new(failure.outcome());
        } else if let (None, None, Some(hint)) = (&untried, failure.hint(), self.postponed) {
            failure = failure.with_hint(hint);
        }
        let is_refused = !is_sent && self.refusal.is_none();
        let backoff = self.count(failure.with_untried_backend(is_refused && untried.is_some()))?;
        let is_failover = untried.is_some() && self.refusal.is_none_or(|refusal| !refusal.is_throttled);
        let pause =
            if failure.hint().is_none() && (is_failover || *is_proxy) { Duration::ZERO } else { backoff };
        if pause >= deadline.saturating_duration_since(Instant::now()) || *is_proxy && !pause.is_zero() {
            return Err(NoRetry::Deadline);
        }
        let works = untried.as_ref().is_some_and(|pick| !pick.has_just_failed());
        let is_free = is_failover && (is_refused || works && (*has_budget || !is_proxy));
        // Finding no backend has loaded none.
        let is_charged = !is_free && !self.tried.is_empty();
        self.next = untried;
        if *is_proxy && self.next.is_none() {
            self.tried = self.excluded.clone();
            self.next = Some(balancer.pick_last_resort(&mut self.tried).map_err(|_| NoRetry::Attempts)?);
        }
        if is_charged && !budget.withdraw(TokioClock::new().now()) {
            self.next = None;
            return Err(NoRetry::Budget);
        }
        if !pause.is_zero() {
            self.next = None;
            sleep(pause).await;
            self.next = self.pick_another();
        }
        if self.next.is_none() {
            self.tried.clear();
        }
        Ok(())
    }

    /// Applies the rules that all retries share: the attempt limit, the server's hint and the backoff.
    fn count(&mut self, failure: Failure) -> Result<Duration, NoRetry> {
        let (Retrier { policy, balancer, .. }, start) = (self.retrier, self.start);
        let begin = || policy.begin(start, Time::MAX, Rng::from_seed(balancer.random()));
        self.attempts.get_or_insert_with(begin).retry(TokioClock::new().now(), failure)
    }

    /// Picks an untried backend, preferring one that works.
    fn pick_another(&self) -> Option<Pick<T>> {
        let (balancer, mut tried) = (&self.retrier.balancer, self.tried.clone());
        let mut failing = None;
        for pick in std::iter::from_fn(|| balancer.pick_untried(&mut tried).ok()).take(SKIPS_MAX) {
            if !pick.has_just_failed() {
                return Some(pick);
            }
            failing.get_or_insert(pick);
        }
        // A backend that is out of service may have recovered. After one bad response, a frozen one is not worth the wait.
        let is_worth_trying = |pick: &Pick<T>| {
            self.refusal
                .is_none_or(|refusal| refusal.keeps_failing || !refusal.is_throttled && !pick.seems_frozen())
        };
        failing.or_else(|| {
            std::iter::from_fn(|| balancer.pick_last_resort(&mut tried).ok())
                .take(SKIPS_MAX)
                .find(is_worth_trying)
        })
    }
}

impl<T> fmt::Debug for Retrier<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Retrier").field(&self.balancer).field(&self.policy).finish()
    }
}

impl<T> fmt::Debug for Retries<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Retries").field("tried", &self.tried.len()).finish_non_exhaustive()
    }
}
