//! Call admission and result recording.

use std::time::Duration;

use quorate_core::Time;

use super::Breaker;
use super::probing::probe_counts;
use super::state::{Ending, Kind, Word};
use crate::sync::Ordering;
use crate::{Rejected, RejectedBy};

impl Breaker {
    #[inline]
    pub(super) fn admit(&self, now: Time) -> Result<Word, Rejected> {
        let word = self.load();
        if word.kind() == Kind::Closed { Ok(word) } else { self.admit_unless_closed(now) }
    }

    #[inline(never)]
    fn admit_unless_closed(&self, now: Time) -> Result<Word, Rejected> {
        loop {
            let word = self.load();
            match word.kind() {
                Kind::Closed | Kind::ForcedClosed | Kind::MetricsOnly => return Ok(word),
                Kind::ForcedOpen => return Err(Rejected::new(RejectedBy::BreakerForced, None)),
                Kind::Moving => return Err(self.refused(RejectedBy::BreakerOpen, now)),
                Kind::Open if !self.is_over(now) => return Err(self.refused(RejectedBy::BreakerOpen, now)),
                Kind::Open => {
                    if self.swap(word, word.next(Kind::Moving)) {
                        self.probe(word, now);
                    }
                }
                Kind::HalfOpen if self.is_over(now) => {
                    if self.swap(word, word.next(Kind::Moving)) {
                        match self.conclusion(word, now) {
                            Some(good) => self.decide(word, now, good, probe_counts(word)),
                            None => self.probe(word, now),
                        }
                    }
                }
                Kind::HalfOpen if !self.has_room(word) => {
                    // If `probes` was lowered, the completed probes may already decide.
                    if let (0, Some(good)) = (word.in_flight(), self.verdict(word)) {
                        if self.swap(word, word.next(Kind::Moving)) {
                            self.decide(word, now, good, probe_counts(word));
                        }
                        continue;
                    }
                    return Err(self.refused(RejectedBy::BreakerProbing, now));
                }
                Kind::HalfOpen => {
                    if self.swap(word, word.with_probe()) {
                        return Ok(word);
                    }
                }
            }
        }
    }

    /// Records the result of a call admitted in `epoch`.
    #[inline(never)]
    pub(super) fn end(&self, epoch: u32, began: Time, now: Time, ending: Ending) {
        loop {
            let word = self.load();
            if word.epoch() != epoch {
                return;
            }
            match word.kind() {
                Kind::Closed | Kind::MetricsOnly => return self.count(word, now, ending),
                Kind::HalfOpen => {
                    let is_over = self.is_over(now);
                    // A probe that lasted a whole half-open period counts as hung, whatever its result.
                    let has_hung = is_over && now.since(began) >= self.tunables.half_open_max();
                    let counted = word.with_ending(if has_hung { Ending::HUNG } else { ending });
                    let verdict = if is_over { self.conclusion(counted, now) } else { self.verdict(counted) };
                    match verdict {
                        None if self.swap(word, counted) => return,
                        Some(good) if self.swap(word, word.next(Kind::Moving)) => {
                            return self.decide(word, now, good, probe_counts(counted));
                        }
                        None | Some(_) => {}
                    }
                }
                Kind::Open | Kind::ForcedOpen | Kind::ForcedClosed | Kind::Moving => return,
            }
        }
    }

    /// Releases a call admitted in `epoch` without a result.
    pub(crate) fn abandon(&self, epoch: u32) {
        loop {
            let word = self.load();
            if word.epoch() != epoch || word.kind() != Kind::HalfOpen || self.swap(word, word.without_probe())
            {
                return;
            }
        }
    }

    fn count(&self, word: Word, now: Time, ending: Ending) {
        let epoch = word.epoch();
        let counts = self.tally.record(epoch, now, ending, || self.load().epoch() == epoch);
        let counts = match counts {
            None if !self.tunables.take_change() => return,
            // Re-evaluate the counts against the new configuration.
            None => self.tally.counts(epoch, now),
            Some(counts) => counts,
        };
        if counts.total < u64::from(self.tunables.reachable_minimum()) {
            return;
        }
        self.tally.judged(epoch, now);
        let broken = self.tunables.failure_rate().is_reached(counts.failed, counts.total)
            || self.tunables.slow_rate().is_reached(counts.slow, counts.total);
        if broken && word.kind() == Kind::Closed && self.swap(word, word.next(Kind::Moving)) {
            self.open(word, now, counts);
        }
    }

    fn refused(&self, reason: RejectedBy, now: Time) -> Rejected {
        if reason == RejectedBy::BreakerProbing {
            // When a probe slot frees up is unknown.
            return Rejected::new(reason, None);
        }
        let until = Time::from_nanos(self.until.load(Ordering::Relaxed));
        let left = if until == Time::MAX { self.tunables.config().open_for } else { until.since(now) };
        Rejected::new(reason, Some(left).filter(|left| *left > Duration::ZERO))
    }
}
