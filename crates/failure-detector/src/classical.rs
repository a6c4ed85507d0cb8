//! The detectors of the literature other than phi accrual: a fixed timeout, Chen's, Bertier's, and a multiple
//! of the longest interval.

use std::time::Duration;

use quorate_core::Time;

use crate::detector::{Beat, Detector, SECOND, after, elapsed, nanos};
use crate::intervals::{PauseBacklog, SlidingMax};
use crate::schedule::Schedule;

/// A fixed-timeout detector. Suspicion is the time since the last heartbeat, in seconds.
///
/// Use it when the detection time is prescribed. It does not adapt to the network or the load.
///
/// ```
/// use quorate_failure_detector::algorithm::{Beat, Detector, Fixed};
/// use quorate_failure_detector::Time;
///
/// let mut detector = Fixed::new();
/// detector.heartbeat(Beat::new(Time::from_millis(1_000), 1));
/// assert_eq!(detector.suspicion(Time::from_millis(3_500)), 2.5);
/// assert_eq!(detector.deadline(5.0), Some(Time::from_millis(6_000))); // a 5 s timeout
/// ```
#[doc(alias("timeout"))]
#[derive(Clone, Debug, Default)]
pub struct Fixed {
    last: Option<Time>,
}

impl Fixed {
    /// Creates a detector with no heartbeat history.
    pub const fn new() -> Self {
        Self { last: None }
    }
}

impl Detector for Fixed {
    fn heartbeat(&mut self, beat: Beat) {
        self.last = Some(beat.at);
    }

    fn suspicion(&self, now: Time) -> f64 {
        self.last.map_or(f64::NEG_INFINITY, |last| elapsed(last, now) / SECOND)
    }

    fn deadline(&self, level: f64) -> Option<Time> {
        Some(after(self.last?, level * SECOND))
    }

    fn skip(&mut self, by: Duration) {
        self.last = self.last.map(|last| last + by);
    }
}

/// Chen's detector with estimated arrival times (NFD-E; Chen, Toueg and Aguilera 2002).
///
/// Suspicion is the number of seconds by which the next heartbeat is overdue. The threshold is the paper's
/// safety margin α. The sender must keep a fixed schedule, so that one late heartbeat does not delay the
/// next.
///
/// ```
/// use std::time::Duration;
/// use quorate_failure_detector::algorithm::{Beat, Chen, Detector};
/// use quorate_failure_detector::Time;
///
/// let mut detector = Chen::new(Duration::from_secs(1), 1_000);
/// for seq in 1..=10 {
///     detector.heartbeat(Beat::new(Time::from_millis(seq * 1_000), seq));
/// }
/// // The next heartbeat is due at 11 s, and the safety margin is 0.5 s.
/// assert_eq!(detector.deadline(0.5), Some(Time::from_millis(11_500)));
/// ```
#[doc(alias("NFD-E"))]
#[derive(Clone, Debug)]
pub struct Chen {
    long: Schedule,
    short: Option<Schedule>,
    last: Option<Time>,
    /// Nanoseconds of a local pause since the last beat.
    grace: f64,
    backlog: PauseBacklog,
}

impl Chen {
    /// Creates a detector for heartbeats sent every `interval` that averages the last `window` arrivals.
    /// `window` is clamped to 1..=65,536 and costs 8 bytes per entry. The paper uses 1,000.
    pub fn new(interval: Duration, window: usize) -> Self {
        Self {
            long: Schedule::new(interval, window),
            short: None,
            last: None,
            grace: 0.0,
            backlog: PauseBacklog::default(),
        }
    }

    /// Creates the two-window variant (Tomsic, Sens, Garcia, Arantes and Sopena 2015).
    ///
    /// It takes the later of two estimates, from the last heartbeat and from the last `window`. It therefore
    /// adapts immediately when latency rises and slowly when it falls.
    pub fn two_window(interval: Duration, window: usize) -> Self {
        Self { short: Some(Schedule::new(interval, 1)), ..Self::new(interval, window) }
    }

    /// When the next beat is due, in nanoseconds after the last.
    fn due(&self, last: Time) -> f64 {
        let long = self.long.next_due(last);
        self.grace + self.short.as_ref().map_or(long, |short| long.max(short.next_due(last)))
    }
}

impl Detector for Chen {
    fn heartbeat(&mut self, beat: Beat) {
        let gap = self.last.map(|last| elapsed(last, beat.at));
        self.grace = 0.0;
        // A heartbeat delayed by a local pause is not a network sample.
        if self.backlog.contains(gap, self.long.interval()) {
            self.long.skip_sample(beat);
        } else {
            self.long.push(beat);
        }
        if let Some(short) = &mut self.short {
            short.push(beat);
        }
        self.last = Some(beat.at);
    }

    fn suspicion(&self, now: Time) -> f64 {
        self.last.map_or(f64::NEG_INFINITY, |last| (elapsed(last, now) - self.due(last)) / SECOND)
    }

    fn deadline(&self, level: f64) -> Option<Time> {
        let last = self.last?;
        Some(after(last, self.due(last) + level * SECOND))
    }

    fn skip(&mut self, by: Duration) {
        self.grace += nanos(by) as f64;
        self.backlog.skip(by, self.long.interval());
    }
}

