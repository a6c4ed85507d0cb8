//! The timestamp of a hybrid logical clock.

mod encoding;
mod rfc3339;

use core::ops::{Add, AddAssign, Sub, SubAssign};
use core::time::Duration;

use quorate_core::Time;

/// A hybrid logical timestamp: 48 bits of Unix milliseconds and a 16-bit counter in one `u64`.
///
/// The range ends in the year 10889. The integer, byte and text forms all sort like the timestamp, so each
/// works as a database key. Two nodes can issue the same timestamp: use a `UniqueStamp` for cluster-wide
/// uniqueness.
///
/// Adding or subtracting a `Duration` moves the timestamp by its whole milliseconds, keeps the counter and
/// saturates. Subtracting two timestamps gives the `Duration` between their milliseconds.
///
/// ```
/// use quorate_clocks::hybrid::HybridStamp;
/// let stamp = HybridStamp::new(1_700_000_000_000, 7).expect("fits in 48 bits");
/// assert_eq!(stamp.to_string(), "001700000000000.00007");
/// assert_eq!("001700000000000.00007".parse(), Ok(stamp));
/// assert!(stamp.next().expect("not the last") > stamp);
/// ```
#[doc(alias("timestamp"))]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct HybridStamp(u64);

impl HybridStamp {
    /// The Unix epoch.
    pub const ZERO: Self = Self(0);
    /// The largest timestamp.
    pub const MAX: Self = Self(u64::MAX);
    /// The largest number of milliseconds.
    pub const MILLIS_MAX: u64 = (1 << 48) - 1;

    /// Creates a timestamp, or returns `None` if `millis` exceeds [`MILLIS_MAX`](Self::MILLIS_MAX).
    pub const fn new(millis: u64, counter: u16) -> Option<Self> {
        if millis > Self::MILLIS_MAX { None } else { Some(Self((millis << 16) | counter as u64)) }
    }

    /// The inverse of [`as_u64`](Self::as_u64). Any `u64` is valid.
    pub const fn from_u64(bits: u64) -> Self {
        Self(bits)
    }

    /// The milliseconds in the upper 48 bits, the counter in the lower 16.
    pub const fn as_u64(self) -> u64 {
        self.0
    }

    /// The physical part, in milliseconds since the Unix epoch. It can lead the wall clock by the allowed
    /// skew, plus 1 ms for each overflow of the 16-bit counter.
    pub const fn millis(self) -> u64 {
        self.0 >> 16
    }

    /// The logical counter, which orders timestamps within a millisecond.
    pub const fn counter(self) -> u16 {
        self.0 as u16
    }

    /// The next timestamp, or `None` at [`MAX`](Self::MAX). The counter carries into the milliseconds.
    pub const fn next(self) -> Option<Self> {
        match self.0.checked_add(1) {
            Some(bits) => Some(Self(bits)),
            None => None,
        }
    }

    /// The first timestamp in the millisecond of `time`, measured from the Unix epoch.
    pub const fn at(time: Time) -> Self {
        Self((time.as_nanos() / NANOS_PER_MILLI) << 16)
    }

    /// The physical part as time since the Unix epoch. Saturates at [`Time::MAX`] in the year 2554.
    pub const fn time(self) -> Time {
        Time::from_millis(self.millis())
    }

    /// Adds the whole milliseconds of `duration`, or returns `None` above [`MAX`](Self::MAX).
    pub fn checked_add(self, duration: Duration) -> Option<Self> {
        Self::new(self.millis().checked_add(duration.as_millis().try_into().ok()?)?, self.counter())
    }

    /// Subtracts the whole milliseconds of `duration`, or returns `None` before the Unix epoch.
    pub fn checked_sub(self, duration: Duration) -> Option<Self> {
        Self::new(self.millis().checked_sub(duration.as_millis().try_into().ok()?)?, self.counter())
    }

    /// The physical time since `earlier`, or zero if `earlier` is later. Counters are ignored.
    #[doc(alias("duration_since", "get_diff_duration"))]
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.millis().saturating_sub(earlier.millis()))
    }
}

impl Add<Duration> for HybridStamp {
    type Output = Self;
    fn add(self, duration: Duration) -> Self {
        self.checked_add(duration).unwrap_or(Self::MAX)
    }
}

impl AddAssign<Duration> for HybridStamp {
    fn add_assign(&mut self, duration: Duration) {
        *self = *self + duration;
    }
}

impl Sub<Duration> for HybridStamp {
    type Output = Self;
    fn sub(self, duration: Duration) -> Self {
        self.checked_sub(duration).unwrap_or(Self::ZERO)
    }
}

impl SubAssign<Duration> for HybridStamp {
    fn sub_assign(&mut self, duration: Duration) {
        *self = *self - duration;
    }
}

impl Sub for HybridStamp {
    type Output = Duration;
    fn sub(self, earlier: Self) -> Duration {
        self.since(earlier)
    }
}

/// Converts the physical part and discards the counter.
#[cfg(feature = "std")]
#[cfg_attr(docsrs, doc(cfg(feature = "std")))]
impl From<HybridStamp> for std::time::SystemTime {
    fn from(stamp: HybridStamp) -> Self {
        Self::UNIX_EPOCH + Duration::from_millis(stamp.millis())
    }
}

/// Truncates to the millisecond. Saturates outside the timestamp range.
#[cfg(feature = "std")]
#[cfg_attr(docsrs, doc(cfg(feature = "std")))]
impl From<std::time::SystemTime> for HybridStamp {
    fn from(time: std::time::SystemTime) -> Self {
        let millis = time.duration_since(std::time::UNIX_EPOCH).unwrap_or_default().as_millis();
        u64::try_from(millis).ok().and_then(|millis| Self::new(millis, 0)).unwrap_or(Self::MAX)
    }
}

const NANOS_PER_MILLI: u64 = 1_000_000;
