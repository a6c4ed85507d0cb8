//! GCRA state in one atomic word.

use std::time::Duration;

use quorate_core::Time;

use super::terms::{EPOCH_MASK, Fresh, Newest, Term, Terms};
use crate::sync::{AtomicU64, Lost, Ordering};
use crate::{Rejected, RejectedBy};

/// The theoretical arrival time in wrapping quota ticks, tagged with the quota's epoch.
///
/// [`Terms::moment`] is monotonic, so a valid arrival is at most the burst plus the reservations ahead of now. Any
/// other value is in the past, including one left idle for half the wrap (six days for the finest quota, decades for
/// most).
#[derive(Default)]
pub(super) struct Cell(AtomicU64);

/// The context of one operation on a cell.
#[derive(Clone, Copy)]
pub(super) struct Asked<'a> {
    pub(super) terms: &'a Terms,
    pub(super) newest: &'a Newest,
    pub(super) now: Time,
    /// How many nanoseconds `now` may be behind. A rejection's wait includes them.
    pub(super) lag: u64,
}

impl Asked<'_> {
    #[inline]
    fn moment(&self) -> u64 {
        self.terms.moment(self.newest, self.now)
    }
}

/// A grant of permits.
#[derive(Clone, Copy, Debug)]
pub(super) struct Taken {
    /// Delay until they may be used.
    pub(super) wait: Duration,
    /// The word right after it was taken.
    pub(super) word: u64,
}

/// The arrival time of an unused or fully refunded cell.
const NEVER_USED: u64 = 0;

/// Moves an arrival that wraps to zero up one step, so that it does not read as unused.
#[inline]
fn written(arrival: u64) -> u64 {
    if arrival == NEVER_USED { EPOCH_MASK + 1 } else { arrival }
}

impl Cell {
    /// Whether the burst has fully refilled.
    pub(super) fn is_fresh(&self, asked: Asked<'_>) -> bool {
        let word = self.0.load(Ordering::Acquire);
        let (epoch, term) = asked.terms.current();
        used(asked.terms, word, epoch, term, asked.moment()) == 0
    }

    /// The available permits.
    pub(super) fn left(&self, asked: Asked<'_>) -> u32 {
        let word = self.0.load(Ordering::Acquire);
        let (epoch, term) = asked.terms.current();
        let used = used(asked.terms, word, epoch, term, asked.moment());
        u32::try_from(term.whole().saturating_sub(used) / term.interval()).unwrap_or(u32::MAX)
    }

    /// The available permits, and the time until one more is available or the burst is full.
    #[cfg(feature = "http")]
    pub(super) fn left_and_refill(&self, asked: Asked<'_>) -> (u32, Duration) {
        let word = self.0.load(Ordering::Acquire);
        let (epoch, term) = asked.terms.current();
        let used = used(asked.terms, word, epoch, term, asked.moment());
        let left = term.whole().saturating_sub(used) / term.interval();
        let refill = used.saturating_sub(term.whole().saturating_sub((left + 1) * term.interval()));
        (u32::try_from(left).unwrap_or(u32::MAX), term.time_of(refill))
    }

    /// Fast path for one permit without waiting. Returns the updated word.
    #[inline(always)]
    pub(super) fn take_one(&self, asked: Asked<'_>) -> Result<u64, Rejected> {
        let word = self.0.load(Ordering::Acquire);
        let (epoch, term) = asked.terms.current();
        let moment = asked.moment();
        let here = term.ticks_of(moment);
        // The low bits are non-zero if the epochs differ.
        let arrival = word ^ epoch;
        let used = arrival.wrapping_sub(here);
        let is_past = (used as i64) < 0;
        if arrival & EPOCH_MASK == 0 && (is_past || used <= term.room() && arrival != NEVER_USED) {
            let next = written((if is_past { here } else { arrival }).wrapping_add(term.interval())) | epoch;
            asked.newest.note(moment);
            if self.0.compare_exchange(word, next, Ordering::AcqRel, Ordering::Relaxed).is_ok() {
                return Ok(next);
            }
            let _ = Lost::default().wait();
        } else if arrival & EPOCH_MASK == 0 && arrival != NEVER_USED && used <= term.whole() {
            // Under overload, most checks end here.
            return Err(limited(term, used - term.room(), asked.lag));
        }
        self.take(asked, 1, Duration::ZERO).map(|taken| taken.word)
    }

