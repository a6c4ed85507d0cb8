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
mod hedge;
mod race;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, StatusCode};
use quorate_resilience::clock::Clock;
pub use quorate_resilience::http_middleware::Classifier;
use quorate_resilience::http_middleware::{ByStatus, internal};
use quorate_resilience::retry::{Attempts, RetryConfig, Rng};
#[doc(no_inline)]
pub use quorate_resilience::retry::{BudgetConfig, NoRetry};
use quorate_resilience::route::{HedgeTokens, Repeat, Target};
pub use quorate_resilience::{Failure, Outcome, Verdict};
use quorate_resilience::{RetryBudget, RetryPolicy, Time, TokioClock};
use tokio::time::{Instant, sleep};

pub(crate) use self::blame::Trouble;
use self::hedge::Hedging;
pub use self::race::{AttemptId, Race};
use crate::{Balancer, Error, NoBackend, Pick, Tried};

/// The retry rules of one service: its balancer, attempt limit, retry budget and classifier.
///
/// See the [module documentation](self) for an example.
#[doc(alias("failover", "retry policy"))]
pub struct Retrier<T> {
    balancer: Balancer<T>,
    /// [`Retries`] decides on idempotence and the deadline.
    policy: RetryPolicy,
    tokens: Arc<HedgeTokens>,
    classify: Classifier,
    is_proxy: bool,
}

/// The attempts of one request, created by [`Retrier::begin`].
pub struct Retries<'a, T> {
    retrier: &'a Retrier<T>,
    attempts: Attempts<'a>,
    tried: Tried,
    /// The backends that a proxy does not try again.
    excluded: Tried,
    /// The backend that a retry has chosen.
    next: Option<Pick<T>>,
    /// The current attempt's response, if it was a failure.
    refusal: Option<Refusal>,
    /// The current attempt has been sent again after a stale connection.
    has_resent: bool,
    /// Such a resend has broken too, and is not counted as an attempt yet.
    has_broken_resend: bool,
    /// A new connection has broken, so the request may crash its handler.
    may_crash: bool,
    hedging: Option<Hedging>,
}

#[derive(Clone, Copy)]
struct Refusal {
    /// The server asked this caller to slow down, so another backend is no remedy.
    is_throttled: bool,
    /// The backend has served nothing for a while.
    keeps_failing: bool,
}

/// How many failing backends a retry passes over in search of one that works.
const SKIPS_MAX: usize = 8;

