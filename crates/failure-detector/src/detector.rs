//! The trait that all detection algorithms implement, and their shared arithmetic on nanoseconds.

use std::fmt;
use std::time::Duration;

use quorate_core::Time;

/// A heartbeat arrival: the input to a [`Detector`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Beat {
    /// The arrival time on the local clock.
    pub at: Time,
    /// The sender's sequence number, which increases by one per interval. Lost heartbeats leave gaps.
    pub seq: u64,
}

impl Beat {
    /// Creates the arrival of heartbeat `seq` at time `at`.
    pub const fn new(at: Time, seq: u64) -> Self {
        Self { at, seq }
    }
}

/// An accrual failure detection algorithm for one peer.
///
/// [`suspicion`](Self::suspicion) grows with the time since the last heartbeat. [`deadline`](Self::deadline)
/// is its inverse for a suspicion threshold (`level`), so a driver can set one timer instead of polling. Each
/// detector defines its unit, such as seconds or φ.
///
/// Use a detector through a [`Monitor`](crate::Monitor), which handles duplicates, restarts, backward clock
/// steps and local pauses. See [`Custom`] to plug in your own. An implementation may assume increasing times
/// and sequence numbers, but must not panic on other input.
///
/// ```
/// use quorate_failure_detector::algorithm::{Beat, Detector, Fixed};
/// use quorate_failure_detector::Time;
///
/// let mut detector = Fixed::new();
/// assert_eq!(detector.deadline(3.0), None);
/// detector.heartbeat(Beat::new(Time::from_millis(1_000), 1));
///
/// // Set one timer for the threshold. Suspicion reaches the threshold when the timer fires.
/// let deadline = detector.deadline(3.0).expect("a heartbeat has arrived");
/// assert!(detector.suspicion(Time::from_millis(2_000)) < 3.0);
/// assert!(detector.suspicion(deadline) >= 3.0);
/// ```
pub trait Detector {
    /// Records a heartbeat in amortised O(1).
    fn heartbeat(&mut self, beat: Beat);

    /// The suspicion level at `now`, in the detector's unit. It must not be NaN or decrease between
    /// heartbeats. Negative infinity means no suspicion, as before the first heartbeat.
    fn suspicion(&self, now: Time) -> f64;

    /// The first time at which suspicion reaches `level` unless a heartbeat arrives. It is no earlier than
    /// the last heartbeat. Returns `None` before the first heartbeat.
    fn deadline(&self, level: f64) -> Option<Time>;

    /// Discounts a local pause of length `by` from the current silence. Delays that the pause caused should
    /// not be attributed to the peer.
    fn skip(&mut self, by: Duration);
}

/// A user-defined [`Detector`], for [`Aim::Custom`](crate::Aim::Custom).
///
/// Implemented automatically for detectors that are `Clone + Debug + Send + Sync + 'static`.
///
/// ```
/// use std::time::Duration;
/// use quorate_failure_detector::algorithm::{Beat, Detector};
/// use quorate_failure_detector::{Aim, BootId, Config, Monitor, Time};
///
/// /// Times out after a multiple of the longest interval.
/// #[derive(Clone, Debug)]
/// struct Times { last: Option<Time>, gap: Duration }
///
/// impl Detector for Times {
///     fn heartbeat(&mut self, beat: Beat) {
///         self.gap = self.last.map_or(self.gap, |last| beat.at.since(last).max(self.gap));
///         self.last = Some(beat.at);
///     }
///     fn suspicion(&self, now: Time) -> f64 {
///         self.last.map_or(f64::NEG_INFINITY, |last| {
///             now.since(last).as_secs_f64() / self.gap.as_secs_f64()
///         })
///     }
///     fn deadline(&self, level: f64) -> Option<Time> {
///         Some(self.last? + self.gap.mul_f64(level))
///     }
///     fn skip(&mut self, by: Duration) {
///         self.last = self.last.map(|last| last + by);
///     }
/// }
///
/// let aim = Aim::Custom(|interval| Box::new(Times { last: None, gap: interval }), 2.0);
/// let mut peer = Monitor::new(&Config { aim, ..Config::default() }, Time::ZERO)?;
/// peer.heartbeat(Time::from_millis(500), BootId::new(1), 1);
/// assert_eq!(peer.deadline(), Time::from_millis(2_500));
/// # Ok::<_, quorate_failure_detector::Error>(())
/// ```
pub trait Custom: Detector + fmt::Debug + Send + Sync {
    /// Clones the detector into a box.
    fn boxed(&self) -> Box<dyn Custom>;
}

impl<D: Detector + Clone + fmt::Debug + Send + Sync + 'static> Custom for D {
    fn boxed(&self) -> Box<dyn Custom> {
        Box::new(self.clone())
    }
}

impl Clone for Box<dyn Custom> {
    fn clone(&self) -> Self {
        (**self).boxed()
    }
}

impl<D: Detector + ?Sized> Detector for Box<D> {
    fn heartbeat(&mut self, beat: Beat) {
        (**self).heartbeat(beat);
    }

    fn suspicion(&self, now: Time) -> f64 {
        (**self).suspicion(now)
    }

    fn deadline(&self, level: f64) -> Option<Time> {
        (**self).deadline(level)
    }

    fn skip(&mut self, by: Duration) {
        (**self).skip(by);
    }
}

/// `start + nanos`, rounded up and no earlier than `start`. NaN gives `Time::MAX`.
pub(crate) fn after(start: Time, nanos: f64) -> Time {
    if nanos.is_nan() {
        return Time::MAX;
    }
    // The cast saturates at both ends, and zero is the least.
    Time::from_nanos(start.as_nanos().saturating_add(nanos.ceil() as u64))
}

/// Nanoseconds from `start` to `now`, zero if it is not after it.
pub(crate) fn elapsed(start: Time, now: Time) -> f64 {
    now.as_nanos().saturating_sub(start.as_nanos()) as f64
}

pub(crate) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

pub(crate) const SECOND: f64 = 1e9;
