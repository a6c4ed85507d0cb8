//! State transitions.
//!
//! A transition changes several atomics, so it takes two steps, and no lock:
//!
//! 1. [`Breaker::claim_transition`] swaps the state for [`Kind::InTransition`]. Of the threads that race,
//!    only one succeeds.
//! 2. That thread stores the new period, then the new state: [`Breaker::publish`]. A thread that sees the
//!    state also sees its period.
//!
//! There is no timer. A period ends when a call or a result finds that its time has passed.

use quorate_core::Time;

use super::state::{Kind, StateWord};
use super::{Breaker, BreakerEvent, Counts};
use crate::clock::step::SKEW_TOLERANCE_NANOS;
use crate::sync::Ordering;

impl Breaker {
    /// Returns whether this thread makes the transition out of `from`. If so, it must
    /// [`publish`](Self::publish) the next state.
    pub(super) fn claim_transition(&self, from: StateWord) -> bool {
        self.compare_and_swap(from, from.next(Kind::InTransition))
    }

    /// Moves to `to` from any state, for an operator's override or reset.
    pub(super) fn force(&self, to: Kind, now: Time) {
        loop {
            let word = self.load();
            // A transition in progress publishes unconditionally, so wait until it has.
            if word.kind() == Kind::InTransition {
                crate::sync::relax();
                continue;
            }
            if self.claim_transition(word) {
                self.open_periods.store(0, Ordering::Relaxed);
                let counts = self.window.counts(word.epoch(), now);
                self.publish(word, to, now, None, counts);
                return;
            }
        }
    }

    /// Closes the breaker. The caller has claimed the transition from `from`.
    pub(super) fn close(&self, from: StateWord, now: Time, counts: Counts) {
        self.open_periods.store(0, Ordering::Relaxed);
        self.publish(from, Kind::Closed, now, None, counts);
    }

    /// Opens the breaker. The caller has claimed the transition from `from`.
    pub(super) fn open(&self, from: StateWord, now: Time, counts: Counts) {
        let until = self.open_period_end(from, now);
        let open_periods = self.open_periods.load(Ordering::Relaxed);
        self.open_periods.store(open_periods.saturating_add(1), Ordering::Relaxed);
        self.publish(from, Kind::Open, now, Some(until), counts);
    }

    /// The end of an open period that starts at `now`.
    pub(super) fn open_period_end(&self, from: StateWord, now: Time) -> Time {
        let config = self.tunables.config();
        // Mixing in the time separates processes with equal seeds, yet is reproducible under a mock clock.
        let seed = config.seed ^ (u64::from(from.epoch()) << 32) ^ now.as_nanos();
        let draw = quorate_core::Rng::from_seed(seed).next_u64();
        now + config.open_period(self.open_periods.load(Ordering::Relaxed), draw)
    }

    /// Publishes the new state and calls the listener. The caller has claimed the transition.
    pub(super) fn publish(&self, from: StateWord, to: Kind, now: Time, until: Option<Time>, counts: Counts) {
        debug_assert!(to != Kind::InTransition, "a transition ends in a state");
        let ends = until.map_or(u64::MAX, Time::as_nanos);
        self.period_nanos.store(ends.saturating_sub(now.as_nanos()), Ordering::Relaxed);
        self.period_end.store(ends, Ordering::Relaxed);
        let word = from.next(to);
        self.window.clear_stale_tags(word.epoch());
        self.word.store(word.0, Ordering::Release);
        if let Some(listener) = &self.listener {
            let from = from.kind().to_public();
            let to = to.to_public();
            let sequence = word.epoch();
            listener(BreakerEvent { from, to, at: now, until, counts, sequence });
        }
    }

    /// The end of the open or half-open period, or `Time::MAX` in the other states.
    pub(super) fn period_end(&self) -> Time {
        Time::from_nanos(self.period_end.load(Ordering::Relaxed))
    }

    /// Whether the open or half-open period has ended, or the clock stepped back. A period that saturates at
    /// `Time::MAX` does not end; otherwise the two states would alternate forever at that instant.
    pub(super) fn is_period_over(&self, now: Time) -> bool {
        let until = self.period_end.load(Ordering::Relaxed);
        (until <= now.as_nanos() && until < u64::MAX) || self.has_clock_stepped_back(now)
    }

    /// Whether `now` precedes the start of the period by more than the skew tolerance.
    pub(super) fn has_clock_stepped_back(&self, now: Time) -> bool {
        let left = self.period_end.load(Ordering::Relaxed).saturating_sub(now.as_nanos());
        left > self.period_nanos.load(Ordering::Relaxed).saturating_add(SKEW_TOLERANCE_NANOS)
    }
}
