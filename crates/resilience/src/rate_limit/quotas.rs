//! A limiter's quotas, converted to ticks.
//!
//! A tick is a fraction of a nanosecond, chosen for each quota so that the interval between two permits is a
//! whole number of ticks.

use std::sync::atomic::AtomicU64 as PlainU64;
use std::time::Duration;

use quorate_core::Time;

use super::Quota;
use crate::clock;
use crate::clock::step::{SKEW_TOLERANCE_NANOS, StepOffset};
use crate::clock::tick::{self, Reading, TICK_MAX_NANOS};
use crate::sync::{AtomicU64, Mutex, MutexGuard, Ordering, hold};

/// The current quota and its recent predecessors.
///
/// A cell's low bits hold its quota's epoch, so one compare-and-swap also detects a quota change.
pub(super) struct Quotas {
    epoch: AtomicU64,
    step_offset: StepOffset,
    slots: [QuotaTicks; EPOCHS as usize],
    quota: Mutex<Quota>,
    /// Whether a fully refilled cell gets the new burst after a quota change, or keeps its permit count.
    on_change: OnQuotaChange,
}

/// Time of the latest grant by a limiter or set of keys, stored before the grant. Stale values are safe, so
/// loom need not model it.
#[derive(Default)]
pub(super) struct LatestGrant(PlainU64);

impl LatestGrant {
    #[inline]
    pub(super) fn note(&self, moment: u64) {
        self.0.store(moment, Ordering::Relaxed);
    }

    /// Whether the latest grant was made at `moment`.
    pub(super) fn is_from(&self, moment: u64) -> bool {
        self.0.load(Ordering::Relaxed) == moment
    }
}

/// Whether a fully refilled cell gets the new burst after a quota change, or keeps its permit count.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OnQuotaChange {
    FullStaysFull,
    KeepPermits,
}

/// A quota in ticks, on one cache line. It is written before its epoch and reused only after three more, so
/// loom need not model it. Only the reservation horizon changes in between.
#[derive(Default)]
#[repr(align(64))]
pub(super) struct QuotaTicks {
    /// Ticks in a nanosecond.
    ticks: PlainU64,
    interval: PlainU64,
    /// Maximum used ticks that still leave one permit.
    tolerance: PlainU64,
    burst: PlainU64,
    burst_ticks: PlainU64,
    ahead: PlainU64,
    reserved_max: PlainU64,
}

const EPOCHS: u64 = 1 << EPOCH_BITS;
const EPOCH_BITS: u32 = 2;
/// The bits of a word that hold the epoch. All ticks are multiples of what lies above.
pub(super) const EPOCH_MASK: u64 = EPOCHS - 1;

impl Quotas {
    pub(super) fn new(quota: Quota, on_change: OnQuotaChange) -> Self {
        let quotas = Self {
            epoch: AtomicU64::new(0),
            step_offset: StepOffset::default(),
            slots: Default::default(),
            quota: Mutex::new(quota),
            on_change,
        };
        quotas.slots[0].set(&quota, Duration::ZERO, 0);
        quotas
    }

    pub(super) fn set_ahead(&self, ahead_max: Duration) {
        let quota = hold(&self.quota);
        let (_, current) = self.current();
        // Reservations made under a longer horizon remain charged.
        current.set(&quota, ahead_max, current.reserved_max());
    }

    /// Raises the reservation horizon. Safe during concurrent use.
    pub(super) fn raise_ahead(&self, ahead: Duration) {
        let (_, current) = self.current();
        if current.time_of(current.ahead()) < ahead.min(AHEAD_MAX) {
            self.set_ahead(ahead);
        }
    }

    pub(super) fn quota(&self) -> Quota {
        *hold(&self.quota)
    }

    /// The current epoch and quota, at least as new as any previously loaded cell.
    #[inline]
    pub(super) fn current(&self) -> (u64, &QuotaTicks) {
        let epoch = self.epoch.load(Ordering::Acquire);
        (epoch, &self.slots[(epoch & EPOCH_MASK) as usize])
    }

    /// Adjusted time in nanoseconds, clamped to the latest grant so that a lagging clock causes no false
    /// rejection. Call it after loading the cell.
    #[inline]
    pub(super) fn moment(&self, newest: &LatestGrant, now: Time) -> u64 {
        let offset = self.step_offset.nanos();
        let newest = newest.0.load(Ordering::Relaxed);
        let moment = now.as_nanos().wrapping_add(offset);
        // Compare in wrapping order.
        let behind = newest.wrapping_sub(moment);
        if behind as i64 <= 0 {
            return moment;
        }
        if behind > SKEW_TOLERANCE_NANOS {
            self.step_offset.add(offset, behind);
        }
        newest
    }

    /// The system's time, read as cheaply as the quota allows.
    #[inline]
    pub(super) fn read_clock(&self) -> Reading {
        let (_, current) = self.current();
        // A bucket that could fill up between two timer ticks would lose permits.
        if current.tolerance() >= current.ticks_of(2 * TICK_MAX_NANOS) {
            Reading { now: tick::latest(), lag: TICK_MAX_NANOS }
        } else {
            Reading::exact()
        }
    }

