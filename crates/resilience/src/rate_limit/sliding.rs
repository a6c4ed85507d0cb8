//! The sliding-window counter: the count of the current window, plus a weighted part of the previous one.

use std::fmt;
use std::time::Duration;

use quorate_core::Time;

use crate::clock::nanos;
use crate::clock::step::{SKEW_TOLERANCE_NANOS, StepOffset};
use crate::error::{InvalidConfig, Rejected, RejectedBy, check_rules};
use crate::sync::{AtomicU64, Ordering};

/// An approximate sliding-window-counter rate limiter.
///
/// It adds the current fixed window's count to the previous one's, weighted by their overlap with the sliding
/// window. This avoids a fixed window's double burst at a boundary. The estimate assumes evenly spread
/// traffic; at worst, twice the limit passes in one window. Use [`RateLimiter`](crate::rate_limit::RateLimiter) for even
/// spacing or [`SlidingLog`](crate::rate_limit::SlidingLog) for an exact limit.
///
/// ```
/// use std::time::Duration;
/// use quorate_resilience::rate_limit::SlidingCounter;
/// use quorate_resilience::Time;
///
/// let limiter = SlidingCounter::new(100, Duration::from_secs(1)).expect("valid config");
/// assert!(limiter.check_n(Time::from_millis(999), 100).is_ok());
/// assert!(limiter.check(Time::from_millis(1_000)).is_err(), "the boundary changes nothing");
/// assert!(
///     limiter.check_n(Time::from_millis(1_500), 50).is_ok(),
///     "half of the window before is gone"
/// );
/// ```
///
/// # Guarantees
///
/// - The weighted count stays within the limit across all threads. The arithmetic is exact.
/// - A reading before the current window counts as its start. After a step back of more than both 1 s and
///   eight windows, time is measured onward from the new reading.
///
/// # Cost
///
/// 32 bytes. A check is one compare-and-swap, and a rejection writes nothing.
#[doc(alias("sliding window"))]
pub struct SlidingCounter {
    limit: u64,
    /// Nanoseconds.
    window: u64,
    /// The window's number (24 bits, wrapping), the count of the window before it and its own (20 bits each).
    word: AtomicU64,
    step_offset: StepOffset,
}

const COUNT_BITS: u32 = 20;
const COUNT_MASK: u64 = (1 << COUNT_BITS) - 1;
const NUMBER_MASK: u64 = (1 << 24) - 1;
/// Wrapping distances of at least this much are negative.
const HALF: u64 = 1 << 23;
/// Clock skew tolerance in windows, if that exceeds 1 s.
const SKEW_TOLERANCE_WINDOWS: u64 = 8;

/// What a [`SlidingCounter`] counts at a moment: the window's number, the counts, and how much of the window
/// is over.
#[derive(Clone, Copy)]
struct Windows {
    number: u64,
    previous: u64,
    current: u64,
    elapsed: u64,
}

