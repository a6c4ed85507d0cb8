//! Budgets that limit retries and hedged requests.

mod any;
mod tokens;

use std::fmt;
use std::time::Duration;

use quorate_core::Time;

pub use self::any::{Budget, Charge};
pub use self::tokens::{Paid, ThrottleBudget, TokenBudget, TokenConfig};
use crate::clock;
use crate::clock::step::{SKEW_TOLERANCE_NANOS, StepOffset};
use crate::error::{InvalidConfig, check_rules};
use crate::rate_limit::{Quota, RateLimiter};
use crate::sync::{AtomicU64, Ordering};

/// A retry budget: it limits retries and hedges to a percentage of recent calls, plus a small reserve.
///
/// Each logical call deposits once. Each retry or hedge withdraws, and is skipped if the balance is too low.
/// This bounds the extra load on a failing server. It is Finagle's algorithm in integer arithmetic.
///
/// ```
/// use std::time::Duration;
/// use quorate_resilience::retry::{BudgetConfig, RetryBudget};
/// use quorate_resilience::Time;
///
/// let config =
///     BudgetConfig { percent: 20, reserve_per_second: 0, ..BudgetConfig::default() };
/// let budget = RetryBudget::new(config).expect("valid config");
/// let now = Time::from_millis(1);
/// (0..100).for_each(|_| budget.deposit(now));
/// let retries = (0..100).filter(|_| budget.withdraw(now)).count();
/// assert_eq!(retries, 20);
/// ```
///
/// # Guarantees
///
/// - Across all threads, withdrawals do not exceed `percent` of the unexpired deposits, rounded down, plus
///   the reserve.
/// - Unused deposits expire after `span`.
///
/// # Cost
///
/// Under 1 kB and no locks. A deposit is one atomic addition. A withdrawal is up to two compare-and-swaps.
/// The first call in each 1/16 of the span also rotates the window.
#[doc(alias("retry budget", "retry storm"))]
pub struct RetryBudget {
    /// Millionths of a retry that a deposit pays for.
    credit_per_deposit: u64,
    /// The length of a slice of the span, in nanoseconds.
    slice: u64,
    /// All deposits ever, wrapping.
    deposits: AtomicU64,
    /// Total charged or expired, in millionths of a retry. It wraps; only its distance from the deposits
    /// matters.
    charged: AtomicU64,
    /// The newest slice that was seen.
    latest: AtomicU64,
    step_offset: StepOffset,
    /// Deposits at the start of each slice, tagged as `slice:32 deposits:32`. The ring covers two spans, so a
    /// new slice does not overwrite one that is still needed.
    starts: [AtomicU64; STARTS],
    reserve: Option<RateLimiter>,
}

/// Smaller under loom, to bound the state space.
const SLICES: u64 = if cfg!(quorate_loom) { 2 } else { 16 };
const STARTS: usize = 2 * SLICES as usize;
/// The slice number at time zero, offset so that earlier, empty slices exist.
const FIRST_SLICE: u64 = STARTS as u64 - 1;
/// Credit is counted in millionths of a retry.
const RETRY_COST: u64 = 1_000_000;
const LOW_HALF: u64 = 0xffff_ffff;
/// After skipping more slices than this, the 32-bit tags cannot be ordered.
const ORDERED_SLICES_MAX: u64 = 1 << 30;

/// Configuration for a [`RetryBudget`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BudgetConfig {
    /// Retries allowed per 100 calls, up to 100,000. Default: 20.
    pub percent: u32,
    /// Lifetime of a deposit, 1 s to 60 s. Deposits may expire up to 1/16 earlier. Default: 10 s.
    pub span: Duration,
    /// Retries per second allowed regardless of traffic, up to 10,000, so that quiet clients can retry. A
    /// whole `span` of reserve may be used at once. Default: 10.
    pub reserve_per_second: u32,
}

impl Default for BudgetConfig {
    fn default() -> Self {
        Self { percent: 20, span: Duration::from_secs(10), reserve_per_second: 10 }
    }
}

impl BudgetConfig {
    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn check(&self) -> Result<(), InvalidConfig> {
        let spans = Duration::from_secs(1)..=Duration::from_secs(60);
        check_rules([
            ("percent", &self.percent, "at most 100,000", self.percent <= 100_000),
            ("span", &self.span, "1 s to 60 s", spans.contains(&self.span)),
            (
                "reserve_per_second",
                &self.reserve_per_second,
                "at most 10,000",
                self.reserve_per_second <= 10_000,
            ),
        ])
    }
}

