//! The rate limiter for one quota. The algorithm is in [`cell`](super::cell).

use std::fmt;
use std::time::Duration;

use quorate_core::Time;

use super::Quota;
use super::cell::{Cell, CellContext, Grant};
use super::paced::PacedQueue;
use super::quotas::{LatestGrant, OnQuotaChange, Quotas};
use crate::clock::tick::Reading;
use crate::error::Rejected;
use crate::sync::{CachePadded, Mutex, hold};

/// A rate limiter with bursts, using the generic cell rate algorithm (GCRA; ITU-T I.371), equivalent to a
/// token bucket.
///
/// See the [module documentation](super#example) for an example.
///
/// # Guarantees
///
/// - In any interval of a steady clock, at most `burst + rate * interval` permits are granted across all
///   threads, including around [`Reservation::cancel`] and [`change_quota`](Self::change_quota).
/// - A rate-limit rejection reports, to the nanosecond, when the permits will be available if no other caller
///   takes them.
/// - With [`check_now`](Self::check_now), both hold to within a timer tick.
/// - A clock step grants at most one extra burst; see [`Clock`](crate::clock::Clock).
///
/// # Cost
///
/// A check is one compare-and-swap, and a rejection writes nothing. The limiter takes about 0.5 kB, because
/// its state and its quota are on separate cache lines.
#[doc(alias("rate limit", "rate_limit", "GCRA", "token bucket", "leaky bucket"))]
pub struct RateLimiter {
    state: CachePadded<State>,
    quotas: Quotas,
}

#[derive(Default)]
struct State {
    cell: Cell,
    newest: LatestGrant,
    /// Allocated when a paced call first has to wait.
    paced: Mutex<Option<Box<PacedQueue>>>,
}

impl RateLimiter {
    /// Creates a limiter with its full burst available.
    pub fn new(quota: Quota) -> Self {
        Self { state: CachePadded::default(), quotas: Quotas::new(quota, OnQuotaChange::KeepPermits) }
    }

    /// Takes one permit at the system's current time, without waiting.
    ///
    /// ```
    /// use quorate_resilience::rate_limit::{Quota, RateLimiter};
    ///
    /// let limiter = RateLimiter::new(Quota::per_second(100, 10)?);
    /// limiter.check_now()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// On Linux it costs less than `check(SystemClock.now())`, because it reads the time of the kernel's
    /// latest timer tick (`CLOCK_MONOTONIC_COARSE`). A tick takes 1 to 10 ms. The rate is unchanged, but
    /// permits return tick by tick: an interval can get one further tick's permits, and `retry_after`
    /// includes 10 ms for the tick. If all but one permit of the burst refill in under 20 ms, it reads the
    /// exact time instead.
    ///
    /// It shares the origin of [`SystemClock`](crate::clock::SystemClock), so the other methods can take that
    /// clock's time.
    ///
    /// # Errors
    ///
    /// [`RejectedBy::RateLimited`](crate::error::RejectedBy::RateLimited), with the time until the next permit.
    ///
    /// # Panics
    ///
    /// On `wasm32-unknown-unknown`, which has no system clock. Use [`check`](Self::check) there.
    #[inline]
    pub fn check_now(&self) -> Result<(), Rejected> {
        let Reading { now, lag } = self.quotas.read_clock();
        self.state.cell.take_one(CellContext { lag, ..self.context(now) }).map(drop)
    }

    /// Takes one permit at the time `now`, without waiting.
    ///
    /// ```
    /// use std::time::Duration;
    /// use quorate_resilience::Time;
    /// use quorate_resilience::rate_limit::{Quota, RateLimiter};
    ///
    /// let limiter = RateLimiter::new(Quota::per_second(10, 1)?); // a burst of 1
    /// let now = Time::from_millis(1_000); // or `SystemClock.now()`
    /// assert!(limiter.check(now).is_ok());
    /// let rejected = limiter.check(now).unwrap_err();
    /// assert_eq!(rejected.retry_after, Some(Duration::from_millis(100)));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`RejectedBy::RateLimited`](crate::error::RejectedBy::RateLimited), with the time until the next permit.
    #[inline]
    pub fn check(&self, now: Time) -> Result<(), Rejected> {
        self.state.cell.take_one(self.context(now)).map(drop)
    }

    /// Takes all `permits` or none. A request for zero succeeds.
    ///
    /// # Errors
    ///
    /// [`RejectedBy::RateLimited`](crate::error::RejectedBy::RateLimited) with the time until they are available, or
    /// [`RejectedBy::AboveBurst`](crate::error::RejectedBy::AboveBurst) if `permits` exceeds the burst.
    pub fn check_n(&self, now: Time, permits: u32) -> Result<(), Rejected> {
        if permits == 0 {
            return Ok(());
        }
        self.take(now, permits, Duration::ZERO).map(drop)
    }

    /// Lets [`reserve`](Self::reserve) take permits up to `ahead_max` in advance, capped at 1 day.
    #[must_use]
    pub fn with_reservations(self, ahead_max: Duration) -> Self {
        self.quotas.set_ahead(ahead_max);
        self
    }

