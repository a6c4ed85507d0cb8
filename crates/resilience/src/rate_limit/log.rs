//! The sliding-window log: a ring with the times of the latest grants.

use std::fmt;
use std::time::Duration;

use quorate_core::Time;

use super::sliding::in_range;
use crate::clock::nanos;
use crate::clock::step::{SKEW_TOLERANCE_NANOS, StepOffset};
use crate::error::{InvalidConfig, Rejected, RejectedBy, check_rules};
use crate::sync::{AtomicU64, Ordering};

/// An exact sliding-window-log rate limiter. It stores the times of the last `limit` permits.
///
/// ```
/// use std::time::Duration;
/// use quorate_resilience::rate_limit::SlidingLog;
/// use quorate_resilience::Time;
///
/// let limiter = SlidingLog::new(2, Duration::from_secs(1)).expect("valid config");
/// assert!(limiter.check(Time::from_millis(0)).is_ok());
/// assert!(limiter.check(Time::from_millis(900)).is_ok());
/// let rejected = limiter.check(Time::from_millis(950)).expect_err("two within the second");
/// assert_eq!(rejected.retry_after, Some(Duration::from_millis(50)));
/// assert!(limiter.check(Time::from_millis(1_000)).is_ok());
/// ```
///
/// # Guarantees
///
/// - No window contains more than `limit` permits, across all threads. A permit expires when it is exactly
///   one window old.
/// - Clock steps are handled as described on [`Clock`](crate::clock::Clock), with a tolerance of 1 s or one window,
///   whichever is longer.
///
/// # Cost
///
/// 8 bytes per permit of the limit. A check is two compare-and-swaps, and a rejection writes nothing.
#[doc(alias("sliding window"))]
pub struct SlidingLog {
    /// Nanoseconds.
    window: u64,
    step_offset: StepOffset,
    /// How many permits were ever granted.
    head: AtomicU64,
    /// The moment of each of the last permits, and in the lowest bit whether the lap that it was written in
    /// is even.
    slots: Box<[AtomicU64]>,
}

impl SlidingLog {
    /// Creates a limiter for `limit` permits (1 to 1,000,000) per `window` (1 ms to 1 day).
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn new(limit: u32, window: Duration) -> Result<Self, InvalidConfig> {
        check_rules([
            ("limit", &limit, "1 to 1,000,000", (1..=1_000_000).contains(&limit)),
            ("window", &window, "1 ms to a day", in_range(window)),
        ])?;
        let slots = (0..limit).map(|_| AtomicU64::new(0)).collect();
        Ok(Self { window: nanos(window), step_offset: StepOffset::default(), head: AtomicU64::new(0), slots })
    }

    /// Takes one permit, without waiting.
    ///
    /// # Errors
    ///
    /// [`RejectedBy::RateLimited`], with the time until the next permit.
    pub fn check(&self, now: Time) -> Result<(), Rejected> {
        let limit = self.slots.len() as u64;
        loop {
            let head = self.head.load(Ordering::Acquire);
            let slot = &self.slots[(head % limit) as usize];
            let oldest = slot.load(Ordering::Acquire);
            let newest = self.slots[((head + limit - 1) % limit) as usize].load(Ordering::Acquire);
            // The loads are consistent only if the head has not moved: a slot is written before the head
            // passes it.
            if self.head.load(Ordering::Acquire) != head {
                continue;
            }
            let written = ((head / limit) & 1) ^ 1;
            if oldest & 1 == written {
                // Another thread has written this slot and not yet moved the head: do it for them.
                let _ = self.head.compare_exchange(head, head + 1, Ordering::AcqRel, Ordering::Relaxed);
                continue;
            }
            let newest = moment(newest).unwrap_or(0);
            let here =
                self.step_offset.adjust(now, newest, self.window.max(SKEW_TOLERANCE_NANOS)).min(MOMENT_MAX);
            let now_or_newest = here.max(newest);
            let free_at = moment(oldest).map_or(0, |at| at.saturating_add(self.window));
            if now_or_newest < free_at {
                let wait = Duration::from_nanos(free_at.saturating_sub(here).max(1));
                return Err(Rejected::new(RejectedBy::RateLimited, Some(wait)));
            }
            let taken = (now_or_newest + 1) << 1 | written;
            if slot.compare_exchange(oldest, taken, Ordering::AcqRel, Ordering::Relaxed).is_ok() {
                let _ = self.head.compare_exchange(head, head + 1, Ordering::AcqRel, Ordering::Relaxed);
                return Ok(());
            }
        }
    }

    /// Returns the number of permits per window.
    pub fn limit(&self) -> usize {
        self.slots.len()
    }
}

/// 292 years.
const MOMENT_MAX: u64 = (u64::MAX >> 1) - 1;

/// When the permit of this slot was granted; `None` for a slot that was never used.
fn moment(slot: u64) -> Option<u64> {
    (slot >> 1).checked_sub(1)
}

impl fmt::Debug for SlidingLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SlidingLog({} in {:?})", self.slots.len(), Duration::from_nanos(self.window))
    }
}
