//! Permit reservations for partitions that were rejected below their share.

use quorate_core::Time;

use super::{Bulkhead, LIMIT_SHIFT, WAITING};
use crate::clock::step::APART_NANOS;
use crate::sync::{AtomicU32, AtomicU64, Ordering};

/// A partition's reservation.
#[derive(Default)]
pub(super) struct Debt {
    /// Reserved permits, capped on use by the partition's unused share.
    permits: AtomicU32,
    /// When it was last refused one, in nanoseconds; zero for never.
    since: AtomicU64,
    /// Expiry in nanoseconds; zero if there is no reservation.
    until: AtomicU64,
}

/// Maximum reservation time, as a multiple of `reclaim`.
const LONGEST: u32 = 60;

impl Debt {
    fn since(&self) -> u64 {
        self.since.load(Ordering::Acquire)
    }

    fn until(&self) -> u64 {
        self.until.load(Ordering::Acquire)
    }

    /// Whether the reservation is active; without `now`, whether it is still set. One that starts in the future
    /// predates a clock step and is ignored.
    fn holds(&self, now: Option<Time>) -> bool {
        let until = self.until();
        until != 0
            && now.is_none_or(|now| {
                now.as_nanos() < until && self.since() <= now.as_nanos().saturating_add(APART_NANOS)
            })
    }
}

impl Bulkhead {
    /// Reserves a permit after a rejection. It lasts twice the partition's last retry delay, within bounds, so that
    /// infrequent callers do not starve.
    pub(super) fn owe(&self, at: usize, now: Time) {
        let reclaim = self.config.reclaim;
        if reclaim.is_zero() {
            return;
        }
        let debt = &self.partitions[at].debt;
        let held = debt.holds(Some(now));
        let before = debt.since();
        let pause = now.since(Time::from_nanos(before));
        let longest = reclaim * LONGEST;
        let comes_back = before != 0 && pause <= longest;
        let lasts = if comes_back { (pause * 2).clamp(reclaim, longest) } else { reclaim };
        let permits = if held { debt.permits.load(Ordering::Relaxed).saturating_add(1) } else { 1 };
        debt.permits.store(permits, Ordering::Relaxed);
        debt.since.store(now.as_nanos().max(1), Ordering::Release);
        let until = (now + lasts).as_nanos();
        debt.until.store(if held { until.max(debt.until()) } else { until }, Ordering::Release);
    }

    /// Consumes one reserved permit.
    pub(super) fn pay(&self, at: usize) {
        let debt = &self.partitions[at].debt;
        if debt.until() == 0 {
            return;
        }
        let left = debt.permits.load(Ordering::Relaxed).saturating_sub(1);
        debt.permits.store(left, Ordering::Relaxed);
        if left == 0 {
            debt.until.store(0, Ordering::Release);
        }
    }

    pub(super) fn is_owed(&self, at: usize, now: Time) -> bool {
        self.partitions[at].debt.holds(Some(now))
    }

    /// Whether all free permits are reserved for other partitions. A partition with its own reservation yields only to
    /// older ones.
    pub(super) fn is_held_back(&self, at: usize, now: Option<Time>) -> bool {
        self.is_held_back_of(at, now, self.free())
    }

    /// Like [`is_held_back`](Self::is_held_back), for a given number of free permits.
    pub(super) fn is_held_back_of(&self, at: usize, now: Option<Time>, free: u32) -> bool {
        if self.partitions.len() == 1 {
            return false;
        }
        let limit = self.limit();
        let lacks = |at: usize| {
            self.share_of(at, limit).saturating_sub(self.partitions[at].out.load(Ordering::Acquire))
        };
        let own = &self.partitions[at].debt;
        let since = if lacks(at) > 0 && own.holds(now) { own.since() } else { u64::MAX };
        let owed = self.partitions.iter().enumerate().filter(|(other, partition)| {
            *other != at && partition.debt.holds(now) && partition.debt.since() < since
        });
        let kept = owed.map(|(other, partition)| {
            u64::from(partition.debt.permits.load(Ordering::Relaxed).min(lacks(other)))
        });
        let kept: u64 = kept.sum();
        kept > 0 && u64::from(free) <= kept
    }

    /// When the first reservation that blocks a waiter expires, at most its original length after `now`.
    pub(super) fn lapse(&self, now: Time) -> Time {
        let waiting = self.word.load(Ordering::Acquire) & WAITING != 0;
        if self.partitions.len() == 1 || !waiting || self.free() == 0 {
            return Time::MAX;
        }
        let debts = self.partitions.iter().map(|partition| &partition.debt).filter(|debt| debt.until() != 0);
        let ends = debts.map(|debt| {
            let until = Time::from_nanos(debt.until());
            if now == Time::ZERO {
                until
            } else {
                until.min(now + until.since(Time::from_nanos(debt.since())))
            }
        });
        ends.min().unwrap_or(Time::MAX)
    }

    /// Clears expired reservations and admits the waiters they blocked.
    pub(super) fn forgive(&self, now: Time) {
        let mut forgotten = false;
        for partition in &self.partitions {
            let until = partition.debt.until();
            if until != 0 && !partition.debt.holds(Some(now)) {
                let owed = &partition.debt.until;
                forgotten |= owed.compare_exchange(until, 0, Ordering::AcqRel, Ordering::Relaxed).is_ok();
            }
        }
        if forgotten {
            self.serve(Some(now));
        }
    }
}

const _: () = assert!(LIMIT_SHIFT == 32, "a permit is one in the lower half of the word");
