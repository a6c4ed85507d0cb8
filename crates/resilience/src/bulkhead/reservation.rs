//! Permit reservations for partitions that were rejected below their share.
//!
//! A partition may borrow permits that others do not use, and a permit cannot be revoked. A busy borrower
//! would take each released permit again at once. So a rejection below the share reserves the next released
//! permit, until the partition returns for it or the reservation expires.

use quorate_core::Time;

use super::{Bulkhead, LIMIT_SHIFT, WAITING};
use crate::clock::step::SKEW_TOLERANCE_NANOS;
use crate::sync::{AtomicU32, AtomicU64, Ordering};

/// A partition's reservation.
#[derive(Default)]
pub(super) struct Reservation {
    /// Reserved permits, capped on use by the partition's unused share.
    permits: AtomicU32,
    /// When the partition was last rejected, in nanoseconds; zero for never.
    since: AtomicU64,
    /// Expiry in nanoseconds; zero if there is no reservation.
    until: AtomicU64,
}

/// Maximum reservation time, as a multiple of `reclaim`.
const RECLAIM_FACTOR_MAX: u32 = 60;

impl Reservation {
    fn since(&self) -> u64 {
        self.since.load(Ordering::Acquire)
    }

    fn until(&self) -> u64 {
        self.until.load(Ordering::Acquire)
    }

    /// Whether the reservation is active; without `now`, whether it is still set. One that starts in the
    /// future predates a clock step and is ignored.
    fn is_active(&self, now: Option<Time>) -> bool {
        let until = self.until();
        until != 0
            && now.is_none_or(|now| {
                now.as_nanos() < until && self.since() <= now.as_nanos().saturating_add(SKEW_TOLERANCE_NANOS)
            })
    }
}

impl Bulkhead {
    /// Reserves a permit after a rejection. It lasts twice the partition's last retry delay, within bounds,
    /// so that infrequent callers do not starve.
    pub(super) fn reserve(&self, at: usize, now: Time) {
        let reclaim = self.config.reclaim;
        if reclaim.is_zero() {
            return;
        }
        let reservation = &self.partitions[at].reservation;
        let was_active = reservation.is_active(Some(now));
        let before = reservation.since();
        let pause = now.since(Time::from_nanos(before));
        let longest = reclaim * RECLAIM_FACTOR_MAX;
        let comes_back = before != 0 && pause <= longest;
        let lasts = if comes_back { (pause * 2).clamp(reclaim, longest) } else { reclaim };
        let permits =
            if was_active { reservation.permits.load(Ordering::Relaxed).saturating_add(1) } else { 1 };
        reservation.permits.store(permits, Ordering::Relaxed);
        reservation.since.store(now.as_nanos().max(1), Ordering::Release);
        let until = (now + lasts).as_nanos();
        reservation
            .until
            .store(if was_active { until.max(reservation.until()) } else { until }, Ordering::Release);
    }

    /// Consumes one reserved permit.
    pub(super) fn use_reserved_permit(&self, at: usize) {
        let reservation = &self.partitions[at].reservation;
        if reservation.until() == 0 {
            return;
        }
        let left = reservation.permits.load(Ordering::Relaxed).saturating_sub(1);
        reservation.permits.store(left, Ordering::Relaxed);
        if left == 0 {
            reservation.until.store(0, Ordering::Release);
        }
    }

    pub(super) fn has_reservation(&self, at: usize, now: Time) -> bool {
        self.partitions[at].reservation.is_active(Some(now))
    }

    /// Whether all free permits are reserved for other partitions. A partition with its own reservation
    /// yields only to older ones.
    pub(super) fn is_reserved_for_others(&self, at: usize, now: Option<Time>) -> bool {
        self.are_reserved_for_others(at, now, self.free())
    }

    /// Like [`is_reserved_for_others`](Self::is_reserved_for_others), for a given number of free permits.
    pub(super) fn are_reserved_for_others(&self, at: usize, now: Option<Time>, free: u32) -> bool {
        if self.partitions.len() == 1 {
            return false;
        }
        let limit = self.limit();
        let unused_share = |at: usize| {
            self.share_of(at, limit).saturating_sub(self.partitions[at].in_use.load(Ordering::Acquire))
        };
        let own = &self.partitions[at].reservation;
        let since = if unused_share(at) > 0 && own.is_active(now) { own.since() } else { u64::MAX };
        let reserved = self.partitions.iter().enumerate().filter(|(other, partition)| {
            *other != at && partition.reservation.is_active(now) && partition.reservation.since() < since
        });
        let reserved_permits = reserved.map(|(other, partition)| {
            u64::from(partition.reservation.permits.load(Ordering::Relaxed).min(unused_share(other)))
        });
        let reserved_permits: u64 = reserved_permits.sum();
        reserved_permits > 0 && u64::from(free) <= reserved_permits
    }

    /// When the first reservation that blocks a waiter expires, at most its original length after `now`.
    pub(super) fn next_reservation_expiry(&self, now: Time) -> Time {
        let waiting = self.word.load(Ordering::Acquire) & WAITING != 0;
        if self.partitions.len() == 1 || !waiting || self.free() == 0 {
            return Time::MAX;
        }
        let reservations = self
            .partitions
            .iter()
            .map(|partition| &partition.reservation)
            .filter(|reservation| reservation.until() != 0);
        let ends = reservations.map(|reservation| {
            let until = Time::from_nanos(reservation.until());
            if now == Time::ZERO {
                until
            } else {
                until.min(now + until.since(Time::from_nanos(reservation.since())))
            }
        });
        ends.min().unwrap_or(Time::MAX)
    }

    /// Clears expired reservations and admits the waiters they blocked.
    pub(super) fn expire_reservations(&self, now: Time) {
        let mut has_expired = false;
        for partition in &self.partitions {
            let until = partition.reservation.until();
            if until != 0 && !partition.reservation.is_active(Some(now)) {
                let reserved = &partition.reservation.until;
                has_expired |=
                    reserved.compare_exchange(until, 0, Ordering::AcqRel, Ordering::Relaxed).is_ok();
            }
        }
        if has_expired {
            self.serve(Some(now));
        }
    }
}

const _: () = assert!(LIMIT_SHIFT == 32, "a permit is one in the lower half of the word");
