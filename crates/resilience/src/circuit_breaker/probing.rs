//! Probe evaluation in the half-open state.

use quorate_core::Time;

use super::state::{Kind, Word};
use super::{Breaker, Counts};
use crate::sync::Ordering;

impl Breaker {
    /// Whether the probes show recovery; `None` while undecided.
    pub(super) fn verdict(&self, word: Word) -> Option<bool> {
        let probes = u64::from(self.tunables.probes());
        let done = u64::from(word.done());
        let broken = self.tunables.failure_rate().is_reached(word.failed().into(), probes)
            || self.tunables.slow_rate().is_reached(word.slow().into(), probes);
        if broken { Some(false) } else { (done >= probes).then_some(true) }
    }

    /// The decision at the end of the half-open period, with unfinished probes counted as failed. `None` if there were
    /// no probes or the clock stepped back.
    pub(super) fn conclusion(&self, word: Word, now: Time) -> Option<bool> {
        if self.has_gone_back(now) {
            return None;
        }
        let hung = u64::from(word.in_flight());
        let made = hung + u64::from(word.done());
        let failed = hung + u64::from(word.failed());
        let broken = self.tunables.failure_rate().is_reached(failed, made)
            || self.tunables.slow_rate().is_reached(hung + u64::from(word.slow()), made);
        (made > 0).then_some(!broken)
    }

    /// When the decision takes effect: now, or the end of the half-open period if that was earlier.
    pub(super) fn decided_at(&self, now: Time) -> Time {
        now.min(Time::from_nanos(self.until.load(Ordering::Relaxed)))
    }

    /// Enters half-open. The caller has claimed the transition from `from`.
    pub(super) fn probe(&self, from: Word, now: Time) {
        let until = now + self.tunables.half_open_max();
        self.arrive(from, Kind::HalfOpen, now, Some(until), Counts::default());
    }

    pub(super) fn has_room(&self, word: Word) -> bool {
        word.in_flight() + word.done() < self.tunables.probes()
    }
}

pub(super) fn probe_counts(word: Word) -> Counts {
    Counts { total: word.done().into(), failed: word.failed().into(), slow: word.slow().into() }
}