    /// Raises the reservation horizon to at least `ahead`.
    pub(crate) fn allow_reservations(&self, ahead: Duration) {
        self.quotas.raise_ahead(ahead);
    }

    /// Changes the quota while the limiter is in use.
    ///
    /// Remaining permits are kept, up to the new burst, and reserved permits stay charged. A change does not
    /// refill the burst.
    pub fn change_quota(&self, now: Time, quota: Quota) {
        let _held = self.quotas.change(quota);
        self.state.cell.convert_to_current_quota(self.context(now));
    }

    /// Returns the quota.
    pub fn quota(&self) -> Quota {
        self.quotas.quota()
    }

    /// Returns the number of permits available now.
    pub fn remaining(&self, now: Time) -> u32 {
        self.state.cell.left(self.context(now))
    }

    /// Reserves `permits` if they become available within `patience`. Sleep for [`Reservation::wait`] before
    /// using them.
    ///
    /// `patience` is capped by [`with_reservations`](Self::with_reservations), which defaults to zero.
    ///
    /// ```
    /// use std::time::Duration;
    /// use quorate_resilience::clock::{Clock, SystemClock};
    /// use quorate_resilience::rate_limit::{Quota, RateLimiter};
    ///
    /// let (now, max_wait) = (SystemClock.now(), Duration::from_secs(1));
    /// let limiter = RateLimiter::new(Quota::per_second(10, 1)?).with_reservations(max_wait);
    /// limiter.check(now)?;
    /// assert_eq!(limiter.reserve(now, 1, max_wait)?.wait(), Duration::from_millis(100));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`RejectedBy::RateLimited`](crate::error::RejectedBy::RateLimited) with the time until the reservation would
    /// succeed, or [`RejectedBy::AboveBurst`](crate::error::RejectedBy::AboveBurst).
    pub fn reserve(&self, now: Time, permits: u32, patience: Duration) -> Result<Reservation<'_>, Rejected> {
        let taken = if permits == 0 {
            Grant { wait: Duration::ZERO, word: 0 }
        } else {
            self.take(now, permits, patience)?
        };
        Ok(Reservation { limiter: self, permits, began: now, taken })
    }

    /// The available permits, and the time until one more is available or the burst is full.
    #[cfg(feature = "http")]
    pub(super) fn left_and_refill(&self, now: Time) -> (u32, Duration) {
        self.state.cell.left_and_refill(self.context(now))
    }

    fn take(&self, now: Time, permits: u32, patience: Duration) -> Result<Grant, Rejected> {
        self.state.cell.take(self.context(now), permits, patience)
    }

    #[inline]
    fn context(&self, now: Time) -> CellContext<'_> {
        CellContext { quotas: &self.quotas, newest: &self.state.newest, now, lag: 0 }
    }

    /// Locks the queue of all paced stages on this limiter. They share it because they reserve from the same
    /// slots.
    pub(super) fn with_paced<R>(&self, change: impl FnOnce(&mut PacedQueue) -> R) -> R {
        change(hold(&self.state.paced).get_or_insert_with(|| Box::new(PacedQueue::new())))
    }

    /// Takes one permit. Returns the delay and a ticket for [`give_back_one`](Self::give_back_one).
    pub(crate) fn take_one(&self, now: Time, patience: Duration) -> Result<(Duration, u64), Rejected> {
        if patience.is_zero() {
            return self.state.cell.take_one(self.context(now)).map(|word| (Duration::ZERO, word));
        }
        self.take(now, 1, patience).map(|taken| (taken.wait, taken.word))
    }

    /// Gives back a permit that was taken at `began` and isn't used, as [`Reservation::cancel`] does.
    pub(crate) fn give_back_one(&self, now: Time, began: Time, taken: u64) {
        self.state.cell.refund(self.context(now), (began, taken), 1);
    }
}

impl fmt::Debug for RateLimiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RateLimiter({:?})", self.quota())
    }
}

/// Permits reserved from a [`RateLimiter`]. Dropping it does not refund them; use [`cancel`](Self::cancel).
#[must_use = "the permits may be used only after `wait` has elapsed"]
#[derive(Debug)]
pub struct Reservation<'a> {
    limiter: &'a RateLimiter,
    permits: u32,
    began: Time,
    taken: Grant,
}

impl Reservation<'_> {
    /// Returns the delay from the time of reservation until the permits may be used.
    pub fn wait(&self) -> Duration {
        self.taken.wait
    }

    /// Refunds the permits, as far as the rate limit allows.
    ///
    /// The refund is complete if no permit was taken since, and partial if later callers are not waiting.
    /// Nothing is refunded while later reservations wait, because two calls could then share a time slot.
    /// Nothing is refunded after a quota change.
    pub fn cancel(self, now: Time) {
        if self.permits > 0 {
            let limiter = self.limiter;
            let taken = (self.began, self.taken.word);
            limiter.state.cell.refund(limiter.context(now), taken, self.permits);
        }
    }
}
