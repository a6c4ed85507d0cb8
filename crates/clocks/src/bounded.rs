//! Clocks with bounded uncertainty, like TrueTime (Corbett et al. 2012, "Spanner", section 3).

use core::fmt;
use core::future::Future;
use core::time::Duration;

use quorate_core::Time;

use crate::Error;
use crate::config::{Invalid, rejected, require};
use crate::source::TimeSource;
use crate::sync::{AtomicU64, Ordering, PaddedAtomic, fence};
use crate::wire::Reader;

/// An uncertainty interval: inclusive lower and upper bounds on the true time, in 16 bytes.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Interval {
    earliest: Time,
    latest: Time,
}

impl Interval {
    /// Creates an interval, or returns `None` if `earliest > latest`.
    pub fn new(earliest: Time, latest: Time) -> Option<Self> {
        (earliest <= latest).then_some(Self { earliest, latest })
    }

    /// The inclusive lower bound.
    pub const fn earliest(self) -> Time {
        self.earliest
    }

    /// The inclusive upper bound.
    pub const fn latest(self) -> Time {
        self.latest
    }

    /// The distance between the bounds.
    pub const fn width(self) -> Duration {
        self.latest.since(self.earliest)
    }

    /// Whether `time` is within the bounds.
    pub fn contains(self, time: Time) -> bool {
        self.earliest <= time && time <= self.latest
    }

    /// Whether this interval ends before `other` starts. The order of overlapping intervals is unknown.
    pub fn is_before(self, other: Self) -> bool {
        self.latest < other.earliest
    }

    /// Encodes the lower bound, then the upper bound, as big-endian nanoseconds.
    pub fn to_bytes(self) -> [u8; 16] {
        ((u128::from(self.earliest.as_nanos()) << 64) | u128::from(self.latest.as_nanos())).to_be_bytes()
    }

    /// Decodes the output of [`to_bytes`](Self::to_bytes).
    ///
    /// # Errors
    ///
    /// [`Error::Malformed`] if the input is not 16 bytes or the bounds are reversed.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Error> {
        let mut reader = Reader::new("an interval", bytes);
        let earliest = Time::from_nanos(reader.u64()?);
        let latest = Time::from_nanos(reader.u64()?);
        let interval = Self::new(earliest, latest).ok_or(reader.malformed("it ends before it starts"))?;
        reader.finish()?;
        Ok(interval)
    }
}

impl fmt::Debug for Interval {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}, {}]", self.earliest, self.latest)
    }
}

/// The error bounds of the time source behind a [`BoundedClock`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Deserialize, serde::Serialize),
    serde(default, deny_unknown_fields)
)]
pub struct BoundedConfig {
    /// The source's maximum offset from the true time right after synchronisation, in either direction. At
    /// most one day. If it is too small, intervals can miss the true time.
    ///
    /// Use the time daemon's figure (`chronyc tracking`: root dispersion plus half the root delay), or 10 ms
    /// with plain NTP. For a [`CachedSource`](crate::source::CachedSource), add the longest time between refreshes.
    pub error: Duration,
    /// The source's maximum drift rate in parts per million, from 0 to 100,000. Quartz oscillators need 50
    /// to 200. Spanner assumes 200.
    pub drift_ppm: u32,
    /// The limit on the total sleep of one [`BoundedClock::commit_wait`]. Above zero and at most one day. Use
    /// a multiple of the error and of the timer resolution: a longer wait indicates a wrong timestamp.
    pub wait_max: Duration,
}

impl Default for BoundedConfig {
    /// An error of 10 ms, 200 ppm of drift, and waits of at most 5 s.
    fn default() -> Self {
        Self { error: Duration::from_millis(10), drift_ppm: 200, wait_max: Duration::from_secs(5) }
    }
}

impl BoundedConfig {
    pub(crate) fn validate(&self) -> Result<(), Invalid<'_>> {
        let waits = !self.wait_max.is_zero() && self.wait_max <= WAIT_MAX;
        require(self.drift_ppm <= DRIFT_PPM_MAX, "drift_ppm", &self.drift_ppm, "at most 100,000")?;
        require(self.error <= ERROR_MAX, "error", &self.error, "at most a day")?;
        require(waits, "wait_max", &self.wait_max, "longer than zero, and at most a day")
    }
}

#[cfg(feature = "std")]
impl quorate_core::Checkable for BoundedConfig {
    fn check(&self) -> Result<(), quorate_core::InvalidConfig> {
        self.validate().map_err(crate::config::shared)
    }
}