    /// Takes `permits` if they come within the patience, and within what can be reserved.
    #[inline(never)]
    pub(super) fn take(&self, asked: Asked<'_>, permits: u32, patience: Duration) -> Result<Taken, Rejected> {
        let mut lost = Lost::default();
        loop {
            let word = self.0.load(Ordering::Acquire);
            // Loaded after the word, so that they are not older.
            let (epoch, term) = asked.terms.current();
            let moment = asked.moment();
            let permits = u64::from(permits);
            if permits > term.burst() {
                return Err(Rejected::new(RejectedBy::AboveBurst, None));
            }
            let patience =
                if patience.is_zero() { 0 } else { term.ticks_in(patience.min(DAY)).min(term.ahead()) };
            let after = used(asked.terms, word, epoch, term, moment) + term.interval() * permits;
            let wait = after.saturating_sub(term.whole());
            if wait > patience && permits > 0 {
                return Err(limited(term, wait - patience, asked.lag));
            }
            let next = written(term.ticks_of(moment).wrapping_add(after)) | epoch;
            asked.newest.note(moment);
            match self.0.compare_exchange_weak(word, next, Ordering::AcqRel, Ordering::Acquire) {
                Ok(_) => {
                    let wait = if wait == 0 { Duration::ZERO } else { term.time_of(wait) };
                    return Ok(Taken { wait, word: next });
                }
                Err(_) => lost = lost.wait(),
            }
        }
    }

    /// Takes `permits` only if the burst has fully refilled.
    pub(super) fn take_if_fresh(&self, asked: Asked<'_>, permits: u32) -> bool {
        let word = self.0.load(Ordering::Acquire);
        let (epoch, term) = asked.terms.current();
        let moment = asked.moment();
        if used(asked.terms, word, epoch, term, moment) > 0 {
            return false;
        }
        let next = written(term.ticks_of(moment).wrapping_add(term.interval() * u64::from(permits))) | epoch;
        asked.newest.note(moment);
        self.0.compare_exchange(word, next, Ordering::AcqRel, Ordering::Relaxed).is_ok()
    }

    /// Refunds permits that were taken from another key's cell.
    pub(super) fn undo(&self, terms: &Terms, permits: u32) {
        let mut word = self.0.load(Ordering::Acquire);
        loop {
            let next = word.wrapping_sub(terms.of(word).interval() * u64::from(permits));
            match self.0.compare_exchange_weak(word, next, Ordering::AcqRel, Ordering::Acquire) {
                Ok(_) => return,
                Err(seen) => word = seen,
            }
        }
    }

    /// Refunds an unused grant made at `began`, as far as is safe.
    ///
    /// With no later grant, the refund is complete. If later grants still wait, there is none, because they would not
    /// start sooner. Otherwise the refund is the part that time has not already refilled, which keeps all intervals
    /// within the limit.
    ///
    /// While a grant waits, the word cannot fall below its value after that grant, so an unchanged word proves that
    /// nothing waits behind it. For a grant that is not waiting this proves nothing: others may have come and
    /// cancelled.
    pub(super) fn give_back(&self, asked: Asked<'_>, (began, taken): (Time, u64), permits: u32) {
        let Asked { terms, newest, now, .. } = asked;
        let term = terms.of(taken);
        let here = asked.moment();
        let took_at = terms.read(began);
        let cost = term.interval() * u64::from(permits);
        let waits = |word: u64, moment| under(term, word & !EPOCH_MASK, moment).saturating_sub(term.whole());
        let since = if now < began { u64::MAX } else { term.ticks_in(now.since(began)) };
        let came_back = since.saturating_sub(waits(taken, took_at));
        let mut word = self.0.load(Ordering::Acquire);
        loop {
            let somebody_waits = waits(word, here) > 0;
            let back = if (word ^ taken) & EPOCH_MASK != 0 {
                0 // The cost cannot be converted to another quota.
            } else if word == taken && (somebody_waits || newest.is_from(took_at)) {
                cost
            } else if somebody_waits {
                0
            } else {
                cost.saturating_sub(came_back)
            };
            if back == 0 {
                return;
            }
            let next = word.wrapping_sub(back);
            match self.0.compare_exchange_weak(word, next, Ordering::AcqRel, Ordering::Acquire) {
                Ok(_) => return,
                Err(seen) => word = seen,
            }
        }
    }