/// Bertier's detector (Bertier, Marin and Sens, DSN 2002): Chen's arrival estimate with a dynamic safety
/// margin.
///
/// The margin tracks the estimation error as TCP's retransmission timer does. Suspicion is measured in
/// multiples of the error's variation. The threshold is the paper's φ, which it sets to 4.
///
/// ```
/// use std::time::Duration;
/// use quorate_failure_detector::algorithm::{Beat, Bertier, Detector};
/// use quorate_failure_detector::Time;
///
/// // Every second heartbeat is `late` milliseconds late.
/// let deadline = |late: u64| {
///     let mut detector = Bertier::new(Duration::from_secs(1), 1_000);
///     for seq in 1..=100 {
///         let arrival = Time::from_millis(seq * 1_000 + seq % 2 * late);
///         detector.heartbeat(Beat::new(arrival, seq));
///     }
///     detector.deadline(4.0).expect("a heartbeat has arrived")
/// };
/// assert!(
///     deadline(200) > deadline(0) + Duration::from_millis(200),
///     "jitter widens the margin"
/// );
/// ```
#[derive(Clone, Debug)]
pub struct Bertier {
    schedule: Schedule,
    last: Option<Time>,
    delay: f64,
    variation: f64,
    grace: f64,
    backlog: PauseBacklog,
}

impl Bertier {
    /// Creates a detector for heartbeats sent every `interval` that averages the last `window` arrivals.
    pub fn new(interval: Duration, window: usize) -> Self {
        let schedule = Schedule::new(interval, window);
        // The first estimate of the error is a quarter of the interval.
        let variation = schedule.interval() / 4.0;
        Self { schedule, last: None, delay: 0.0, variation, grace: 0.0, backlog: PauseBacklog::default() }
    }

    fn due(&self, last: Time) -> f64 {
        self.grace + self.schedule.next_due(last) + self.delay
    }
}

impl Detector for Bertier {
    fn heartbeat(&mut self, beat: Beat) {
        let gap = self.last.map(|last| elapsed(last, beat.at));
        self.grace = 0.0;
        if self.backlog.contains(gap, self.schedule.interval()) {
            self.schedule.skip_sample(beat);
        } else {
            let error = self.schedule.push(beat) - self.delay;
            self.delay += BERTIER_GAIN * error;
            self.variation += BERTIER_GAIN * (error.abs() - self.variation);
            self.variation = self.variation.max(VARIATION_MIN);
        }
        self.last = Some(beat.at);
    }

    fn suspicion(&self, now: Time) -> f64 {
        self.last.map_or(f64::NEG_INFINITY, |last| (elapsed(last, now) - self.due(last)) / self.variation)
    }

    fn deadline(&self, level: f64) -> Option<Time> {
        let last = self.last?;
        Some(after(last, self.due(last) + level * self.variation))
    }

    fn skip(&mut self, by: Duration) {
        self.grace += nanos(by) as f64;
        self.backlog.skip(by, self.schedule.interval());
    }
}

/// A detector whose timeout is a multiple of the longest recent interval. The threshold is that multiple.
///
/// ```
/// use std::time::Duration;
/// use quorate_failure_detector::algorithm::{Beat, Detector, Longest};
/// use quorate_failure_detector::Time;
///
/// let mut detector = Longest::new(Duration::from_secs(1), 100);
/// for (seq, millis) in [(1, 1_000), (2, 2_500), (3, 3_000)] {
///     detector.heartbeat(Beat::new(Time::from_millis(millis), seq));
/// }
/// // The longest interval is 1.5 s, so a threshold of 2 waits 3 s.
/// assert_eq!(detector.deadline(2.0), Some(Time::from_millis(6_000)));
/// ```
#[derive(Clone, Debug)]
pub struct Longest {
    intervals: SlidingMax,
    last: Option<Time>,
    first: u64,
}

impl Longest {
    /// Creates a detector over the last `window` intervals (clamped to 1..=65,536). It assumes
    /// `first_interval` until it has a sample.
    pub fn new(first_interval: Duration, window: usize) -> Self {
        Self { intervals: SlidingMax::new(window), last: None, first: nanos(first_interval).max(1) }
    }

    fn longest(&self) -> f64 {
        match self.intervals.max() {
            0 => self.first as f64,
            longest => longest as f64,
        }
    }
}

impl Detector for Longest {
    fn heartbeat(&mut self, beat: Beat) {
        if let Some(last) = self.last {
            self.intervals.push(nanos(beat.at.since(last)));
        }
        self.last = Some(beat.at);
    }

    fn suspicion(&self, now: Time) -> f64 {
        self.last.map_or(f64::NEG_INFINITY, |last| elapsed(last, now) / self.longest())
    }

    fn deadline(&self, level: f64) -> Option<Time> {
        Some(after(self.last?, level * self.longest()))
    }

    fn skip(&mut self, by: Duration) {
        self.last = self.last.map(|last| last + by);
    }
}

const BERTIER_GAIN: f64 = 0.1;
/// One microsecond. Without a minimum, perfectly punctual heartbeats would leave no margin.
const VARIATION_MIN: f64 = 1e3;
