//! Attempts that start while an earlier one is still open.

use std::future::{pending, poll_fn};
use std::time::Duration;

use quorate_resilience::clock::Clock;
use quorate_resilience::retry::Hint;
use quorate_resilience::route::{HEDGE_RECHECK, HedgeAccount, hedge_delay};
use quorate_resilience::{Failure, TokioClock};
use tokio::time::{Instant, sleep_until, timeout};

use super::Retries;
use crate::Pick;

/// When a request's next hedge starts.
pub(super) struct Hedging {
    delay: Duration,
    /// `None` once the open attempts are to get no further hedge.
    due: Option<Instant>,
    /// Whether a hedge may go to a backend that has been tried, if no other is left.
    may_reuse_backend: bool,
    pub(super) account: HedgeAccount,
}

impl Hedging {
    /// Notes the start of an attempt.
    pub(super) fn restart(&mut self) {
        self.due = Instant::now().checked_add(self.delay);
    }

    /// Gives the open attempts no further hedge.
    pub(super) fn stop(&mut self) {
        self.due = None;
    }
}

impl<T> Retries<'_, T> {
    /// Turns on [hedges](Self::next_hedge). Call it before the first [`pick`](Self::pick), and only for an
    /// idempotent request.
    ///
    /// Each attempt waits for its share of `call_timeout`, and for at least 10 s, before the next one starts
    /// beside it.
    pub fn enable_hedges(&mut self, call_timeout: Option<Duration>) {
        self.hedging = Some(Hedging {
            delay: hedge_delay(call_timeout, self.retrier.policy.config().attempts),
            due: None,
            // A call without a time limit loses nothing by waiting.
            may_reuse_backend: call_timeout.is_some() && !self.retrier.is_proxy,
            account: HedgeAccount::new(self.retrier.tokens.clone()),
        });
    }

    /// Waits until another attempt should start beside the open ones, and picks its backend.
    ///
    /// Poll it together with the open attempts, and let a [`Race`](super::Race) choose among their results. A
    /// hedge uses an attempt, the retry budget and a [token](crate::manual::client#hedges), and goes to a
    /// backend that is in service. It waits while one of the last three is missing. The future stays pending
    /// if no attempt is left, or without [`enable_hedges`](Self::enable_hedges).
    ///
    /// # Cancel safety
    ///
    /// It is cancel safe: a hedge is charged only when it is returned.
    pub async fn next_hedge(&mut self) -> Pick<T> {
        self.next_hedge_after(|_| Some(Instant::now())).await
    }

    /// Records that an attempt has failed while others are still open. The next hedge is then due at once, if
    /// a backend is untried.
    ///
    /// Call it in place of [`retry`](Self::retry).
    pub fn hedge_failed(&mut self, failure: Failure) {
        let is_throttled = self.refusal.is_some_and(|refusal| refusal.is_throttled);
        let is_stopped = failure.is_permanent() || failure.hint() == Some(Hint::Stop);
        let starts_at_once = !is_stopped && !is_throttled && self.pick_untried_in_service().is_some();
        let is_unsent = self.is_unsent(&failure);
        let Some(hedging) = &mut self.hedging else { return };
        if is_unsent {
            self.attempts.note_unsent_hedge();
            hedging.account.refund_unsent();
        }
        if starts_at_once {
            hedging.due = Some(Instant::now());
        } else if is_stopped || failure.hint().is_some() {
            hedging.stop();
        }
    }

    /// `earliest` gets the hedge delay. It returns when the request's body allows a hedge, or `None` if it
    /// allows none.
    pub(crate) async fn next_hedge_after(
        &mut self,
        earliest: impl Fn(Duration) -> Option<Instant>,
    ) -> Pick<T> {
        while let Some(due) = self.hedging.as_ref().and_then(|hedging| hedging.due) {
            sleep_until(due).await;
            let can_pay = self.can_pay_for_hedge();
            let hedging = self.hedging.as_mut().expect("a hedge is due");
            match earliest(hedging.delay).filter(|_| self.attempts.may_hedge()) {
                None => hedging.due = None,
                Some(earliest) if earliest > Instant::now() => hedging.due = Some(earliest),
                // A refill wakes one request, which may have no use for the token. So the others ask again
                // too.
                Some(_) if !can_pay => {
                    let _ = timeout(HEDGE_RECHECK, poll_fn(|cx| hedging.account.poll_token(cx))).await;
                }
                Some(_) => {
                    hedging.due = Some(Instant::now() + HEDGE_RECHECK);
                    if let Some(pick) = self.begin_hedge() {
                        return pick;
                    }
                }
            }
        }
        pending().await
    }

    fn can_pay_for_hedge(&self) -> bool {
        let Some(Hedging { account, .. }) = &self.hedging else { return false };
        account.has_token() || account.may_borrow() && self.pick_untried_in_service().is_some()
    }

    /// Returns `None` if the hedge has no backend or no budget yet.
    fn begin_hedge(&mut self) -> Option<Pick<T>> {
        let pick = match self.pick_untried_in_service() {
            None if self.hedging.as_ref()?.may_reuse_backend => {
                self.retrier.balancer.pick_in_service().ok()?
            }
            untried => untried?,
        };
        self.attempts.hedge(TokioClock::new().now()).ok()?;
        self.hedging.as_mut()?.account.spend();
        self.refusal = None;
        Some(self.begin_attempt(pick))
    }

    fn pick_untried_in_service(&self) -> Option<Pick<T>> {
        let mut excluded = self.tried.clone();
        self.retrier.balancer.exclude_out_of_service(&mut excluded);
        self.pick_usable(&mut excluded)
    }
}
