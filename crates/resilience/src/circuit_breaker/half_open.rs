//! The half-open state, in which a few probe calls test whether the dependency has recovered.
//!
//! 1. The first call after the open period moves the breaker to half-open: [`Breaker::enter_half_open`].
//! 2. Up to `probes` calls are admitted, and the others are rejected: [`Breaker::admit_probe`]. A probe that
//!    is dropped frees its slot for another call: [`Breaker::release_probe`].
//! 3. Each probe's result is counted: [`Breaker::record_probe`]. The breaker reopens as soon as too many
//!    probes have failed or were slow, and closes if all have completed without that: [`Breaker::decision`].
//! 4. If `half_open_max` passes first, the probes so far decide, and those in flight count as failed:
//!    [`Breaker::decision_at_timeout`]. A hung probe therefore cannot keep the breaker half-open.
//!
//! The probe counts are part of the [`StateWord`]. One compare-and-swap takes a slot or counts a result, and
//! it fails if another thread has changed the counts or the state.

use quorate_core::Time;

use super::state::{CallResult, Kind, StateWord};
use super::{Breaker, Counts};
use crate::error::{Rejected, RejectedBy};

/// How a half-open period ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    /// The dependency has recovered.
    Close,
    /// It has not, so another open period begins.
    Reopen,
}

impl Breaker {
    /// Begins a half-open period with no probes. The caller has claimed the transition from `from`.
    pub(super) fn enter_half_open(&self, from: StateWord, now: Time) {
        let until = now + self.tunables.half_open_max();
        self.publish(from, Kind::HalfOpen, now, Some(until), Counts::default());
    }

    /// Admits a call as a probe, or rejects it. `None` means that the state is no longer `word`, and must be
    /// read again.
    pub(super) fn admit_probe(&self, word: StateWord, now: Time) -> Option<Result<StateWord, Rejected>> {
        if self.is_period_over(now) {
            if self.claim_transition(word) {
                match self.decision_at_timeout(word, now) {
                    Some(decision) => self.leave_half_open(word, now, decision, word.probe_counts()),
                    // Nothing is known about the dependency, so the half-open period starts again.
                    None => self.enter_half_open(word, now),
                }
            }
            return None;
        }
        if self.has_free_probe_slot(word) {
            let has_slot = self.compare_and_swap(word, word.with_probe());
            return has_slot.then_some(Ok(word));
        }
        // If `reconfigure` has lowered `probes`, all probes may be complete, and no further result would
        // decide.
        if let (0, Some(decision)) = (word.in_flight(), self.decision(word)) {
            if self.claim_transition(word) {
                self.leave_half_open(word, now, decision, word.probe_counts());
            }
            return None;
        }
        // There is no `retry_after`, because the time at which a probe ends is unknown.
        Some(Err(Rejected::new(RejectedBy::BreakerProbing, None)))
    }

    /// Counts a probe's result, and leaves the half-open state if that decides. Returns `false` if the state
    /// is no longer `word`, so that nothing was counted.
    pub(super) fn record_probe(&self, word: StateWord, began: Time, now: Time, result: CallResult) -> bool {
        let is_period_over = self.is_period_over(now);
        // A probe that lasted a whole half-open period counts as hung, whatever its result.
        let has_hung = is_period_over && now.since(began) >= self.tunables.half_open_max();
        let counted = word.with_probe_result(if has_hung { CallResult::HUNG } else { result });
        let decision =
            if is_period_over { self.decision_at_timeout(counted, now) } else { self.decision(counted) };
        let Some(decision) = decision else { return self.compare_and_swap(word, counted) };
        if !self.claim_transition(word) {
            return false;
        }
        self.leave_half_open(word, now, decision, counted.probe_counts());
        true
    }

    /// Ends a call of `epoch` without a result. If the call was a probe, its slot becomes free.
    pub(crate) fn release_probe(&self, epoch: u32) {
        loop {
            let word = self.load();
            let holds_slot = word.epoch() == epoch && word.kind() == Kind::HalfOpen;
            if !holds_slot || self.compare_and_swap(word, word.without_probe()) {
                return;
            }
        }
    }

    /// A completed probe keeps its slot, so one half-open period has at most `probes` results.
    pub(super) fn has_free_probe_slot(&self, word: StateWord) -> bool {
        word.in_flight() + word.done() < self.tunables.probes()
    }

    /// What the completed probes decide. `None` while the remaining probes can change it.
    pub(super) fn decision(&self, word: StateWord) -> Option<Decision> {
        let probes = u64::from(self.tunables.probes());
        // The rates are relative to all probes, so a threshold that is reached stays reached even if the rest
        // succeed.
        if self.reaches_threshold(Counts { total: probes, ..word.probe_counts() }) {
            Some(Decision::Reopen)
        } else if u64::from(word.done()) >= probes {
            Some(Decision::Close)
        } else {
            None
        }
    }

    /// The decision at the end of the half-open period, with the probes in flight counted as failed and slow.
    /// `None` if there were no probes, or the clock stepped back.
    pub(super) fn decision_at_timeout(&self, word: StateWord, now: Time) -> Option<Decision> {
        if self.has_clock_stepped_back(now) {
            return None;
        }
        let hung = u64::from(word.in_flight());
        let done = word.probe_counts();
        let counts = Counts { total: done.total + hung, failed: done.failed + hung, slow: done.slow + hung };
        if counts.total == 0 {
            None
        } else if self.reaches_threshold(counts) {
            Some(Decision::Reopen)
        } else {
            Some(Decision::Close)
        }
    }

    /// When a decision takes effect: now, or the end of the half-open period if that was earlier.
    pub(super) fn decided_at(&self, now: Time) -> Time {
        now.min(self.period_end())
    }

    /// Closes or reopens the breaker. The caller has claimed the transition from `from`.
    fn leave_half_open(&self, from: StateWord, now: Time, decision: Decision, counts: Counts) {
        let at = self.decided_at(now);
        match decision {
            Decision::Close => self.close(from, at, counts),
            Decision::Reopen => self.open(from, at, counts),
        }
    }
}
