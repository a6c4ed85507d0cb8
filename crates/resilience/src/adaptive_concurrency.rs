//! Adaptive concurrency limits, which follow the latency and overload signals of a server.
//!
//! [`AdaptiveLimiter`] enforces the limit that [`Aimd`], [`Vegas`], [`Gradient`] or [`MinRtt`] computes. For
//! a fixed limit, use a [`bulkhead`](crate::bulkhead).
//!
//! # Example
//!
//! ```
//! use quorate_resilience::adaptive_concurrency::{AdaptiveLimiter, Aimd, AimdConfig};
//! use quorate_resilience::Time;
//!
//! let law =
//!     Aimd::new(AimdConfig { initial: 2, ..AimdConfig::default() }).expect("valid config");
//! let limiter = AdaptiveLimiter::new(law);
//! let (now, later) = (Time::from_millis(0), Time::from_millis(10));
//! let (one, two) = (limiter.acquire(now).expect("one"), limiter.acquire(now).expect("two"));
//! assert!(limiter.acquire(now).is_err());
//! one.success(later);
//! two.success(later);
//! assert!(limiter.limit() > 2, "successes raise the limit");
//! ```

mod aimd;
mod gradient;
mod law;
mod min_rtt;
mod permit;
mod vegas;

use std::fmt;
use std::sync::Arc;

use quorate_core::Time;

pub use self::aimd::{Aimd, AimdConfig};
pub use self::gradient::{Gradient, GradientConfig};
#[doc(alias("limit algorithm"))]
pub use self::law::LimitLaw;
pub use self::law::LimitSample;
pub use self::min_rtt::{MinRtt, MinRttConfig};
pub use self::permit::AdaptivePermit;
pub use self::vegas::{Vegas, VegasConfig};
use crate::caller::Priority;
use crate::error::{Rejected, RejectedBy};
use crate::rate::Rate;
use crate::sync::{AtomicU32, AtomicU64, Mutex, Ordering, SpinBackoff, hold, try_hold};

/// An adaptive concurrency limiter: it adjusts the allowed number of in-flight calls from latency and drops.
///
/// A [`LimitLaw`] computes the limit: [`Aimd`] or [`Vegas`] (from TCP), [`Gradient`] (Netflix) or [`MinRtt`]
/// (Envoy). A *drop* is a call that timed out or that the server rejected for overload. The last three
/// algorithms need calls of similar cost; for mixed workloads use `Aimd`, or one limiter per kind of call.
///
/// See the [module documentation](self#example) for an example.
///
/// # Guarantees
///
/// - A call is admitted only while the in-flight count is below the current limit, across all threads.
/// - A permit that is ignored or released without a result records no sample. Use that for cancelled or
///   locally rejected calls.
/// - Drops are not lost under contention; they are applied with the next sample.
/// - A call during which the clock did not advance gives no latency sample.
/// - With the built-in algorithms, the limit does not grow while less than half of it is used.
/// - Lower [`Priority`] levels can fill only part of the limit, which leaves room for the highest.
///
/// # Cost
///
/// Acquiring is one compare-and-swap. Releasing is one atomic subtraction plus the algorithm's update under a
/// try-lock; a success that finds the lock held is not sampled. Neither allocates.
#[doc(alias("adaptive concurrency", "concurrency limit"))]
pub struct AdaptiveLimiter<L> {
    /// In-flight count (low 32 bits) and limit (high 32 bits).
    word: AtomicU64,
    /// Drops deferred because the algorithm was locked.
    drops: AtomicU32,
    law: Mutex<L>,
    /// The share of the limit that each priority may fill.
    shares: [Rate; Priority::ALL.len()],
}

impl<L: LimitLaw> AdaptiveLimiter<L> {
    /// Creates an idle limiter. The four priorities may fill 60, 80, 95 and 100 % of the limit.
    pub fn new(law: L) -> Self {
        Self {
            word: AtomicU64::new(u64::from(law.limit().max(1)) << LIMIT_SHIFT),
            drops: AtomicU32::new(0),
            law: Mutex::new(law),
            shares: [Rate::percent(60), Rate::percent(80), Rate::percent(95), Rate::ALL],
        }
    }

    /// Sets the fraction of the limit that each priority may fill, in the order of [`Priority::ALL`].
    ///
    /// An idle limiter admits a call of any priority, whatever its share.
    #[must_use]
    pub fn with_shares(mut self, shares: [Rate; Priority::ALL.len()]) -> Self {
        self.shares = shares;
        self
    }

