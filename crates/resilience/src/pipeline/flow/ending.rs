//! Completion of calls and attempts, and attribution of failures.

use std::ops::Deref;
use std::time::Duration;

use quorate_core::Time;

use super::super::plan::{ATTEMPT, CALL, RACER};
use super::super::{CallError, CallErrorKind, Ended, Pipeline, Verdict};
use super::{Endings, Flow, Next, State, Tried};
use crate::route::Repeat;
use crate::{Clock, EventKind, Failure, NoRetry};

impl<P: Deref<Target = Pipeline<C>>, C: Clock> Flow<P, C> {
    /// Whether the operation failed because of its deadline, allowing for rounding and a network-delay margin.
    pub(super) fn has_kept_to_its_end(&self, hedge: Option<usize>, now: Time, failure: &Failure) -> bool {
        let racer = self.racer(hedge);
        let waited = now.since(racer.began);
        let left = racer.end.since(now);
        left <= waited.min(HEADER_STEP) || (failure.is_timeout() && left <= waited / 3)
    }

    /// Reports a timeout to the observer and the responsible adaptive timeouts. Returns each level's result.
    pub(super) fn run_out_of_time(&self, hedge: Option<usize>, now: Time, others: bool) -> Endings {
        let racer = self.racer(hedge);
        let levels = &self.plan.levels;
        let waited = now.since(racer.began);
        self.tell(EventKind::TimedOut { after: waited });
        if self.lacked_capacity && waited < racer.began.since(racer.entered()) {
            // Most of the time passed before the request was sent.
            return [Ended::Abandoned; 3];
        }
        if racer.has_own_end {
            levels[RACER].record_cut(now, waited);
        } else if others {
            // A shared timeout is recorded once, by the last request it ends.
        } else if self.attempt.has_own_end {
            levels[ATTEMPT].record_cut(now, now.since(self.attempt.began));
        } else if self.call.has_own_end {
            levels[CALL].record_cut(now, now.since(self.call.began));
        }
        self.timeout_endings(racer.has_own_end)
    }

    /// Attributes a timeout to the level that set it and to outer levels. Inner levels count it only if they have no
    /// timeout of their own. No level counts the caller's deadline, which says nothing about the server.
    fn timeout_endings(&self, racer_has_own_end: bool) -> Endings {
        let by = if racer_has_own_end {
            RACER
        } else if self.attempt.has_own_end {
            ATTEMPT
        } else if self.call.has_own_end {
            CALL
        } else {
            return [Ended::Abandoned; 3];
        };
        let is_limited_inside = self.plan.levels[by + 1..].iter().any(|level| !level.limits.is_empty());
        let inside = if is_limited_inside { Ended::Abandoned } else { Ended::TimedOut };
        [CALL, ATTEMPT, RACER].map(|level| if level <= by { Ended::TimedOut } else { inside })
    }

    /// Releases a failed request. Budgets count it only if it is attributed to the server.
    pub(super) fn leave_failed(&mut self, hedge: Option<usize>, now: Time, ended: Ended, failure: &Failure) {
        self.leave_racer(hedge, now, ended);
        if ended != Ended::Abandoned {
            self.plan.budgets.iter().for_each(|budget| budget.attempt_failed(failure));
        }
    }

    /// Completes the call. Losing requests must already be dropped.
    pub(super) fn answered<T, E>(
        &mut self,
        hedge: Option<usize>,
        result: Result<T, E>,
        ended: Ended,
    ) -> Result<T, CallError<E>> {
        let now = self.now;
        // Only successes are latency samples.
        if self.plan.measures && ended == Ended::Success {
            let took = now.since(hedge.map_or(self.racer.began, |index| self.hedges[index].began));
            if let Some(policy) = &self.plan.hedge {
                // Measure from the original request, which would have taken at least this long.
                policy.record(now, now.since(self.racer.began));
            }
            self.plan.levels[RACER].record(now, took);
            self.plan.levels[ATTEMPT].record(now, now.since(self.attempt.began));
            self.plan.levels[CALL].record(now, now.since(self.call.began));
        }
        if ended == Ended::Success {
            self.retry.succeeded(self.plan.retry.as_deref(), &self.plan.budgets);
        }
        #[cfg(feature = "http")]
        if self.kept.is_some() {
            self.keep_passes(hedge, now, ended);
        }
        self.leave_racer(hedge, now, ended);
        self.leave_rest(now, Ended::Abandoned);
        self.attempt.leave(&self.plan.levels[ATTEMPT], now, ended);
        self.call.leave(&self.plan.levels[CALL], now, ended);
        self.state = State::Finished;
        self.tell(EventKind::Succeeded { attempts: self.retry.made, hedged: hedge.is_some() });
        result.map_err(|error| {
            let verdict = if ended == Ended::Success { Verdict::Success } else { Verdict::Neither };
            self.error(CallErrorKind::Failed(error), verdict, None)
        })
    }