impl RetryBudget {
    /// Creates a budget with a full reserve and no deposits.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn new(config: BudgetConfig) -> Result<Self, InvalidConfig> {
        config.check()?;
        let span = clock::nanos(config.span);
        let reserve_burst = u64::from(config.reserve_per_second) * span / 1_000_000_000;
        let reserve = match u32::try_from(reserve_burst) {
            Ok(burst @ 1..) => Some(RateLimiter::new(Quota::per_second(config.reserve_per_second, burst)?)),
            _ => None,
        };
        Ok(Self {
            credit_per_deposit: u64::from(config.percent) * RETRY_COST / 100,
            slice: span / SLICES,
            deposits: AtomicU64::new(0),
            charged: AtomicU64::new(0),
            latest: AtomicU64::new(FIRST_SLICE),
            step_offset: StepOffset::default(),
            starts: std::array::from_fn(|slice| AtomicU64::new((slice as u64) << 32)),
            reserve,
        })
    }

    /// Records the start of a logical call. Do not call this for its retries or hedges.
    pub fn deposit(&self, now: Time) {
        self.advance(now);
        self.deposits.fetch_add(1, Ordering::AcqRel);
    }

    /// Charges one retry or hedge. If this returns `false`, do not send it.
    #[must_use]
    pub fn withdraw(&self, now: Time) -> bool {
        let start = self.window_start(now);
        let mut charged = self.charged.load(Ordering::Acquire);
        loop {
            let (credited, available) = self.available(start, charged);
            if available < RETRY_COST {
                return self.reserve.as_ref().is_some_and(|reserve| reserve.check(now).is_ok());
            }
            // What expired unused is charged too: the oldest deposits are used first.
            let after = credited.wrapping_sub(available).wrapping_add(RETRY_COST);
            match self.charged.compare_exchange_weak(charged, after, Ordering::AcqRel, Ordering::Acquire) {
                Ok(_) => return true,
                Err(seen) => charged = seen,
            }
        }
    }

    /// Returns the number of retries available, including the reserve.
    pub fn balance(&self, now: Time) -> u64 {
        let start = self.window_start(now);
        let (_, available) = self.available(start, self.charged.load(Ordering::Acquire));
        let reserve = self.reserve.as_ref().map_or(0, |reserve| u64::from(reserve.remaining(now)));
        available / RETRY_COST + reserve
    }

    /// Returns the total credit, and the part that is neither charged nor expired.
    fn available(&self, start: u64, charged: u64) -> (u64, u64) {
        let deposits = self.deposits.load(Ordering::Acquire);
        let credited = deposits.wrapping_mul(self.credit_per_deposit);
        // Deposits in the window are counted modulo 2^32.
        let live = (deposits.wrapping_sub(start) & LOW_HALF).saturating_mul(self.credit_per_deposit);
        // Another thread may have charged deposits that this one hasn't seen: then nothing is left.
        let unspent = credited.wrapping_sub(charged);
        (credited, if unspent > i64::MAX as u64 { 0 } else { unspent.min(live) })
    }

    /// The deposits at the start of the window that ends now.
    fn window_start(&self, now: Time) -> u64 {
        let mut slice = self.advance(now);
        loop {
            let first = slice - (SLICES - 1);
            let seen = self.starts[first as usize % STARTS].load(Ordering::Acquire);
            let newer = (seen >> 32).wrapping_sub(first) & LOW_HALF;
            if newer == 0 {
                return seen & LOW_HALF;
            }
            if newer > LOW_HALF / 2 {
                // Threads raced after years of idleness and one stored an older start: treat the balance as
                // zero.
                return self.deposits.load(Ordering::Acquire) & LOW_HALF;
            }
            // Another thread is about to publish a later slice.
            slice = self.begin(slice.max(first + newer), self.latest.load(Ordering::Acquire));
        }
    }

    /// The current slice. The tolerance for clock steps is one span.
    fn advance(&self, now: Time) -> u64 {
        let latest = self.latest.load(Ordering::Acquire);
        let begun = (latest - FIRST_SLICE).wrapping_mul(self.slice);
        if self.step_offset.moment(now).wrapping_sub(begun) < self.slice {
            return latest;
        }
        let tolerance = (self.slice * SLICES).max(SKEW_TOLERANCE_NANOS);
        let slice = self.step_offset.adjust(now, begun, tolerance) / self.slice + FIRST_SLICE;
        if slice <= latest { latest } else { self.begin(slice, latest) }
    }

    /// Records the starting deposits of `slice` and any skipped slices, then publishes it as the latest. In
    /// this order, threads that see the slice can rely on its start. The first writer wins a race.
    #[cold]
    fn begin(&self, slice: u64, latest: u64) -> u64 {
        let deposits = self.deposits.load(Ordering::Acquire) & LOW_HALF;
        let skipped = slice.saturating_sub(latest);
        for slice in slice - skipped.min(FIRST_SLICE)..=slice {
            let start = &self.starts[slice as usize % STARTS];
            let noted = (slice & LOW_HALF) << 32 | deposits;
            let mut seen = start.load(Ordering::Acquire);
            // Stop at a tag that is equal or newer, in wrapping order.
            while skipped > ORDERED_SLICES_MAX && seen >> 32 != slice & LOW_HALF
                || (seen >> 32).wrapping_sub(slice) & LOW_HALF > LOW_HALF / 2
            {
                match start.compare_exchange_weak(seen, noted, Ordering::AcqRel, Ordering::Acquire) {
                    Ok(_) => break,
                    Err(now) => seen = now,
                }
            }
        }
        let slice = slice.max(self.latest.fetch_max(slice, Ordering::AcqRel));
        self.charge_expired(slice);
        slice
    }

    /// Charges what has expired by the start of `slice`, so that what is charged never falls far behind.
    fn charge_expired(&self, slice: u64) {
        let first = slice - (SLICES - 1);
        let seen = self.starts[first as usize % STARTS].load(Ordering::Acquire);
        if seen >> 32 != first & LOW_HALF {
            return;
        }
        let mut charged = self.charged.load(Ordering::Acquire);
        loop {
            let (credited, available) = self.available(seen & LOW_HALF, charged);
            let expired = credited.wrapping_sub(available);
            let behind = expired.wrapping_sub(charged);
            if behind == 0 || behind > i64::MAX as u64 {
                return;
            }
            match self.charged.compare_exchange_weak(charged, expired, Ordering::AcqRel, Ordering::Acquire) {
                Ok(_) => return,
                Err(now) => charged = now,
            }
        }
    }
}

impl fmt::Debug for RetryBudget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RetryBudget({} deposits)", self.deposits.load(Ordering::Relaxed))
    }
}