    /// Converts the word to the current epoch.
    pub(super) fn renew(&self, asked: Asked<'_>) {
        let mut word = self.0.load(Ordering::Acquire);
        loop {
            let (epoch, term) = asked.terms.current();
            if word & EPOCH_MASK == epoch {
                return;
            }
            let moment = asked.moment();
            let arrival = match used(asked.terms, word, epoch, term, moment) {
                0 if asked.terms.fresh() == Fresh::StaysFresh => NEVER_USED,
                0 => term.ticks_of(moment),
                used => written(term.ticks_of(moment).wrapping_add(used)),
            };
            match self.0.compare_exchange_weak(word, arrival | epoch, Ordering::AcqRel, Ordering::Acquire) {
                Ok(_) => return,
                Err(seen) => word = seen,
            }
        }
    }
}

const NANOS_PER_SECOND: u64 = 1_000_000_000;
const DAY: Duration = Duration::from_secs(24 * 3600);

#[inline]
fn limited(term: &Term, after: u64, lag: u64) -> Rejected {
    let nanos = term.nanos_of(after) + lag;
    // Most waits are under a second, and then need no division.
    let wait =
        if nanos < NANOS_PER_SECOND { Duration::new(0, nanos as u32) } else { Duration::from_nanos(nanos) };
    Rejected::new(RejectedBy::RateLimited, Some(wait))
}

/// Used burst plus reservations, in ticks of the current quota.
fn used(terms: &Terms, word: u64, epoch: u64, term: &Term, moment: u64) -> u64 {
    if word & EPOCH_MASK == epoch {
        under(term, word & !EPOCH_MASK, moment)
    } else {
        converted(terms, word, term, moment)
    }
}

/// Like [`used`], in ticks of `term`.
fn under(term: &Term, arrival: u64, moment: u64) -> u64 {
    let ahead = arrival.wrapping_sub(term.ticks_of(moment));
    if arrival == NEVER_USED || ahead > term.farthest() { 0 } else { ahead }
}

/// Like [`used`], for an older epoch. Preserves available permits (up to the new burst) and reserved permits.
#[cold]
fn converted(terms: &Terms, word: u64, to: &Term, moment: u64) -> u64 {
    let from = terms.of(word);
    let used = under(from, word & !EPOCH_MASK, moment);
    if used == 0 && terms.fresh() == Fresh::StaysFresh {
        return 0;
    }
    let scaled =
        |ticks: u64| (u128::from(ticks) * u128::from(to.interval()), u128::from(from.interval().max(1)));
    let (left, per) = scaled(from.whole().saturating_sub(used));
    let left = round(left / per).min(to.whole());
    let (debt, per) = scaled(used.saturating_sub(from.whole()));
    let debt = round(debt.div_ceil(per) + u128::from(EPOCH_MASK)).min(to.reach());
    to.whole() - left + debt
}

/// Rounds down to clear the epoch bits.
fn round(ticks: u128) -> u64 {
    u64::try_from(ticks).unwrap_or(u64::MAX) & !EPOCH_MASK
}
