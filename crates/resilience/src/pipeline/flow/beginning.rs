//! Admission of calls and attempts.

use std::ops::Deref;
use std::task::Context;

use quorate_core::Time;

use super::super::passage::{Progress, Refusal};
use super::super::plan::{ATTEMPT, CALL, RACER};
use super::super::{CallContext, Ended, Pipeline};
use super::{Flow, Next, State, Tried};
use crate::route::Route;
use crate::{Clock, Failure, Rejected, RejectedBy};

impl<P: Deref<Target = Pipeline<C>>, C: Clock> Flow<P, C> {
    /// The call begins.
    pub(in crate::pipeline) fn begin<T, E>(&mut self) -> Next<T, E> {
        let now = self.now();
        self.state = State::Begun;
        let entered = if self.deadline.is_past(now) {
            Err(too_late())
        } else {
            self.call.enter(&self.plan.levels[CALL], &self.caller, now, self.deadline.time())
        };
        self.entered_call(entered)
    }

    fn entered_call<T, E>(&mut self, entered: Result<Progress, Refusal>) -> Next<T, E> {
        let goes_on = self.call.free_at().max(self.now);
        let refusal = match entered {
            Ok(Progress::InLine(_)) => return Next::Line,
            Ok(Progress::Through) if is_over(self.call.end, goes_on) => too_late(),
            Ok(Progress::Through) if goes_on > self.now => return Next::Again(goes_on, None),
            Ok(Progress::Through) => return self.enter_attempt(),
            Err(refusal) => refusal,
        };
        let failure = Failure::own_rejection(&refusal.1);
        self.over(Tried::Refused(refusal.0, refusal.1), failure, None, [Ended::NotStarted; 3])
    }

    /// Polls a queued call. Returns the next step, or when to poll again.
    pub(in crate::pipeline) fn look<T, E>(&mut self, context: &mut Context<'_>) -> Result<Next<T, E>, Time> {
        self.is_stale = true;
        let now = self.now();
        let levels = &self.plan.levels;
        let caller = &self.caller;
        let call = self.call.is_in_line();
        let attempt = self.attempt.is_in_line();
        let looked = if call {
            self.call.look(&levels[CALL], caller, now, self.deadline.time(), context)
        } else if attempt {
            self.attempt.look(&levels[ATTEMPT], caller, now, self.call.end, context)
        } else {
            self.racer.look(&levels[RACER], caller, now, self.attempt.end, context)
        };
        match looked {
            Ok(Progress::InLine(look_at)) => Err(look_at),
            looked if call => Ok(self.entered_call(looked)),
            looked if attempt => Ok(self.entered_attempt(looked)),
            looked => Ok(self.entered_racer(looked)),
        }
    }

    /// An attempt begins.
    pub(in crate::pipeline) fn enter_attempt<T, E>(&mut self) -> Next<T, E> {
        let now = self.now();
        if !self.started && self.retry.made == 1 && now > self.call.began {
            // This delay came from a gate. Later delays are backoff, which counts towards the call's timeouts.
            self.call.go_on(&self.plan.levels[CALL], now, self.deadline.time());
        }
        // A pause may have ended late.
        let entered = if is_over(self.call.end, now) {
            Err(too_late())
        } else {
            self.attempt.enter(&self.plan.levels[ATTEMPT], &self.caller, now, self.call.end)
        };
        self.entered_attempt(entered)
    }

    fn entered_attempt<T, E>(&mut self, entered: Result<Progress, Refusal>) -> Next<T, E> {
        let entered = match entered {
            Ok(Progress::Through) => {
                self.racer.enter(&self.plan.levels[RACER], &self.caller, self.now, self.attempt.end)
            }
            waits_or_refused => waits_or_refused,
        };
        self.entered_racer(entered)
    }

    fn entered_racer<T, E>(&mut self, entered: Result<Progress, Refusal>) -> Next<T, E> {
        let goes_on = self.attempt.free_at().max(self.racer.free_at()).max(self.now);
        match entered {
            Ok(Progress::InLine(_)) => Next::Line,
            Ok(Progress::Through) if is_over(self.racer.end, goes_on) => self.not_started(too_late()),
            Ok(Progress::Through) => Next::Start(goes_on),
            Err(refusal) => self.not_started(refusal),
        }
    }

    /// The operation of the attempt starts.
    pub(in crate::pipeline) fn start<T, E>(&mut self) -> Result<CallContext, Next<T, E>> {
        let now = self.now();
        if now > self.attempt.entered() {
            // Exclude time spent at gates from server latency.
            self.call.began += now.since(self.attempt.entered());
            self.attempt.go_on(&self.plan.levels[ATTEMPT], now, self.call.end);
            self.racer.go_on(&self.plan.levels[RACER], now, self.attempt.end);
            if is_over(self.racer.end, now) {
                return Err(self.not_started(too_late()));
            }
        }
        self.hedge_at = match &self.plan.hedge {
            Some(policy) if !self.is_once => now + policy.after(now),
            _ => self.route.as_ref().and_then(Route::hedge_delay).map_or(Time::MAX, |delay| now + delay),
        };
        self.hedges_made = 0;
        if !self.started {
            // Credit budgets only now, so that rejected calls earn no retries.
            self.plan.budgets.iter().for_each(|budget| budget.begin_call(now));
        }
        self.started = true;
        self.is_running = true;
        Ok(self.context(0, self.racer.end))
    }

    /// Notes that the attempt waits for the operation's capacity, and returns until when it may.
    pub(in crate::pipeline) fn wait_for_capacity(&mut self) -> Time {
        self.lacked_capacity = true;
        self.racer.end
    }

    /// Handles an attempt that timed out waiting for the operation's capacity.
    pub(in crate::pipeline) fn no_capacity<T, E>(&mut self) -> Next<T, E> {
        let now = self.now();
        let (_, rejected) = too_late();
        self.leave_racer(None, now, Ended::NotStarted);
        let failure = Failure::own_rejection(&rejected).marked_as_timeout();
        self.failed_attempt(Tried::Refused("inner service", rejected), failure, [Ended::NotStarted; 3])
    }

    /// Handles an attempt that was rejected or expired before starting.
    fn not_started<T, E>(&mut self, (stage, rejected): Refusal) -> Next<T, E> {
        self.leave_racer(None, self.now, Ended::NotStarted);
        let failure = Failure::own_rejection(&rejected);
        self.failed_attempt(Tried::Refused(stage, rejected), failure, [Ended::NotStarted; 3])
    }
}

fn too_late() -> Refusal {
    ("deadline", Rejected::new(RejectedBy::TooLate, None))
}

/// Whether `goes_on` is too late to start.
#[inline]
fn is_over(end: Time, goes_on: Time) -> bool {
    end <= goes_on && end != Time::MAX
}