impl<T> Retrier<T> {
    /// Creates rules that send a request at most `attempts` times, apart from
    /// [stale connections](Retries::record_stale).
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if `attempts` is zero or the budget is invalid.
    pub fn new(balancer: Balancer<T>, attempts: u32, budget: BudgetConfig) -> Result<Self, Error> {
        let retry = RetryConfig { attempts, total: Duration::MAX, ..RetryConfig::default() };
        let policy = RetryPolicy::new(retry).map_err(Error::from_health)?.idempotent();
        Ok(Self {
            balancer,
            policy: policy.with_budget(Arc::new(RetryBudget::new(budget).map_err(Error::from_health)?)),
            tokens: Arc::default(),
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
    /// There is no backoff, and no second attempt on a backend that answered or timed out.
    /// Each failure counts towards an ejection, even one with `Retry-After`.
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
        let attempts =
            self.policy.begin(TokioClock::new().now(), Time::MAX, Rng::from_seed(self.balancer.random()));
        Retries {
            retrier: self,
            attempts,
            excluded: tried.clone(),
            tried,
            next: None,
            refusal: None,
            has_resent: false,
            has_broken_resend: false,
            may_crash: false,
            hedging: None,
        }
    }

    #[cfg(feature = "client")]
    pub(crate) fn classifier(&self) -> Classifier {
        self.classify
    }
}

impl<T> Retries<'_, T> {
    /// Picks the next attempt's backend. Unhealthy and ejected ones come last.
    ///
    /// # Errors
    ///
    /// [`NoBackend`] if the list is empty, or each backend is draining.
    pub fn pick(&mut self) -> Result<Pick<T>, NoBackend> {
        self.refusal = None;
        let pick =
            self.next.take().map_or_else(|| self.retrier.balancer.pick_last_resort(&mut self.tried), Ok)?;
        Ok(self.begin_attempt(pick))
    }

    /// Classifies a response head, and records it for the backend. Keep `pick` until the body ends.
    ///
    /// A success refills the tokens that pay for [hedges](Self::next_hedge).
    pub fn record_response(
        &mut self,
        pick: &mut Pick<T>,
        status: StatusCode,
        headers: &HeaderMap,
    ) -> Verdict {
        let verdict = (self.retrier.classify)(status, headers);
        let is_failure = matches!(verdict, Verdict::Failure(_));
        let is_throttled = internal::is_throttled(status, headers);
        if is_failure && !is_throttled && self.retrier.is_proxy {
            pick.failure();
        }
        pick.record_verdict(verdict, status, headers);
        if is_failure {
            self.refusal = Some(Refusal { is_throttled, keeps_failing: pick.keeps_failing() });
            self.excluded.insert(pick.slot.id);
        } else if ByStatus::classify(status, headers) == Verdict::Success {
            self.retrier.tokens.record_success();
        }
        verdict
    }

    /// Records that the backend refused a connection, broke one or timed out.
    pub fn record_failure(&mut self, pick: &mut Pick<T>, failure: Failure) {
        pick.record_failure(failure.is_timeout());
        if failure.is_timeout() {
            self.excluded.insert(pick.slot.id);
        } else if failure.outcome() != Outcome::NotDone {
            self.suspect_crash();
        }
    }

    /// Records that a reused connection closed before the response. Returns whether to send the request again
    /// at once, on a new connection to the same backend.
    ///
    /// The server may have closed the connection while it was idle. So a resend uses an attempt only if it
    /// breaks too, and only when each backend has been tried. Once the request has broken a new connection,
    /// each resend uses an attempt, and is left to [`retry`](Self::retry) while a backend is untried. Those
    /// resends are charged to the budget, because the request has reached a server.
    pub fn record_stale(&mut self, pick: &mut Pick<T>, is_idempotent: bool) -> bool {
        if self.has_resent {
            self.suspect_crash();
        }
        let is_first = !self.may_crash;
        let may_resend = is_idempotent
            && (is_first || !self.has_untried() && self.attempts.resend(TokioClock::new().now()));
        self.has_resent = may_resend && is_first;
        if !may_resend {
            pick.failure();
        }
        may_resend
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
        failure: Failure,
        is_idempotent: bool,
        deadline: Instant,
    ) -> Result<(), NoRetry> {
        let Retrier { balancer, is_proxy, .. } = self.retrier;
        let is_sent = failure.outcome() != Outcome::NotDone;
        if is_sent && !is_idempotent {
            return Err(NoRetry::Unknown);
        }
        let mut next = self.pick_another();
        let target = match &next {
            _ if self.refusal.is_some_and(|refusal| refusal.is_throttled) => Target::Same,
            // Health lags behind a restart, and a proxy cannot wait for it.
            Some(_) if *is_proxy && !is_sent => Target::Working,
            Some(pick) if !pick.has_just_failed() => Target::Working,
            Some(_) => Target::Other,
            None if *is_proxy => {
                self.tried = self.excluded.clone();
                next = Some(balancer.pick_last_resort(&mut self.tried).map_err(|_| NoRetry::Attempts)?);
                Target::Other
            }
            None => Target::Same,
        };
        let left = deadline.saturating_duration_since(Instant::now());
        // For a proxy, any pause is too long.
        let left = if *is_proxy { left.min(Duration::from_nanos(1)) } else { left };
        let now = TokioClock::new().now();
        let is_unsent = self.is_unsent(&failure);
        let is_outage = is_unsent && balancer.is_outage();
        let mut repeat = Repeat { target, is_unsent, is_outage, lacks_token: false };
        let payer = self.hedging.as_mut().filter(|_| repeat.needs_token(&failure));
        repeat.lacks_token = payer.as_ref().is_some_and(|hedging| !hedging.account.has_token());
        let pause = self.attempts.retry_to(repeat, now, now + left, failure)?;
        if let Some(hedging) = payer {
            hedging.account.spend();
        }
        if !pause.is_zero() {
            drop(next);
            sleep(pause).await;
            next = self.pick_another();
        }
        if next.is_none() {
            self.tried.clear();
        }
        self.next = next;
        Ok(())
    }

    /// Whether a backend is left that the request has not been sent to.
    pub(crate) fn has_untried(&self) -> bool {
        self.pick_another().is_some()
    }

    /// Whether the attempt that ended with `failure` reached no server.
    fn is_unsent(&self, failure: &Failure) -> bool {
        // A response shows that it has reached one, even if the classifier knows that it had no effect.
        failure.outcome() == Outcome::NotDone && self.refusal.is_none()
    }

    fn begin_attempt(&mut self, pick: Pick<T>) -> Pick<T> {
        self.has_resent = false;
        self.tried.insert(pick.slot.id);
        self.count_broken_resend();
        if let Some(hedging) = &mut self.hedging {
            hedging.restart();
        }
        pick
    }

    fn suspect_crash(&mut self) {
        self.may_crash = true;
        self.has_broken_resend |= std::mem::take(&mut self.has_resent);
        self.count_broken_resend();
    }

    /// Counts a broken resend as an attempt, once each backend has been tried.
    ///
    /// A process that is being killed can close its connections before its listener, and so break both the
    /// reused connection and the resend. That must not cost the attempt of a backend that works.
    fn count_broken_resend(&mut self) {
        if self.has_broken_resend && !self.has_untried() {
            self.has_broken_resend = false;
            self.attempts.count_resend();
        }
    }

    /// Picks a usable backend outside `tried`, preferring one that works. It adds each backend that it
    /// considers to `tried`.
    fn pick_usable(&self, tried: &mut Tried) -> Option<Pick<T>> {
        let mut failing = None;
        for pick in std::iter::from_fn(|| self.retrier.balancer.pick_untried(tried).ok()).take(SKIPS_MAX) {
            if !pick.has_just_failed() {
                return Some(pick);
            }
            failing.get_or_insert(pick);
        }
        failing
    }

    /// Picks an untried backend for a retry. Those that are out of service come last.
    fn pick_another(&self) -> Option<Pick<T>> {
        let balancer = &self.retrier.balancer;
        let mut tried = self.tried.clone();
        // A backend that is out of service may have recovered. After one bad response, a frozen one is not
        // worth the wait.
        let is_worth_trying = |pick: &Pick<T>| {
            self.refusal
                .is_none_or(|refusal| refusal.keeps_failing || !refusal.is_throttled && !pick.seems_frozen())
        };
        self.pick_usable(&mut tried).or_else(|| {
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
