//! A rate and a burst, and the fraction that represents the interval between two permits.

use std::fmt;
use std::time::Duration;

use crate::clock;
use crate::error::{InvalidConfig, check_rules};

/// A rate limit: a sustained rate and a burst size.
///
/// The burst has no default, because a burst equal to the per-second rate admits almost twice that rate in
/// the first second.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub struct Quota {
    permits: u32,
    per: Duration,
    burst: u32,
    /// Ticks in a nanosecond, and ticks a permit: their quotient is the time a permit takes.
    pub(super) ticks: u64,
    pub(super) interval: u64,
}

/// Into how many ticks a nanosecond is divided at most. Time in ticks wraps; for the finest, after 13 days. A
/// limiter that was idle for half of that or longer may refuse its first check, once.
const TICKS_MAX: u64 = 1 << 12;
/// Target relative error of the interval, as a reciprocal.
const INVERSE_ERROR_GOAL: u128 = 1_000_000_000;
/// Maximum relative error of the interval, as a reciprocal.
const INVERSE_ERROR_MAX: u128 = 1_000;

impl Quota {
    /// Creates a quota of `permits` per period `per`, with bursts of up to `burst`.
    ///
    /// The interval between permits is stored in nanoseconds, as a fraction with a denominator of at most
    /// 4,096: 600 million per second is exactly 5/3 ns. The relative error is at most 10⁻⁹ up to a million
    /// per second, 10⁻⁴ up to 100 million, and 10⁻³ above.
    ///
    /// # Errors
    ///
    /// [`InvalidConfig`] if `permits` or `burst` is zero, `per` is outside 1 ns to 1 day, the burst takes over
    /// a day to refill, or the rate is too high to represent within 0.1 %.
    pub fn new(permits: u32, per: Duration, burst: u32) -> Result<Self, InvalidConfig> {
        const DAY: Duration = Duration::from_secs(24 * 3600);
        let whole = per.as_nanos() * u128::from(burst) / u128::from(permits.max(1));
        check_rules([
            ("permits", &permits, "at least 1", permits > 0),
            ("per", &per, "1 ns to a day", !per.is_zero() && per <= DAY),
            (
                "burst",
                &burst,
                "at least 1 and able to refill within a day",
                burst > 0 && whole <= DAY.as_nanos(),
            ),
        ])?;
        let nanos = clock::nanos(per);
        let (interval, ticks) = fraction(nanos, u64::from(permits));
        let exact = u128::from(nanos) * u128::from(ticks);
        let kept = u128::from(interval) * u128::from(permits);
        let near = exact.abs_diff(kept) * INVERSE_ERROR_MAX <= exact;
        check_rules([("permits", &permits, "low enough to represent the rate within 0.1 %", near)])?;
        Ok(Self { permits, per, burst, ticks, interval })
    }

    /// Creates a quota of `permits` per second, with bursts of up to `burst`.
    ///
    /// # Errors
    ///
    /// See [`Quota::new`].
    pub fn per_second(permits: u32, burst: u32) -> Result<Self, InvalidConfig> {
        Self::new(permits, Duration::from_secs(1), burst)
    }

    /// Returns the number of permits per period.
    pub fn permits(&self) -> u32 {
        self.permits
    }

    /// Returns the period.
    pub fn per(&self) -> Duration {
        self.per
    }

    /// Returns the burst size.
    #[inline]
    pub fn burst(&self) -> u32 {
        self.burst
    }
}

/// `100 per 1s, burst 20`.
impl fmt::Display for Quota {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} per {:?}, burst {}", self.permits, self.per, self.burst)
    }
}

/// `numerator / denominator` as a fraction with a denominator of at most [`TICKS_MAX`]: itself in lowest
/// terms, or the first convergent of its continued fraction that is near enough, or the last that fits.
fn fraction(numerator: u64, denominator: u64) -> (u64, u64) {
    let mut left = u128::from(numerator);
    let mut right = u128::from(denominator);
    let mut before = (0, 1);
    let mut last = (1, 0);
    while right != 0 {
        let whole = left / right;
        let next: (u128, u128) = (whole * last.0 + before.0, whole * last.1 + before.1);
        if next.1 > u128::from(TICKS_MAX) {
            break;
        }
        before = last;
        last = next;
        (left, right) = (right, left % right);
        let off = (last.0 * u128::from(denominator)).abs_diff(last.1 * u128::from(numerator));
        if off * INVERSE_ERROR_GOAL <= u128::from(numerator) * last.1 && last.0 > 0 {
            break;
        }
    }
    // A rate above one a nanosecond has no convergent above zero until the second; its numerator is at
    // least 1.
    let (interval, ticks) = if last.0 == 0 { (1, u128::from(TICKS_MAX)) } else { last };
    (u64::try_from(interval).unwrap_or(u64::MAX), u64::try_from(ticks).unwrap_or(1).max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intervals_are_exact_where_they_can_be() {
        let of = |permits, per| {
            let quota = Quota::new(permits, per, 1).unwrap();
            (quota.interval, quota.ticks)
        };
        assert_eq!(of(600_000_000, Duration::from_secs(1)), (5, 3));
        assert_eq!(of(1_000_000_000, Duration::from_secs(1)), (1, 1));
        assert_eq!(of(4_000_000_000, Duration::from_secs(1)), (1, 4));
        assert_eq!(of(3, Duration::from_secs(1)), (333_333_333, 1), "one in a billion off");
        assert_eq!(of(1, Duration::from_secs(24 * 3600)), (86_400_000_000_000, 1));
    }

    #[test]
    fn a_rate_that_cannot_be_kept_is_refused() {
        let per = Duration::from_nanos(100);
        assert_eq!(Quota::new(4_000_000_000, per, 1_000).unwrap_err().field(), "permits");
        assert_eq!(Quota::new(u32::MAX, Duration::from_nanos(1), 1).unwrap_err().field(), "permits");
        for permits in [1_000_000_000, 3_999_999_999, 1_999_560_000, 999_888_901] {
            let quota = Quota::per_second(permits, 1).unwrap();
            let off = quota.interval as f64 / quota.ticks as f64 / (1e9 / f64::from(permits)) - 1.0;
            assert!(off.abs() < 1e-3, "{permits}: {off}");
        }
    }

    #[test]
    fn awkward_intervals_are_near_enough() {
        let off = |permits| {
            let quota = Quota::per_second(permits, 1).unwrap();
            (quota.interval as f64 / quota.ticks as f64 / (1e9 / f64::from(permits)) - 1.0).abs()
        };
        for permits in [7, 999, 65_537, 999_983] {
            assert!(off(permits) < 1.1e-9, "{permits}: {}", off(permits));
        }
        for permits in [1_234_567, 123_456_789, 599_999_999, 999_999_937] {
            assert!(off(permits) < 1e-7, "{permits}: {}", off(permits));
        }
    }
}
