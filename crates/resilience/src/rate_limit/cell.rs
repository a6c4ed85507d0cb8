//! The generic cell rate algorithm (GCRA), in one atomic word.
//!
//! GCRA is a token bucket that stores a time in place of a count: the theoretical arrival time, at which the
//! bucket is full again.
//!
//! - `arrival - now` is the used part of the burst. If the arrival is in the past, the bucket is full.
//! - Each permit moves the arrival forward by one interval, the time between two permits.
//! - A permit is granted if the used part is at most the tolerance, which is the burst less one interval.
//!
//! No refill is needed, so a check is one compare-and-swap. Times are in ticks; see [`QuotaTicks`].

use std::time::Duration;

use quorate_core::Time;

use super::quotas::{EPOCH_MASK, LatestGrant, OnQuotaChange, QuotaTicks, Quotas};
use crate::error::{Rejected, RejectedBy};
use crate::sync::{AtomicU64, Ordering, SpinBackoff};

/// The theoretical arrival time in wrapping quota ticks, tagged with the quota's epoch.
///
/// [`Quotas::moment`] is monotonic, so a valid arrival is at most the burst plus the reservations ahead of
/// now. Any other value is in the past, including one left idle for half the wrap (six days for the finest
/// quota, decades for most).
#[derive(Default)]
pub(super) struct Cell(AtomicU64);

/// The context of one operation on a cell.
#[derive(Clone, Copy)]
pub(super) struct CellContext<'a> {
    pub(super) quotas: &'a Quotas,
    pub(super) newest: &'a LatestGrant,
    pub(super) now: Time,
    /// How many nanoseconds `now` may be behind. A rejection's wait includes them.
    pub(super) lag: u64,
}

impl CellContext<'_> {
    #[inline]
    fn moment(&self) -> u64 {
        self.quotas.moment(self.newest, self.now)
    }
}

/// A grant of permits.
#[derive(Clone, Copy, Debug)]
pub(super) struct Grant {
    /// Delay until they may be used.
    pub(super) wait: Duration,
    /// The word right after it was taken.
    pub(super) word: u64,
}

/// The arrival time of an unused or fully refunded cell.
const NEVER_USED: u64 = 0;

/// Moves an arrival that wraps to zero up one step, so that it does not read as unused.
#[inline]
fn avoid_never_used(arrival: u64) -> u64 {
    if arrival == NEVER_USED { EPOCH_MASK + 1 } else { arrival }
}

impl Cell {
    /// Whether the burst has fully refilled.
    pub(super) fn is_full(&self, context: CellContext<'_>) -> bool {
        let word = self.0.load(Ordering::Acquire);
        let (epoch, quota) = context.quotas.current();
        used(context.quotas, word, epoch, quota, context.moment()) == 0
    }

    /// The available permits.
    pub(super) fn left(&self, context: CellContext<'_>) -> u32 {
        let word = self.0.load(Ordering::Acquire);
        let (epoch, quota) = context.quotas.current();
        let used = used(context.quotas, word, epoch, quota, context.moment());
        u32::try_from(quota.burst_ticks().saturating_sub(used) / quota.interval()).unwrap_or(u32::MAX)
    }

    /// The available permits, and the time until one more is available or the burst is full.
    #[cfg(feature = "http")]
    pub(super) fn left_and_refill(&self, context: CellContext<'_>) -> (u32, Duration) {
        let word = self.0.load(Ordering::Acquire);
        let (epoch, quota) = context.quotas.current();
        let used = used(context.quotas, word, epoch, quota, context.moment());
        let left = quota.burst_ticks().saturating_sub(used) / quota.interval();
        let refill = used.saturating_sub(quota.burst_ticks().saturating_sub((left + 1) * quota.interval()));
        (u32::try_from(left).unwrap_or(u32::MAX), quota.time_of(refill))
    }