    /// Acquires a permit at the highest priority, without waiting.
    ///
    /// # Errors
    ///
    /// [`RejectedBy::ConcurrencyLimited`] if the limit is reached.
    pub fn acquire(&self, now: Time) -> Result<AdaptivePermit<L, &Self>, Rejected> {
        self.acquire_at(now, Priority::CriticalPlus)
    }

    /// Acquires a permit at `priority`, without waiting.
    ///
    /// # Errors
    ///
    /// [`RejectedBy::ConcurrencyLimited`] if the limit is reached, or [`RejectedBy::LowPriority`] if only
    /// this priority's share is.
    pub fn acquire_at(&self, now: Time, priority: Priority) -> Result<AdaptivePermit<L, &Self>, Rejected> {
        let in_flight = self.take(priority)?;
        Ok(AdaptivePermit::new(self, now, in_flight))
    }

    /// Acquires a permit that holds an `Arc` instead of a borrow.
    ///
    /// # Errors
    ///
    /// See [`acquire_at`](Self::acquire_at).
    pub fn acquire_owned(
        self: &Arc<Self>,
        now: Time,
        priority: Priority,
    ) -> Result<AdaptivePermit<L, Arc<Self>>, Rejected> {
        let in_flight = self.take(priority)?;
        Ok(AdaptivePermit::new(self.clone(), now, in_flight))
    }

    /// Returns the current concurrency limit.
    pub fn limit(&self) -> u32 {
        (self.word.load(Ordering::Relaxed) >> LIMIT_SHIFT) as u32
    }

    /// Returns the number of calls in flight.
    pub fn in_flight(&self) -> u32 {
        self.word.load(Ordering::Relaxed) as u32
    }

    /// Inspects or modifies the algorithm under its lock, then applies its limit.
    pub fn with_law<T>(&self, access: impl FnOnce(&mut L) -> T) -> T {
        let mut law = hold(&self.law);
        let before = self.limit();
        let result = access(&mut law);
        self.publish(before, law.limit().max(1));
        result
    }

    /// Admits a call and returns the in-flight count including it.
    pub(crate) fn take(&self, priority: Priority) -> Result<u32, Rejected> {
        let share = self.shares[priority.level()];
        let mut backoff = SpinBackoff::default();
        loop {
            let word = self.word.load(Ordering::Relaxed);
            let in_flight = word as u32;
            let limit = (word >> LIMIT_SHIFT) as u32;
            let priority_limit = if share == Rate::ALL {
                limit
            } else {
                (u64::from(limit) * u64::from(share.get()) / 1_000_000).max(1) as u32
            };
            if in_flight >= priority_limit {
                let reason =
                    if in_flight < limit { RejectedBy::LowPriority } else { RejectedBy::ConcurrencyLimited };
                return Err(Rejected::new(reason, None));
            }
            match self.word.compare_exchange_weak(word, word + 1, Ordering::AcqRel, Ordering::Relaxed) {
                Ok(_) => return Ok(in_flight + 1),
                Err(_) => backoff = backoff.wait(),
            }
        }
    }

    /// Releases a slot and records its sample, if any.
    pub(crate) fn end(&self, sample: Option<LimitSample>) {
        self.word.fetch_sub(1, Ordering::AcqRel);
        self.record(sample);
    }

    /// Records a sample, if any, without releasing its slot.
    #[inline]
    pub(crate) fn record(&self, sample: Option<LimitSample>) {
        let Some(sample) = sample else { return };
        // A caller does not wait for the lock. A latency sample can be skipped, but a drop is left for a
        // later holder.
        let Some(mut law) = try_hold(&self.law) else {
            if sample.dropped {
                self.drops.fetch_add(1, Ordering::AcqRel);
            }
            return;
        };
        let before = self.limit();
        if self.drops.load(Ordering::Acquire) > 0 {
            for _ in 0..self.drops.swap(0, Ordering::AcqRel) {
                law.sample(&LimitSample { dropped: true, ..sample });
            }
        }
        law.sample(&sample);
        self.publish(before, law.limit().max(1));
    }

    /// Updates the limit. The caller must hold the algorithm's lock.
    fn publish(&self, before: u32, after: u32) {
        if before != after {
            let change = u64::from(after).wrapping_sub(u64::from(before)) << LIMIT_SHIFT;
            self.word.fetch_add(change, Ordering::AcqRel);
        }
    }
}

const LIMIT_SHIFT: u32 = 32;

impl<L: LimitLaw> fmt::Debug for AdaptiveLimiter<L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AdaptiveLimiter({} of {})", self.in_flight(), self.limit())
    }
}
