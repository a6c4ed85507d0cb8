use core::fmt;
use core::ops::{Add, AddAssign, Sub};
use core::time::Duration;

use crate::text::pad;

/// A monotonic instant, in nanoseconds since an arbitrary per-process origin.
///
/// Unlike `std::time::Instant`, it can be built from a number, so a simulated clock can supply it. It spans
/// 584 years. Arithmetic saturates, so a distant deadline cannot wrap into the past.
///
/// Do not compare times from different processes: their origins differ.
///
/// ```
/// use core::time::Duration;
/// use quorate_core::Time;
///
/// let deadline = Time::ZERO + Duration::from_millis(150);
/// assert_eq!(deadline, Time::from_millis(150));
/// assert_eq!(deadline + Duration::MAX, Time::MAX);
/// ```
#[doc(alias("Instant"))]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Time(u64);

impl Time {
    /// The origin.
    pub const ZERO: Self = Self(0);
    /// The latest representable time, used to mean "no deadline".
    pub const MAX: Self = Self(u64::MAX);

    /// Returns the time `nanos` nanoseconds after the origin.
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Returns the time `millis` milliseconds after the origin, saturating at [`Time::MAX`].
    pub const fn from_millis(millis: u64) -> Self {
        Self(millis.saturating_mul(1_000_000))
    }

    /// Returns the nanoseconds since the origin.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Returns the time elapsed since `earlier`, or zero if `earlier` is later.
    ///
    /// ```
    /// use core::time::Duration;
    /// use quorate_core::Time;
    /// let (a, b) = (Time::from_millis(1), Time::from_millis(3));
    /// assert_eq!(b.since(a), Duration::from_millis(2));
    /// assert_eq!(a.since(b), Duration::ZERO);
    /// ```
    #[doc(alias("duration_since"))]
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Time {
    type Output = Self;
    fn add(self, duration: Duration) -> Self {
        let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        Self(self.0.saturating_add(nanos))
    }
}

impl AddAssign<Duration> for Time {
    fn add_assign(&mut self, duration: Duration) {
        *self = *self + duration;
    }
}

/// Saturates at zero, as [`Time::since`] does.
impl Sub for Time {
    type Output = Duration;
    fn sub(self, earlier: Self) -> Duration {
        self.since(earlier)
    }
}

impl fmt::Debug for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Seconds with six decimals: `1.250000s`.
impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        pad(f, format_args!("{}.{:06}s", self.0 / 1_000_000_000, self.0 / 1_000 % 1_000_000))
    }
}
