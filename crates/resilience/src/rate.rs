//! Exact fractions, for thresholds such as a failure rate.

use std::fmt;

/// A fraction from 0 to 1, stored in millionths so that comparisons are exact. For calls per second, see
/// [`Quota`](crate::rate_limit::Quota).
#[doc(alias("ratio", "percentage", "fraction"))]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Rate(u32);

impl Rate {
    /// 0 %.
    pub const ZERO: Self = Self(0);
    /// 100 %.
    pub const ALL: Self = Self(1_000_000);

    /// Creates a fraction from a percentage, capped at 100.
    pub const fn percent(percent: u32) -> Self {
        Self::per_million(percent.saturating_mul(10_000))
    }

    /// Creates a fraction from millionths, capped at 1,000,000.
    pub const fn per_million(millionths: u32) -> Self {
        if millionths > 1_000_000 { Self::ALL } else { Self(millionths) }
    }

    /// Returns the fraction in millionths.
    pub const fn get(self) -> u32 {
        self.0
    }

    /// Returns whether `part / whole` is at least this fraction. Returns `false` if `whole` is zero.
    pub const fn is_reached(self, part: u64, whole: u64) -> bool {
        whole > 0 && part as u128 * 1_000_000 >= whole as u128 * self.0 as u128
    }
}

impl fmt::Debug for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Percent with as many decimals as it needs: `12.5 %`.
impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} %", f64::from(self.0) / 10_000.0)
    }
}
