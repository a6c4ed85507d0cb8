//! State transitions.

use quorate_core::Time;

use super::state::{Kind, Word};
use super::{Breaker, BreakerEvent, BreakerState, Counts};
use crate::clock::step::APART_NANOS;
use crate::sync::Ordering;

impl Breaker {
    pub(super) fn force(&self, to: Kind, now: Time) {
        loop {
            let word = self.load();
            // A transition in progress publishes unconditionally, so wait until it has.
            if word.kind() == Kind::Moving {
                crate::sync::relax();
                continue;
            }
            if self.swap(word, word.next(Kind::Moving)) {
                self.attempts.store(0, Ordering::Relaxed);
                let counts = self.tally.counts(word.epoch(), now);
                self.arrive(word, to, now, None, counts);
                return;
            }
        }
    }

    pub(super) fn decide(&self, from: Word, now: Time, good: bool, counts: Counts) {
        let at = self.decided_at(now);
        if good {
            self.attempts.store(0, Ordering::Relaxed);
            self.arrive(from, Kind::Closed, at, None, counts);
        } else {
            self.open(from, at, counts);
        }
    }

    /// Opens the breaker. The caller has claimed the transition from `from`.
    pub(super) fn open(&self, from: Word, now: Time, counts: Counts) {
        let until = self.break_end(from, now);
        let attempt = self.attempts.load(Ordering::Relaxed);
        self.attempts.store(attempt.saturating_add(1), Ordering::Relaxed);
        self.arrive(from, Kind::Open, now, Some(until), counts);
    }

    /// The end of an open period that starts at `now`.
    pub(super) fn break_end(&self, from: Word, now: Time) -> Time {
        let config = self.tunables.config();
        // Mixing in the time separates processes with equal seeds, yet is reproducible under a mock clock.
        let seed = config.seed ^ (u64::from(from.epoch()) << 32) ^ now.as_nanos();
        let draw = quorate_core::Rng::from_seed(seed).next_u64();
        now + config.break_of(self.attempts.load(Ordering::Relaxed), draw)
    }

    /// Publishes the new state and calls the listener. The caller has claimed the transition.
    pub(super) fn arrive(&self, from: Word, to: Kind, now: Time, until: Option<Time>, counts: Counts) {
        let ends = until.map_or(u64::MAX, Time::as_nanos);
        self.lasts.store(ends.saturating_sub(now.as_nanos()), Ordering::Relaxed);
        self.until.store(ends, Ordering::Relaxed);
        let word = from.next(to);
        self.tally.forget(word.epoch());
        self.word.store(word.0, Ordering::Release);
        if let Some(listener) = &self.listener {
            let from = public(from.kind());
            let to = public(to);
            let sequence = word.epoch();
            listener(BreakerEvent { from, to, at: now, until, counts, sequence });
        }
    }

    /// Whether the open or half-open period has ended, or the clock stepped back. A period that saturates at
    /// `Time::MAX` does not end; otherwise the two states would alternate forever at that instant.
    pub(super) fn is_over(&self, now: Time) -> bool {
        let until = self.until.load(Ordering::Relaxed);
        (until <= now.as_nanos() && until < u64::MAX) || self.has_gone_back(now)
    }

    /// Whether `now` precedes the start of the period by more than the skew tolerance.
    pub(super) fn has_gone_back(&self, now: Time) -> bool {
        let left = self.until.load(Ordering::Relaxed).saturating_sub(now.as_nanos());
        left > self.lasts.load(Ordering::Relaxed).saturating_add(APART_NANOS)
    }
}

pub(super) fn public(kind: Kind) -> BreakerState {
    match kind {
        Kind::Closed => BreakerState::Closed,
        Kind::Open | Kind::Moving => BreakerState::Open,
        Kind::HalfOpen => BreakerState::HalfOpen,
        Kind::ForcedOpen => BreakerState::ForcedOpen,
        Kind::ForcedClosed => BreakerState::ForcedClosed,
        Kind::MetricsOnly => BreakerState::MetricsOnly,
    }
}
