//! The two steps of each call, admission and recording its result, for each state of the breaker.

use std::time::Duration;

use quorate_core::Time;

use super::state::{CallResult, Kind, StateWord};
use super::{Breaker, Counts};
use crate::error::{Rejected, RejectedBy};

impl Breaker {
    /// Admits or rejects a call. Returns the state in which it was admitted.
    #[inline]
    pub(super) fn admit(&self, now: Time) -> Result<StateWord, Rejected> {
        let word = self.load();
        if word.kind() == Kind::Closed { Ok(word) } else { self.admit_unless_closed(now) }
    }

    #[inline(never)]
    fn admit_unless_closed(&self, now: Time) -> Result<StateWord, Rejected> {
        // After a transition, whichever thread has made it, the call is judged by the new state.
        loop {
            let word = self.load();
            match word.kind() {
                Kind::Closed | Kind::ForcedClosed | Kind::MetricsOnly => return Ok(word),
                Kind::ForcedOpen => return Err(Rejected::new(RejectedBy::BreakerForced, None)),
                Kind::InTransition => return Err(self.rejected_as_open(now)),
                Kind::Open if !self.is_period_over(now) => return Err(self.rejected_as_open(now)),
                Kind::Open => {
                    if self.claim_transition(word) {
                        self.enter_half_open(word, now);
                    }
                }
                Kind::HalfOpen => {
                    if let Some(admission) = self.admit_probe(word, now) {
                        return admission;
                    }
                }
            }
        }
    }

    /// Records the result of a call admitted in `epoch`, and makes the transition that it causes.
    #[inline(never)]
    pub(super) fn record_and_evaluate(&self, epoch: u32, began: Time, now: Time, result: CallResult) {
        loop {
            let word = self.load();
            // A call from before the latest transition must not count as a probe, or in the new window.
            if word.epoch() != epoch {
                return;
            }
            match word.kind() {
                Kind::Closed | Kind::MetricsOnly => return self.record_in_window(word, now, result),
                Kind::HalfOpen => {
                    if self.record_probe(word, began, now, result) {
                        return;
                    }
                }
                Kind::Open | Kind::ForcedOpen | Kind::ForcedClosed | Kind::InTransition => return,
            }
        }
    }

    /// Whether the failed calls or the slow calls reach their configured rate.
    pub(super) fn reaches_threshold(&self, counts: Counts) -> bool {
        self.tunables.failure_rate().is_reached(counts.failed, counts.total)
            || self.tunables.slow_rate().is_reached(counts.slow, counts.total)
    }

    /// Counts a result in the sliding window, and opens a closed breaker if the window then reaches a
    /// threshold.
    fn record_in_window(&self, word: StateWord, now: Time, result: CallResult) {
        let epoch = word.epoch();
        let counts = match self.window.record(epoch, now, result, || self.load().epoch() == epoch) {
            Some(counts) => counts,
            // The rates have not risen, but the thresholds are new.
            None if self.tunables.take_change() => self.window.counts(epoch, now),
            None => return,
        };
        if counts.total < u64::from(self.tunables.reachable_minimum()) {
            return;
        }
        self.window.mark_evaluated(epoch, now);
        if self.reaches_threshold(counts) && word.kind() == Kind::Closed && self.claim_transition(word) {
            self.open(word, now, counts);
        }
    }

    fn rejected_as_open(&self, now: Time) -> Rejected {
        let end = self.period_end();
        // A thread that is opening the breaker may not have stored the end yet.
        let left = if end == Time::MAX { self.tunables.config().open_for } else { end.since(now) };
        Rejected::new(RejectedBy::BreakerOpen, (left > Duration::ZERO).then_some(left))
    }
}
