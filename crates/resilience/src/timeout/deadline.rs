//! A call's deadline, and its encoding in the `grpc-timeout` header.

use std::fmt;
use std::time::Duration;

use quorate_core::Time;

/// The time by which a call must finish, on this process's clock.
///
/// Propagate it so that downstream services stop working for callers that gave up. Clocks of different
/// processes are not comparable, so send the time [`left`](Self::left), for example as a `grpc-timeout`
/// header. That ignores network delay, so leave a margin.
///
/// ```
/// use std::time::Duration;
/// use quorate_resilience::timeout::Deadline;
/// use quorate_resilience::Time;
///
/// let now = Time::from_millis(1_000);
/// let deadline = Deadline::after(now, Duration::from_millis(250));
/// let header = deadline.to_grpc_timeout(now).expect("it ends");
/// assert_eq!(header, "250000u");
/// assert_eq!(Deadline::from_grpc_timeout(now, &header), Some(deadline));
/// assert!(!deadline.leaves(now, Duration::from_millis(300)), "300 ms of work does not fit");
/// ```
#[doc(alias("deadline propagation", "grpc-timeout"))]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Deadline(Time);

impl Deadline {
    /// No deadline.
    pub const NEVER: Self = Self(Time::MAX);

    /// Creates a deadline at `time`.
    pub const fn at(time: Time) -> Self {
        Self(time)
    }

    /// Creates a deadline `duration` after `now`. Overflow gives [`NEVER`](Self::NEVER).
    pub fn after(now: Time, duration: Duration) -> Self {
        Self(now + duration)
    }

    /// Returns the expiry time.
    pub const fn time(self) -> Time {
        self.0
    }

    /// Returns whether `now` is at or after the deadline.
    pub fn is_past(self, now: Time) -> bool {
        now >= self.0
    }

    /// Returns the remaining time: zero once expired, or `None` if there is no deadline.
    #[doc(alias("remaining"))]
    pub fn left(self, now: Time) -> Option<Duration> {
        (self != Self::NEVER).then(|| self.0.since(now))
    }

    /// Returns whether work that starts now and lasts `takes` would finish before the deadline.
    pub fn leaves(self, now: Time, takes: Duration) -> bool {
        now + takes < self.0 || self == Self::NEVER
    }

    /// Returns the earlier of this deadline and `now + duration`.
    #[must_use]
    pub fn within(self, now: Time, duration: Duration) -> Self {
        self.min(Self::after(now, duration))
    }

    /// Formats the remaining time as a `grpc-timeout` value, or returns `None` if there is no deadline.
    ///
    /// It uses the finest unit that fits in eight digits and rounds down.
    pub fn to_grpc_timeout(self, now: Time) -> Option<String> {
        let nanos = self.left(now)?.as_nanos();
        let (value, unit) = GRPC_UNITS
            .into_iter()
            .map(|(unit, size)| (nanos / size, unit))
            .find(|(value, _)| *value < 100_000_000)
            .unwrap_or((99_999_999, 'H'));
        Some(format!("{value}{unit}"))
    }

    /// Parses a `grpc-timeout` value. Returns `None` if it is malformed.
    pub fn from_grpc_timeout(now: Time, header: &str) -> Option<Self> {
        let unit = header.chars().next_back()?;
        let digits = header.strip_suffix(unit)?;
        let (_, size) = GRPC_UNITS.into_iter().find(|(known, _)| *known == unit)?;
        if digits.is_empty() || digits.len() > 8 || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
            return None;
        }
        let nanos = u128::from(digits.parse::<u32>().ok()?) * size;
        Some(Self::after(now, Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))))
    }
}

/// Units with their length in nanoseconds, finest first.
const GRPC_UNITS: [(char, u128); 6] = [
    ('n', 1),
    ('u', 1_000),
    ('m', 1_000_000),
    ('S', 1_000_000_000),
    ('M', 60_000_000_000),
    ('H', 3_600_000_000_000),
];

impl Default for Deadline {
    fn default() -> Self {
        Self::NEVER
    }
}

impl fmt::Debug for Deadline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::NEVER { f.write_str("Deadline(never)") } else { write!(f, "Deadline({})", self.0) }
    }
}