    /// Fast path for one permit without waiting. Returns the updated word.
    #[inline(always)]
    pub(super) fn take_one(&self, context: CellContext<'_>) -> Result<u64, Rejected> {
        let word = self.0.load(Ordering::Acquire);
        let (epoch, quota) = context.quotas.current();
        let moment = context.moment();
        let current = quota.ticks_of(moment);
        // The low bits are non-zero if the epochs differ.
        let arrival = word ^ epoch;
        let used = arrival.wrapping_sub(current);
        let is_past = (used as i64) < 0;
        if arrival & EPOCH_MASK == 0 && (is_past || used <= quota.tolerance() && arrival != NEVER_USED) {
            let next =
                avoid_never_used((if is_past { current } else { arrival }).wrapping_add(quota.interval()))
                    | epoch;
            context.newest.note(moment);
            if self.0.compare_exchange(word, next, Ordering::AcqRel, Ordering::Relaxed).is_ok() {
                return Ok(next);
            }
            let _ = SpinBackoff::default().wait();
        } else if arrival & EPOCH_MASK == 0 && arrival != NEVER_USED && used <= quota.burst_ticks() {
            // Under overload, most checks end here.
            return Err(limited(quota, used - quota.tolerance(), context.lag));
        }
        // The cell is new, has reservations or an older quota, or another thread has changed it.
        self.take(context, 1, Duration::ZERO).map(|taken| taken.word)
    }

    /// Takes `permits` if they are due within `max_wait`, and within what can be reserved.
    #[inline(never)]
    pub(super) fn take(
        &self,
        context: CellContext<'_>,
        permits: u32,
        max_wait: Duration,
    ) -> Result<Grant, Rejected> {
        let mut backoff = SpinBackoff::default();
        loop {
            let word = self.0.load(Ordering::Acquire);
            // Loaded after the word, so that they are not older.
            let (epoch, quota) = context.quotas.current();
            let moment = context.moment();
            let permits = u64::from(permits);
            if permits > quota.burst() {
                return Err(Rejected::new(RejectedBy::AboveBurst, None));
            }
            let max_wait =
                if max_wait.is_zero() { 0 } else { quota.ticks_in(max_wait.min(DAY)).min(quota.ahead()) };
            let after = used(context.quotas, word, epoch, quota, moment) + quota.interval() * permits;
            let wait = after.saturating_sub(quota.burst_ticks());
            if wait > max_wait && permits > 0 {
                return Err(limited(quota, wait - max_wait, context.lag));
            }
            let next = avoid_never_used(quota.ticks_of(moment).wrapping_add(after)) | epoch;
            context.newest.note(moment);
            match self.0.compare_exchange_weak(word, next, Ordering::AcqRel, Ordering::Acquire) {
                Ok(_) => {
                    let wait = if wait == 0 { Duration::ZERO } else { quota.time_of(wait) };
                    return Ok(Grant { wait, word: next });
                }
                Err(_) => backoff = backoff.wait(),
            }
        }
    }

    /// Takes `permits` only if the burst has fully refilled.
    pub(super) fn take_if_full(&self, context: CellContext<'_>, permits: u32) -> bool {
        let word = self.0.load(Ordering::Acquire);
        let (epoch, quota) = context.quotas.current();
        let moment = context.moment();
        if used(context.quotas, word, epoch, quota, moment) > 0 {
            return false;
        }
        let next =
            avoid_never_used(quota.ticks_of(moment).wrapping_add(quota.interval() * u64::from(permits)))
                | epoch;
        context.newest.note(moment);
        self.0.compare_exchange(word, next, Ordering::AcqRel, Ordering::Relaxed).is_ok()
    }

    /// Refunds permits that were taken from another key's cell.
    pub(super) fn undo(&self, quotas: &Quotas, permits: u32) {
        let mut word = self.0.load(Ordering::Acquire);
        loop {
            let next = word.wrapping_sub(quotas.of(word).interval() * u64::from(permits));
            match self.0.compare_exchange_weak(word, next, Ordering::AcqRel, Ordering::Acquire) {
                Ok(_) => return,
                Err(seen) => word = seen,
            }
        }
    }