/// A TrueTime-style clock that returns an uncertainty interval and supports commit wait.
///
/// The interval contains the true time as long as the configured error and drift hold. It widens at the drift
/// rate until the next call to [`synchronized`](Self::synchronized). Threads share the clock without a lock.
///
/// ```
/// use core::time::Duration;
/// use quorate_clocks::bounded::BoundedConfig;
/// use quorate_clocks::source::{ManualSource, TimeSource};
/// use quorate_clocks::{BoundedClock, Time};
/// let source = ManualSource::new(Time::from_millis(1_000));
/// let clock = BoundedClock::new(&source, BoundedConfig::default())?;
/// let written = clock.now().latest();
/// assert!(!clock.after(written));
/// source.advance(Duration::from_millis(21)); // commit-wait: twice the error, and the drift
/// assert!(clock.after(written));
/// # Ok::<(), quorate_clocks::Error>(())
/// ```
///
/// # Clock steps
///
/// The interval is centred on the raw [`TimeSource::reading`], so it follows a source that is corrected
/// backwards. Its lower bound normally does not decrease. If the source exceeded its stated error, an earlier
/// lower bound can be too late. The clock discards that bound if it is past the end of the current interval.
/// Otherwise the bound stays, at most one error ahead of the reading, until the source catches up.
#[doc(alias("TrueTime", "clock uncertainty"))]
#[derive(Debug)]
pub struct BoundedClock<S> {
    // The error grows linearly with the source's time. This is its value at time zero, in nanoseconds, as an
    // `i64`. A single number can be replaced atomically.
    origin: PaddedAtomic,
    // The highest lower bound returned so far.
    earliest: PaddedAtomic,
    // Low bits: the last stated error in nanoseconds, which is the minimum error. High bits: a generation
    // counter that distinguishes equal errors.
    stated: AtomicU64,
    drift_ppm: u64,
    wait_max: Duration,
    source: S,
}

/// An interval, with the values that it was computed from. Its lower bound may come from an earlier sample.
struct Sample {
    interval: Interval,
    reading: Time,
    error_nanos: u64,
}

impl<S: TimeSource> BoundedClock<S> {
    /// Creates a clock, assuming that `source` has just been synchronised.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if a field is out of range.
    pub fn new(source: S, config: BoundedConfig) -> Result<Self, Error> {
        config.validate().map_err(rejected)?;
        let clock = Self {
            origin: PaddedAtomic::new(0),
            earliest: PaddedAtomic::new(0),
            stated: AtomicU64::new(0),
            drift_ppm: u64::from(config.drift_ppm),
            wait_max: config.wait_max,
            source,
        };
        clock.synchronized(config.error);
        Ok(clock)
    }

    /// Returns the current uncertainty interval.
    ///
    /// ```
    /// use quorate_clocks::bounded::BoundedConfig;
    /// use quorate_clocks::source::ManualSource;
    /// use quorate_clocks::{BoundedClock, Time};
    ///
    /// let reading = Time::from_millis(1_000);
    /// let clock = BoundedClock::new(ManualSource::new(reading), BoundedConfig::default())?;
    /// let now = clock.now();
    /// assert!(now.earliest() < reading && reading < now.latest());
    /// # Ok::<(), quorate_clocks::Error>(())
    /// ```
    pub fn now(&self) -> Interval {
        self.sample().interval
    }

    /// Waits until `time` has definitely passed (Spanner's commit wait).
    ///
    /// Use `now().latest()` as a transaction's timestamp and reply only after this wait. Its timestamp then
    /// exceeds that of each transaction acknowledged before it began, on any node (external consistency).
    ///
    /// `sleep` is the runtime's sleep function, such as `tokio::time::sleep`.
    ///
    /// # Errors
    ///
    /// - [`Error::WaitTooLong`] if the remaining wait exceeds [`BoundedConfig::wait_max`]. This can also
    ///   happen mid-wait, if the source steps back or its error grows.
    /// - [`Error::Stalled`] if the call has slept for `wait_max` and `time` has still not passed. Each sleep
    ///   lasts at least an eighth of the total so far, so a stopped source is detected within 300 sleeps.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe. Call it again with the same `time`.
    pub async fn commit_wait<F: Future<Output = ()>>(
        &self,
        time: Time,
        mut sleep: impl FnMut(Duration) -> F,
    ) -> Result<(), Error> {
        let mut slept = Duration::ZERO;
        while let Some(wait) = self.until_after(time) {
            if wait > self.wait_max {
                return Err(Error::WaitTooLong { until: time, wait, limit: self.wait_max });
            }
            let left = self.wait_max - slept;
            if left.is_zero() {
                return Err(Error::Stalled);
            }
            let wait = wait.max(slept / 8).min(left);
            sleep(wait).await;
            slept += wait;
        }
        Ok(())
    }