    /// Adjusted time without clamping.
    pub(super) fn read(&self, now: Time) -> u64 {
        self.step_offset.moment(now)
    }

    /// The quota that a word was written under.
    #[inline]
    pub(super) fn of(&self, word: u64) -> &QuotaTicks {
        &self.slots[(word & EPOCH_MASK) as usize]
    }

    pub(super) fn on_change(&self) -> OnQuotaChange {
        self.on_change
    }

    /// Starts a new epoch. Convert all cells before releasing the returned guard.
    pub(super) fn change(&self, quota: Quota) -> MutexGuard<'_, Quota> {
        let mut held = hold(&self.quota);
        let (epoch, before) = self.current();
        let ahead_max = before.time_of(before.ahead());
        let next = (epoch + 1) & EPOCH_MASK;
        // The outstanding reservations keep their number of permits, at the new interval.
        let interval = u128::from(quota.interval << EPOCH_BITS);
        let old_interval = before.interval().max(1);
        let reserved_max = (u128::from(before.reserved_max()) * interval).div_ceil(old_interval.into());
        self.of(next).set(&quota, ahead_max, u64::try_from(reserved_max).unwrap_or(u64::MAX));
        self.epoch.store(next, Ordering::Release);
        *held = quota;
        held
    }
}

impl QuotaTicks {
    fn set(&self, quota: &Quota, ahead_max: Duration, reserved_max: u64) {
        let ticks = quota.ticks << EPOCH_BITS;
        let interval = quota.interval << EPOCH_BITS;
        self.ticks.store(ticks, Ordering::Relaxed);
        self.interval.store(interval, Ordering::Relaxed);
        self.burst.store(quota.burst().into(), Ordering::Relaxed);
        self.burst_ticks.store(interval * u64::from(quota.burst()), Ordering::Relaxed);
        self.tolerance.store(interval * u64::from(quota.burst() - 1), Ordering::Relaxed);
        let ahead = self.ticks_in(ahead_max.min(AHEAD_MAX));
        // Round up to clear the epoch bits.
        let reserved_max = (reserved_max.min(REACH_MAX) + EPOCH_MASK) & !EPOCH_MASK;
        self.reserved_max.store(reserved_max.max(ahead), Ordering::Relaxed);
        // Release: a thread that sees the new `ahead` must also see the new `reserved_max`.
        self.ahead.store(ahead, Ordering::Release);
    }

    /// The ticks that a permit takes.
    #[inline]
    pub(super) fn interval(&self) -> u64 {
        self.interval.load(Ordering::Relaxed)
    }

    #[inline]
    pub(super) fn tolerance(&self) -> u64 {
        self.tolerance.load(Ordering::Relaxed)
    }

    #[inline]
    pub(super) fn burst(&self) -> u64 {
        self.burst.load(Ordering::Relaxed)
    }

    /// The ticks that a burst takes.
    #[inline]
    pub(super) fn burst_ticks(&self) -> u64 {
        self.burst_ticks.load(Ordering::Relaxed)
    }

    /// How far ahead permits can be reserved, in ticks.
    #[inline]
    pub(super) fn ahead(&self) -> u64 {
        self.ahead.load(Ordering::Acquire)
    }

    /// Maximum outstanding reservations in ticks, including those made under earlier quotas.
    #[inline]
    pub(super) fn reserved_max(&self) -> u64 {
        self.reserved_max.load(Ordering::Relaxed)
    }

    /// Maximum distance of a valid arrival from now: burst, reservations and skew tolerance.
    #[inline]
    pub(super) fn arrival_distance_max(&self) -> u64 {
        self.burst_ticks() + self.reserved_max() + SKEW_TOLERANCE_NANOS * self.ticks.load(Ordering::Relaxed)
    }

    /// A moment in ticks, wrapping.
    #[inline]
    pub(super) fn ticks_of(&self, moment: u64) -> u64 {
        moment.wrapping_mul(self.ticks.load(Ordering::Relaxed))
    }

    /// A duration, at most a few days, in ticks.
    pub(super) fn ticks_in(&self, duration: Duration) -> u64 {
        let ticks = self.ticks.load(Ordering::Relaxed);
        clock::nanos(duration).saturating_mul(ticks)
    }

    /// Ticks as a duration, rounded up.
    pub(super) fn time_of(&self, ticks: u64) -> Duration {
        Duration::from_nanos(self.nanos_of(ticks))
    }

    /// Ticks in nanoseconds, rounded up.
    #[inline]
    pub(super) fn nanos_of(&self, ticks: u64) -> u64 {
        const WHOLE_NANOS: u64 = 1 << EPOCH_BITS;
        match self.ticks.load(Ordering::Relaxed) {
            // Most quotas have an interval of whole nanoseconds, and a division by a constant is cheap.
            WHOLE_NANOS => ticks.div_ceil(WHOLE_NANOS),
            per_nano => ticks.div_ceil(per_nano.max(1)),
        }
    }
}

/// How far ahead permits can be reserved at most.
const AHEAD_MAX: Duration = Duration::from_secs(24 * 3600);
/// Caps reservations so that, with a burst and a request, they stay below half the wrap.
const REACH_MAX: u64 = 1 << 61;