    /// Leaves the gates of the request that was answered, except those that keep their pass.
    #[cfg(feature = "http")]
    #[inline(never)]
    fn keep_passes(&mut self, hedge: Option<usize>, now: Time, ended: Ended) {
        let Some(kept) = &mut self.kept else { return };
        let racer = hedge.map_or(&mut self.racer, |index| &mut self.hedges[index]);
        for (level, passage) in [(RACER, racer), (ATTEMPT, &mut self.attempt), (CALL, &mut self.call)] {
            passage.leave_keeping(&self.plan.levels[level], now, ended, kept);
        }
    }

    /// Handles an attempt whose requests all failed or were rejected.
    pub(super) fn failed_attempt<T, E>(
        &mut self,
        tried: Tried<T, E>,
        mut failure: Failure,
        endings: Endings,
    ) -> Next<T, E> {
        let now = self.now();
        self.leave_rest(now, Ended::Abandoned);
        self.stop_hedging();
        self.is_running = false;
        self.lacked_capacity = false;
        self.attempt.leave(&self.plan.levels[ATTEMPT], now, endings[ATTEMPT]);
        if let Some(hint) = self.hint.take() {
            failure = failure.with_hint(hint);
        }
        if self.is_permanent {
            failure = failure.made_permanent();
        }
        if !matches!(tried, Tried::Refused(..)) {
            self.tell(EventKind::AttemptFailed { attempt: self.retry.made, outcome: failure.outcome() });
        }
        let Some(policy) = self.plan.retry.clone() else { return self.over(tried, failure, None, endings) };
        if self.is_once && self.started {
            return self.over(tried, failure, Some(NoRetry::Once), endings);
        }
        let pipeline = &self.pipeline;
        let route = self.route.as_ref().filter(|_| !failure.is_own_rejection());
        let repeat = route.map_or(Repeat::UNROUTED, |route| route.repeat(&failure));
        // When the last retry has to begin.
        self.retry.end = self.call.end.min(self.call.entered() + policy.config().total);
        match self.retry.retry(&policy, now, failure, repeat, || pipeline.fork_rng()) {
            Ok(pause) => {
                self.tell(EventKind::Retrying { attempt: self.retry.made, pause });
                let error = if let Tried::Failed(result) = tried { result.err() } else { None };
                Next::Again(now + pause, error)
            }
            Err(reason) => {
                if reason == NoRetry::Budget {
                    self.tell(EventKind::RetryRefused);
                }
                self.over(tried, failure, Some(reason), endings)
            }
        }
    }

    /// The call has failed.
    pub(super) fn over<T, E>(
        &mut self,
        tried: Tried<T, E>,
        failure: Failure,
        reason: Option<NoRetry>,
        endings: Endings,
    ) -> Next<T, E> {
        let now = self.now();
        // If an earlier attempt ran, an inner rejection must not refund the outer gates' permits.
        let unused = endings[CALL] == Ended::NotStarted && self.started;
        let ended = if unused { Ended::Abandoned } else { endings[CALL] };
        #[cfg(feature = "http")]
        if let (Some(kept), Tried::Failed(Ok(_))) = (&mut self.kept, &tried) {
            self.call.leave_keeping(&self.plan.levels[CALL], now, ended, kept);
        }
        self.call.leave(&self.plan.levels[CALL], now, ended);
        self.state = State::Finished;
        let failure = if self.unknown { failure.after_unknown_outcome() } else { failure };
        let attempts = self.retry.made;
        let outcome = failure.outcome();
        let kind = match tried {
            Tried::Failed(Err(error)) => CallErrorKind::Failed(error),
            Tried::Failed(Ok(value)) => {
                self.bad_answer = Some((failure, reason));
                self.tell(EventKind::Failed { attempts, outcome });
                return Next::Over(Ok(value));
            }
            Tried::Refused(stage, rejected) => CallErrorKind::Rejected { stage, rejected },
            Tried::Cut(after) => CallErrorKind::TimedOut { after },
        };
        // A call ends once: refused, or failed.
        self.tell(match &kind {
            CallErrorKind::Rejected { stage, rejected } => {
                EventKind::Rejected { stage, reason: rejected.reason }
            }
            _ => EventKind::Failed { attempts, outcome },
        });
        Next::Over(Err(self.error(kind, Verdict::Failure(failure), reason)))
    }
}

/// Millisecond headers and timers can end a call this much early.
const HEADER_STEP: Duration = Duration::from_millis(1);