    /// Records that the source has just been synchronised to within `error` (capped at one day). Call it
    /// after each forward or backward step of the source. Until then, intervals use the previous error.
    ///
    /// Refresh a [`CachedSource`](crate::source::CachedSource) first. Its stale reading, combined with the new error,
    /// can give an interval that misses the true time.
    pub fn synchronized(&self, error: Duration) {
        let error = error.min(ERROR_MAX).as_nanos() as i64;
        // A thread that sees this store also sees the source's step. One that sees the new origin sees this
        // store. Setting the error's bits and adding one clears them, and increments the generation.
        let next = |stated: u64| Some((stated | ERROR_BITS).wrapping_add(1) | error as u64);
        _ = self.stated.fetch_update(Ordering::Release, Ordering::Relaxed, next);
        let origin = error.saturating_sub_unsigned(self.drift_at(self.source.reading()));
        self.origin.store(origin as u64, Ordering::Release);
    }

    fn sample(&self) -> Sample {
        // Load before reading the source, so that a valid lower bound cannot exceed the new upper bound.
        let highest_start = self.earliest.load(Ordering::Acquire);
        let (time, error) = self.read();
        let start = time.as_nanos().saturating_sub(error);
        let latest = time + Duration::from_nanos(error);
        let earliest = if highest_start > latest.as_nanos() {
            // The source exceeded its stated error. The first thread to notice discards the lower bound.
            _ = self.earliest.compare_exchange(highest_start, start, Ordering::AcqRel, Ordering::Relaxed);
            start
        } else {
            self.earliest.fetch_max(start, Ordering::AcqRel);
            start.max(highest_start)
        };
        let interval = Interval { earliest: Time::from_nanos(earliest), latest };
        Sample { interval, reading: time, error_nanos: error }
    }

    /// Whether `time` has definitely passed. Once true, it stays true as long as the stated error holds.
    pub fn after(&self, time: Time) -> bool {
        self.now().earliest > time
    }

    /// Whether `time` is definitely in the future.
    pub fn before(&self, time: Time) -> bool {
        self.now().latest < time
    }

    /// Returns how long until `time` has definitely passed, or `None` if it already has. Assumes that the
    /// source runs at the true rate and is not synchronised during the wait.
    pub fn until_after(&self, time: Time) -> Option<Duration> {
        let Sample { interval, reading, error_nanos } = self.sample();
        if interval.earliest > time {
            return None;
        }
        // The reading must exceed `time` by more than the error, because a retained lower bound does not
        // advance. The error also grows during the wait, by `drift / (1 - drift)` per source second.
        let target = time + Duration::from_nanos(error_nanos);
        let wait = target.since(reading).saturating_add(Duration::from_nanos(1));
        let drift = wait.as_nanos().saturating_mul(u128::from(self.drift_ppm))
            / u128::from(MILLION - 2 * self.drift_ppm);
        Some(wait.saturating_add(Duration::from_nanos(u64::try_from(drift + 1).unwrap_or(u64::MAX))))
    }

    /// Returns a consistent reading and error in nanoseconds. A reading from before a step, paired with the
    /// error from after it, could miss the true time, so this retries after a concurrent synchronisation.
    fn read(&self) -> (Time, u64) {
        let mut stated = self.stated.load(Ordering::Acquire);
        loop {
            let origin = self.origin.load(Ordering::Acquire);
            let time = self.source.reading();
            // Order the reading before the second load of `stated`.
            fence(Ordering::Acquire);
            let again = self.stated.load(Ordering::Acquire);
            if again == stated {
                // Add two nanoseconds, because `drift_at` rounds down twice.
                let error = (origin as i64).saturating_add_unsigned(self.drift_at(time)).saturating_add(2);
                return (time, (stated & ERROR_BITS).max(error.max(0) as u64));
            }
            stated = again;
        }
    }

    /// The maximum drift between time zero and `time`, in nanoseconds, rounded down. Divides by `1 - drift`,
    /// which is what a slow source counts per true second.
    fn drift_at(&self, time: Time) -> u64 {
        let nanos = time.as_nanos();
        let slowest = MILLION - self.drift_ppm;
        nanos / slowest * self.drift_ppm + nanos % slowest * self.drift_ppm / slowest
    }
}

const MILLION: u64 = 1_000_000;
// 10%. A ninth of 64 bits of nanoseconds fits in 63 bits, so `origin` does too.
const DRIFT_PPM_MAX: u32 = 100_000;
const ERROR_MAX: Duration = Duration::from_secs(86_400);
// Enough for `ERROR_MAX` in nanoseconds.
const ERROR_BITS: u64 = (1 << 47) - 1;
const WAIT_MAX: Duration = Duration::from_secs(86_400);
