//! Attempts that start while an earlier one is still open.

use std::future::pending;
use std::time::Duration;

use quorate_resilience::route::{HEDGE_RECHECK, hedge_delay};
use quorate_resilience::{Clock, Failure, Hint, TokioClock};
use tokio::time::{Instant, sleep_until};

use super::Retries;
use crate::Pick;

/// When a request's next hedge starts.
pub(super) struct Hedging {
    delay: Duration,
    /// `None` once the open attempts are to get no further hedge.
    due: Option<Instant>,
    /// Whether a hedge may go to a backend that has been tried, if no other is left.
    may_reuse_backend: bool,
}

impl Hedging {
    /// Notes the start of an attempt.
    pub(super) fn restart(&mut self) {
        self.due = Instant::now().checked_add(self.delay);
    }
}

impl<T> Retries<'_, T> {
    /// Turns on [hedges](Self::next_hedge). Call it before the first [`pick`](Self::pick), and only for an idempotent request.
    ///
    /// Each attempt waits for its share of `call_timeout`, and for at least 10 s, before the next one starts beside it.
    pub fn enable_hedges(&mut self, call_timeout: Option<Duration>) {
        self.hedging = Some(Hedging {
            delay: hedge_delay(call_timeout, self.retrier.policy.config().attempts),
            due: None,
            // A call without a time limit loses nothing by waiting.
            may_reuse_backend: call_timeout.is_some() && !self.retrier.is_proxy,
        });
    }

    /// Waits until another attempt should start beside the open ones, and picks its backend.
    ///
    /// Poll it together with the open attempts. A hedge uses an attempt and the retry budget, and waits while the budget is
    /// empty. The future stays pending if no attempt is left, or without [`enable_hedges`](Self::enable_hedges).
    ///
    /// # Cancel safety
    ///
    /// It is cancel safe: a hedge is charged only when it is returned.
    pub async fn next_hedge(&mut self) -> Pick<T> {
        self.next_hedge_after(|_| Some(Instant::now())).await
    }

    /// Records that an attempt has failed while others are still open. The next hedge is then due at once, if a backend is untried.
    ///
    /// Call it in place of [`retry`](Self::retry).
    pub fn hedge_failed(&mut self, failure: Failure) {
        let is_throttled = self.refusal.is_some_and(|refusal| refusal.is_throttled);
        let is_stopped = failure.is_permanent() || failure.hint() == Some(Hint::Stop);
        let starts_at_once = !is_stopped && !is_throttled && self.has_untried();
        if self.is_unsent(&failure) {
            self.attempts.note_unsent_hedge();
        }
        let Some(hedging) = &mut self.hedging else { return };
        if starts_at_once {
            hedging.due = Some(Instant::now());
        } else if is_stopped || failure.hint().is_some() {
            hedging.due = None;
        }
    }

    /// `earliest` gets the hedge delay. It returns when the request's body allows a hedge, or `None` if it allows none.
    pub(crate) async fn next_hedge_after(
        &mut self,
        earliest: impl Fn(Duration) -> Option<Instant>,
    ) -> Pick<T> {
        while let Some(Hedging { delay, due: Some(due), may_reuse_backend }) = self.hedging {
            sleep_until(due).await;
            let now = Instant::now();
            let next_due = match earliest(delay) {
                Some(earliest) if earliest > Instant::now() => Some(earliest),
                Some(_) if self.attempts.may_hedge() => match self.begin_hedge(may_reuse_backend) {
                    Some(pick) => return pick,
                    None => Some(now + HEDGE_RECHECK),
                },
                _ => None,
            };
            self.hedging = Some(Hedging { delay, due: next_due, may_reuse_backend });
        }
        pending().await
    }

    /// Returns `None` if the hedge has no backend or no budget yet.
    fn begin_hedge(&mut self, may_reuse_backend: bool) -> Option<Pick<T>> {
        self.refusal = None;
        let pick = match self.pick_another() {
            None if may_reuse_backend => self.retrier.balancer.pick().ok()?,
            untried => untried?,
        };
        self.attempts.hedge(TokioClock::new().now()).ok()?;
        Some(self.begin_attempt(pick))
    }
}
