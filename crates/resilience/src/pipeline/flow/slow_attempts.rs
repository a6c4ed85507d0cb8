//! The hedges of `ClientLayer`. Unlike those of a hedge stage, they are attempts of the retry stage, and use
//! its limit and budget.

use std::ops::Deref;
use std::task::Context;

use quorate_core::{Outcome, Time};

use super::super::gate_progress::{GateProgress, Progress};
use super::super::plan::REQUEST;
use super::super::{CallContext, Ended, Pipeline, Verdict};
use super::Flow;
use crate::clock::Clock;
use crate::retry::{Failure, Hint};
use crate::route::{HEDGE_RECHECK, HedgeAccount, Route};

impl<P: Deref<Target = Pipeline<C>>, C: Clock> Flow<P, C> {
    /// The route, if the call's slow attempts are hedged.
    pub(in crate::pipeline) fn hedged_route(&self) -> Option<&Route> {
        self.route.as_ref().filter(|route| route.hedge_delay().is_some())
    }

    /// Returns the context for the next attempt, if it may start beside the open ones.
    pub(super) fn hedge_slow_attempt(&mut self, now: Time, is_possible: bool) -> Option<CallContext> {
        let route = self.route.clone()?;
        let delay = route.hedge_delay()?;
        let policy = self.plan.retry.clone()?;
        if !self.retry.may_hedge(&policy) {
            return None;
        }
        self.hedge_at = now + HEDGE_RECHECK;
        if !is_possible || now >= self.call.end {
            return None;
        }
        let has_token = route.with_account(|account| account.has_token())?;
        let may_borrow = route.with_account(|account| account.may_borrow())? && route.has_untried();
        if !has_token && !may_borrow {
            self.awaits_token = true;
            return None;
        }
        // A call without a time limit loses nothing by waiting, so it is not sent to one server twice.
        let has_target =
            if self.call.end == Time::MAX { route.has_untried() } else { route.has_in_service() };
        if !has_target || self.retry.hedge(&policy, now).is_err() {
            return None;
        }
        route.begin_hedge();
        self.hedge_at = now + delay;
        let mut gate_progress = GateProgress::of_hedge();
        let entered = gate_progress.enter(&self.plan.levels[REQUEST], &self.caller, now, self.attempt.end);
        debug_assert!(entered == Ok(Progress::Through), "the layer's default stages have no gates");
        let end = gate_progress.end;
        self.hedges.push(gate_progress);
        Some(self.context(0, end))
    }

    /// Makes a hedge that waits for a token due once there is one. Returns whether it has.
    pub(in crate::pipeline) fn poll_token(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(route) = self.route.as_ref().filter(|_| self.awaits_token) else { return false };
        let has_token = route.with_account(|account| account.poll_token(cx).is_ready()) == Some(true);
        if has_token {
            self.awaits_token = false;
            self.is_hedge_due = true;
        }
        has_token
    }

    /// Notes whether an attempt may have had an effect. `verdict` is `None` after a timeout.
    pub(in crate::pipeline) fn note_outcome(&mut self, verdict: Option<Verdict>) {
        let is_not_done =
            matches!(verdict, Some(Verdict::Failure(failure)) if failure.outcome() == Outcome::NotDone);
        self.has_unknown_outcome |= !is_not_done;
    }

    /// Ends an attempt whose result does not end the race. `verdict` is `None` after a timeout.
    pub(in crate::pipeline) fn leave_race(&mut self, hedge: Option<usize>, verdict: Option<Verdict>) {
        self.invalidate_time();
        let now = self.now();
        match verdict {
            Some(Verdict::Failure(failure)) => {
                let (failure, _) = self.record_failure(hedge, now, failure, true);
                self.replace_failed_attempt(now, &failure);
            }
            Some(Verdict::Success | Verdict::IGNORE) | None => {
                self.leave_request(hedge, now, Ended::Abandoned)
            }
        }
    }

    /// Handles a failure while other attempts are open. As in gRPC proposal A6, the next hedge then starts at
    /// once.
    fn replace_failed_attempt(&mut self, now: Time, failure: &Failure) {
        let Some(route) = self.hedged_route().cloned() else { return };
        if route.record_failure(failure).is_unsent {
            self.retry.note_unsent_hedge();
            route.with_account(HedgeAccount::refund_unsent);
        }
        let is_stopped = self.is_permanent || self.hint == Some(Hint::Stop);
        if !is_stopped && route.has_untried() {
            self.hedge_at = now;
        }
    }
}
