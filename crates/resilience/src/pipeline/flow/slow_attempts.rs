//! The hedges of `ClientLayer`. Unlike those of a hedge stage, they are attempts of the retry stage, and use its limit and budget.

use std::ops::Deref;

use quorate_core::Time;

use super::super::passage::{Passage, Progress};
use super::super::plan::REQUEST;
use super::super::{CallContext, Pipeline};
use super::Flow;
use crate::route::{HEDGE_RECHECK, Route};
use crate::{Clock, Failure, Hint, NoRetry};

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
        self.hedge_at = now + HEDGE_RECHECK;
        // A call without a time limit loses nothing by waiting, so it is not sent to one server twice.
        let has_target = self.call.end != Time::MAX || route.has_untried();
        if !is_possible || !has_target || now >= self.call.end {
            return None;
        }
        match self.retry.hedge(&policy, now) {
            Ok(()) => self.hedge_at = now + delay,
            Err(NoRetry::Budget) => return None,
            Err(_) => {
                self.stop_hedging();
                return None;
            }
        }
        let mut passage = Passage::of_hedge();
        let entered = passage.enter(&self.plan.levels[REQUEST], &self.caller, now, self.attempt.end);
        debug_assert!(entered == Ok(Progress::Through), "the layer's default stages have no gates");
        let end = passage.end;
        self.hedges.push(passage);
        Some(self.context(0, end))
    }

    /// Handles a failure while other attempts are open. As in gRPC proposal A6, the next hedge then starts at once.
    pub(super) fn replace_failed_attempt(&mut self, now: Time, failure: &Failure) {
        let Some(route) = self.hedged_route().cloned() else { return };
        if route.repeat(failure).is_unsent {
            self.retry.note_unsent_hedge();
        }
        let is_stopped = self.is_permanent || self.hint == Some(Hint::Stop);
        if !is_stopped && route.has_untried() {
            self.hedge_at = now;
        }
    }
}