impl SlidingCounter {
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
        Ok(Self {
            limit: limit.into(),
            window: nanos(window),
            word: AtomicU64::new(0),
            step_offset: StepOffset::default(),
        })
    }

    /// Takes one permit, without waiting.
    ///
    /// # Errors
    ///
    /// [`RejectedBy::RateLimited`], with the time until the next permit.
    pub fn check(&self, now: Time) -> Result<(), Rejected> {
        self.check_n(now, 1)
    }

    /// Takes all `permits` or none. A request for zero succeeds.
    ///
    /// # Errors
    ///
    /// [`RejectedBy::RateLimited`] with the time until they are available, or [`RejectedBy::AboveBurst`] if
    /// `permits` exceeds the limit.
    pub fn check_n(&self, now: Time, permits: u32) -> Result<(), Rejected> {
        let wanted = u64::from(permits);
        if wanted > self.limit {
            return Err(Rejected::new(RejectedBy::AboveBurst, None));
        }
        if wanted == 0 {
            return Ok(());
        }
        let mut word = self.word.load(Ordering::Relaxed);
        loop {
            let windows = self.windows_at(word, now);
            if self.weighted_count(windows) + u128::from(wanted) * u128::from(self.window)
                > self.weighted_limit()
            {
                return Err(Rejected::new(RejectedBy::RateLimited, Some(self.wait(windows, wanted))));
            }
            let next = pack(Windows { current: windows.current + wanted, ..windows });
            match self.word.compare_exchange_weak(word, next, Ordering::Relaxed, Ordering::Relaxed) {
                Ok(_) => return Ok(()),
                Err(other) => word = other,
            }
        }
    }

    /// Returns the number of permits available now.
    pub fn remaining(&self, now: Time) -> u32 {
        let windows = self.windows_at(self.word.load(Ordering::Relaxed), now);
        let left =
            self.weighted_limit().saturating_sub(self.weighted_count(windows)) / u128::from(self.window);
        u32::try_from(left).unwrap_or(u32::MAX)
    }

    fn windows_at(&self, word: u64, now: Time) -> Windows {
        let number = word >> (2 * COUNT_BITS);
        let previous = word >> COUNT_BITS & COUNT_MASK;
        let current = word & COUNT_MASK;
        let step_offset = self.step_offset.nanos();
        let now = now.as_nanos().wrapping_add(step_offset);
        let at = now / self.window;
        let elapsed = now % self.window;
        let ahead = at.wrapping_sub(number) & NUMBER_MASK;
        match ahead {
            0 => Windows { number, previous, current, elapsed },
            1 => Windows { number: at & NUMBER_MASK, previous: current, current: 0, elapsed },
            // All that was counted is long gone; a word of zero is one that was never written.
            _ if ahead < HALF || word == 0 => {
                Windows { number: at & NUMBER_MASK, previous: 0, current: 0, elapsed }
            }
            _ => {
                self.go_back((NUMBER_MASK + 1 - ahead).saturating_mul(self.window) - elapsed, step_offset);
                Windows { number, previous, current, elapsed: 0 }
            }
        }
    }

    /// Handles a window that starts `by` after now. Beyond the skew tolerance, time resumes from that start.
    /// An idle period that wraps the window number looks the same.
    #[cold]
    fn go_back(&self, by: u64, offset: u64) {
        if by > SKEW_TOLERANCE_NANOS.max(SKEW_TOLERANCE_WINDOWS * self.window) {
            self.step_offset.add(offset, by);
        }
    }

    /// The weighed count, times the window.
    fn weighted_count(&self, windows: Windows) -> u128 {
        u128::from(windows.previous) * u128::from(self.window - windows.elapsed)
            + u128::from(windows.current) * u128::from(self.window)
    }

    fn weighted_limit(&self) -> u128 {
        u128::from(self.limit) * u128::from(self.window)
    }

    /// How long until `wanted` fit.
    fn wait(&self, windows: Windows, wanted: u64) -> Duration {
        // The earliest moment within a window at which `count` of the window before leaves room for `room`.
        let from = |count: u64, room: u64| match room {
            room if room >= count => 0,
            room => self.window - (u128::from(room) * u128::from(self.window) / u128::from(count)) as u64,
        };
        let wait = match (self.limit - wanted).checked_sub(windows.current) {
            Some(room) => from(windows.previous, room).saturating_sub(windows.elapsed),
            None => self.window - windows.elapsed + from(windows.current, self.limit - wanted),
        };
        Duration::from_nanos(wait.max(1))
    }
}

fn pack(windows: Windows) -> u64 {
    windows.number << (2 * COUNT_BITS) | windows.previous << COUNT_BITS | windows.current
}

pub(super) fn in_range(window: Duration) -> bool {
    (Duration::from_millis(1)..=Duration::from_secs(24 * 3600)).contains(&window)
}

impl fmt::Debug for SlidingCounter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SlidingCounter({} in {:?})", self.limit, Duration::from_nanos(self.window))
    }
}