    /// Refunds an unused grant made at `began`, as far as is safe.
    ///
    /// With no later grant, the refund is complete. If later grants still wait, there is none, because they
    /// would not start sooner. Otherwise the refund is the part that time has not already refilled, which
    /// keeps all intervals within the limit.
    ///
    /// While a grant waits, the word cannot fall below its value after that grant, so an unchanged word
    /// proves that nothing waits behind it. For a grant that is not waiting this proves nothing: others may
    /// have come and cancelled.
    pub(super) fn refund(&self, context: CellContext<'_>, (began, taken): (Time, u64), permits: u32) {
        let CellContext { quotas, newest, now, .. } = context;
        let quota = quotas.of(taken);
        let current = context.moment();
        let took_at = quotas.read(began);
        let cost = quota.interval() * u64::from(permits);
        let waits = |word: u64, moment| {
            used_under(quota, word & !EPOCH_MASK, moment).saturating_sub(quota.burst_ticks())
        };
        let since = if now < began { u64::MAX } else { quota.ticks_in(now.since(began)) };
        let refilled = since.saturating_sub(waits(taken, took_at));
        let mut word = self.0.load(Ordering::Acquire);
        loop {
            let has_waiting_grant = waits(word, current) > 0;
            let refund = if (word ^ taken) & EPOCH_MASK != 0 {
                0 // The cost cannot be converted to another quota.
            } else if word == taken && (has_waiting_grant || newest.is_from(took_at)) {
                cost
            } else if has_waiting_grant {
                0
            } else {
                cost.saturating_sub(refilled)
            };
            if refund == 0 {
                return;
            }
            let next = word.wrapping_sub(refund);
            match self.0.compare_exchange_weak(word, next, Ordering::AcqRel, Ordering::Acquire) {
                Ok(_) => return,
                Err(seen) => word = seen,
            }
        }
    }

    /// Converts the word to the current epoch.
    pub(super) fn convert_to_current_quota(&self, context: CellContext<'_>) {
        let mut word = self.0.load(Ordering::Acquire);
        loop {
            let (epoch, quota) = context.quotas.current();
            if word & EPOCH_MASK == epoch {
                return;
            }
            let moment = context.moment();
            let arrival = match used(context.quotas, word, epoch, quota, moment) {
                0 if context.quotas.on_change() == OnQuotaChange::FullStaysFull => NEVER_USED,
                0 => quota.ticks_of(moment),
                used => avoid_never_used(quota.ticks_of(moment).wrapping_add(used)),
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
fn limited(quota: &QuotaTicks, after: u64, lag: u64) -> Rejected {
    let nanos = quota.nanos_of(after) + lag;
    // Most waits are under a second, and then need no division.
    let wait =
        if nanos < NANOS_PER_SECOND { Duration::new(0, nanos as u32) } else { Duration::from_nanos(nanos) };
    Rejected::new(RejectedBy::RateLimited, Some(wait))
}

/// Used burst plus reservations, in ticks of the current quota.
fn used(quotas: &Quotas, word: u64, epoch: u64, quota: &QuotaTicks, moment: u64) -> u64 {
    if word & EPOCH_MASK == epoch {
        used_under(quota, word & !EPOCH_MASK, moment)
    } else {
        used_after_conversion(quotas, word, quota, moment)
    }
}

/// Like [`used`], in ticks of `quota`.
fn used_under(quota: &QuotaTicks, arrival: u64, moment: u64) -> u64 {
    let ahead = arrival.wrapping_sub(quota.ticks_of(moment));
    if arrival == NEVER_USED || ahead > quota.arrival_distance_max() { 0 } else { ahead }
}

/// Like [`used`], for an older epoch. Preserves available permits (up to the new burst) and reserved permits.
#[cold]
fn used_after_conversion(quotas: &Quotas, word: u64, to: &QuotaTicks, moment: u64) -> u64 {
    let from = quotas.of(word);
    let used = used_under(from, word & !EPOCH_MASK, moment);
    if used == 0 && quotas.on_change() == OnQuotaChange::FullStaysFull {
        return 0;
    }
    let old_interval = u128::from(from.interval().max(1));
    let times_new_interval = |ticks: u64| u128::from(ticks) * u128::from(to.interval());
    // Available permits round down and reserved permits round up, so that a conversion grants nothing.
    let left = times_new_interval(from.burst_ticks().saturating_sub(used)) / old_interval;
    let left = round(left).min(to.burst_ticks());
    let debt = times_new_interval(used.saturating_sub(from.burst_ticks())).div_ceil(old_interval);
    let debt = round(debt + u128::from(EPOCH_MASK)).min(to.reserved_max());
    to.burst_ticks() - left + debt
}

/// Rounds down to clear the epoch bits.
fn round(ticks: u128) -> u64 {
    u64::try_from(ticks).unwrap_or(u64::MAX) & !EPOCH_MASK
}
