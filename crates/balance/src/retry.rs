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
#[cfg(feature = "client")]
mod hedge;
#[cfg(feature = "client")]
mod tokens;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, StatusCode};
use quorate_resilience::clock::Clock;
pub use quorate_resilience::http_middleware::Classifier;
use quorate_resilience::http_middleware::{ByStatus, internal};
use quorate_resilience::retry::{Attempts, Repeat, RetryConfig, Rng, Target};
#[doc(no_inline)]
pub use quorate_resilience::retry::{BudgetConfig, NoRetry};
pub use quorate_resilience::{Failure, Outcome, Verdict};
use quorate_resilience::{RetryBudget, RetryPolicy, Time, TokioClock};
use tokio::time::{Instant, sleep};

pub(crate) use self::blame::Trouble;
use crate::{Balancer, Error, NoBackend, Pick, Tried};

/// The retry rules of one service: its balancer, attempt limit, retry budget and classifier.
///
/// See the [module documentation](self) for an example.
#[doc(alias("failover", "retry policy"))]
pub struct Retrier<T> {
    balancer: Balancer<T>,
    /// [`Retries`] decides on idempotence and the deadline.
    policy: RetryPolicy,
    #[cfg(feature = "client")]
    tokens: Arc<tokens::HedgeTokens>,
    classify: Classifier,
}

/// The attempts of one request, created by [`Retrier::begin`].
pub struct Retries<'a, T> {
    retrier: &'a Retrier<T>,
    attempts: Attempts<'a>,
    tried: Tried,
    /// The backend that a retry has chosen.
    next: Option<Pick<T>>,
    /// The current attempt's response, if it was a failure.
    refusal: Option<Refusal>,
    /// Whether an attempt that has been retried may have reached a server.
    was_sent: bool,
    #[cfg(feature = "client")]
    hedging: Option<hedge::Hedging>,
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
    /// Creates rules that send a request at most `attempts` times.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if `attempts` is zero or the budget is invalid.
    pub fn new(balancer: Balancer<T>, attempts: u32, budget: BudgetConfig) -> Result<Self, Error> {
        let retry = RetryConfig { attempts, total: Some(Duration::MAX), ..RetryConfig::default() };
        let policy = RetryPolicy::new(retry)?.idempotent();
        Ok(Self {
            balancer,
            policy: policy.with_budget(Arc::new(RetryBudget::new(budget)?)),
            #[cfg(feature = "client")]
            tokens: Arc::default(),
            classify: ByStatus::classify,
        })
    }

    /// Replaces the [`Classifier`], which decides which responses are failures.
    #[must_use]
    pub fn classify_with(self, classify: Classifier) -> Self {
        Self { classify, ..self }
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
            tried,
            next: None,
            refusal: None,
            was_sent: false,
            #[cfg(feature = "client")]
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
    pub fn record_response(
        &mut self,
        pick: &mut Pick<T>,
        status: StatusCode,
        headers: &HeaderMap,
    ) -> Verdict {
        let verdict = (self.retrier.classify)(status, headers);
        pick.record_verdict(verdict, status, headers);
        let is_failure = matches!(verdict, Verdict::Failure(_));
        if is_failure {
            let is_throttled = internal::is_throttled(status, headers);
            self.refusal = Some(Refusal { is_throttled, keeps_failing: pick.keeps_failing() });
        }
        #[cfg(feature = "client")]
        if !is_failure && ByStatus::classify(status, headers) == Verdict::Success {
            self.retrier.tokens.record_success();
        }
        verdict
    }

    /// Records that the backend refused a connection, broke one or timed out.
    pub fn record_failure(&mut self, pick: &mut Pick<T>, failure: Failure) {
        pick.record_failure(failure.is_timeout());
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
        let is_sent = failure.outcome() != Outcome::NotDone;
        if is_sent && !is_idempotent {
            return Err(NoRetry::Unknown);
        }
        let is_unsent = self.is_unsent(&failure);
        let mut next = self.pick_another();
        let target = match &next {
            _ if self.refusal.is_some_and(|refusal| refusal.is_throttled) => Target::Same,
            Some(pick) if !pick.has_just_failed() => Target::Working,
            // Dead backends must leave an attempt for the one that the request has reached.
            Some(_) if is_unsent && self.was_sent => Target::Working,
            Some(_) => Target::Other,
            None => Target::Same,
        };
        let left = deadline.saturating_duration_since(Instant::now());
        let now = TokioClock::new().now();
        let is_charged = self.is_charged(&failure, target);
        self.was_sent |= !is_unsent;
        // After a timeout, the server may still work on the request. The retry then loads it as a hedge does.
        #[cfg(feature = "client")]
        let payer =
            self.hedging.as_mut().filter(|_| failure.is_timeout() && is_sent && target != Target::Working);
        #[cfg(feature = "client")]
        if payer.as_ref().is_some_and(|hedging| !hedging.account.has_token()) && !left.is_zero() {
            return Err(NoRetry::Budget);
        }
        let pause =
            self.attempts.retry_to(Repeat { target, is_unsent, is_charged }, now, now + left, failure)?;
        #[cfg(feature = "client")]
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
    #[cfg(feature = "client")]
    pub(crate) fn has_untried(&self) -> bool {
        self.pick_another().is_some()
    }

    /// Whether the attempt that ended with `failure` reached no server.
    fn is_unsent(&self, failure: &Failure) -> bool {
        // A response shows that it has reached one, even if the classifier knows that it had no effect.
        failure.outcome() == Outcome::NotDone && self.refusal.is_none()
    }

    /// Whether the budget pays for a retry to `target`, which it usually does if the request may have reached
    /// a server (gRPC proposal A6).
    fn is_charged(&self, failure: &Failure, target: Target) -> bool {
        if self.is_unsent(failure) {
            // In an outage, retries would only multiply the connection attempts.
            return self.retrier.balancer.is_outage();
        }
        // A killed backend breaks all its requests at once, which may be more than any budget holds.
        let is_first_break = !self.was_sent && self.refusal.is_none() && !failure.is_timeout();
        !(is_first_break && target == Target::Working)
    }

    fn begin_attempt(&mut self, pick: Pick<T>) -> Pick<T> {
        self.tried.insert(pick.slot.id);
        #[cfg(feature = "client")]
        if let Some(hedging) = &mut self.hedging {
            hedging.restart();
        }
        pick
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
