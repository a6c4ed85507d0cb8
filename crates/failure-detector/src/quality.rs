//! The observed detection time and false positives of one peer.

use std::fmt;
use std::time::Duration;

/// Observed quality-of-service metrics for one peer (Chen, Toueg and Aguilera 2002, section 2).
///
/// A *mistake* is a false positive. Until one occurs, rates are reported as confidence bounds ([`Estimate`])
/// instead of zero.
///
/// ```
/// use std::time::Duration;
/// use quorate_failure_detector::{Estimate, Quality};
/// let quality = Quality {
///     heartbeats: 3_601,
///     watched: Duration::from_secs(3_600),
///     ..Quality::default()
/// };
/// // One hour without a false positive: at most three per hour, with 95% confidence.
/// let estimate = quality.mistakes_per_hour();
/// assert!(matches!(estimate, Estimate::AtMost(rate) if (2.99..3.0).contains(&rate)));
/// ```
#[doc(alias("QoS", "metrics"))]
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Quality {
    /// The number of accepted heartbeats.
    pub heartbeats: u64,
    /// The observation time since the first heartbeat, excluding local pauses.
    pub watched: Duration,
    /// False positives: suspicions disproved by a later heartbeat or message from the same incarnation. A
    /// [`Watcher`](crate::Watcher) counts those that it reported. A standalone [`Monitor`](crate::Monitor)
    /// counts each missed deadline.
    pub mistakes: u64,
    /// The total duration of the false positives.
    pub mistaken: Duration,
    /// The mean detection time (T_D) from a heartbeat's arrival, over about the last 1,000 heartbeats. To
    /// measure from the crash, add the network delay and subtract half an interval. `None` before the first
    /// heartbeat.
    pub detection: Option<Duration>,
}

/// A measured value or a 95% confidence bound.
///
/// Bounds use the rule of three: an event absent from n trials has a probability of at most 3/n (Hanley and
/// Lippman-Hand 1983). This assumes independent false positives.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Estimate<T> {
    /// Nothing was observed yet.
    Unknown,
    /// Computed from observed false positives.
    Measured(T),
    /// An upper bound, because no false positive was observed.
    AtMost(T),
    /// A lower bound, because no false positive was observed.
    AtLeast(T),
}

impl<T> Estimate<T> {
    /// The measurement or bound, or `None` if unknown.
    pub fn value(self) -> Option<T> {
        match self {
            Self::Unknown => None,
            Self::Measured(value) | Self::AtMost(value) | Self::AtLeast(value) => Some(value),
        }
    }

    /// The measurement, or `None` if this is a bound or unknown.
    pub fn measured(self) -> Option<T> {
        match self {
            Self::Measured(value) => Some(value),
            _ => None,
        }
    }

    fn map<U>(self, with: impl FnOnce(T) -> U) -> Estimate<U> {
        match self {
            Self::Unknown => Estimate::Unknown,
            Self::Measured(value) => Estimate::Measured(with(value)),
            Self::AtMost(value) => Estimate::AtMost(with(value)),
            Self::AtLeast(value) => Estimate::AtLeast(with(value)),
        }
    }
}

/// Formats as `0.25`, `≤3.00`, `≥0.99` or `?`. Formatter options apply to the number.
impl<T: fmt::Display> fmt::Display for Estimate<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (sign, value) = match self {
            Self::Unknown => return f.write_str("?"),
            Self::Measured(value) => ("", value),
            Self::AtMost(value) => ("≤", value),
            Self::AtLeast(value) => ("≥", value),
        };
        f.write_str(sign)?;
        value.fmt(f)
    }
}

impl Quality {
    /// The false positive rate (λ_M) per hour. If none occurred, an upper bound of three per observed period.
    pub fn mistakes_per_hour(&self) -> Estimate<f64> {
        rate(self.mistakes, self.watched)
    }

    /// The mean time between false positives (T_MR). If none occurred, a lower bound of a third of the
    /// observed period.
    pub fn mistake_recurrence(&self) -> Estimate<Duration> {
        let longest = Duration::MAX.as_secs_f64();
        match self.mistakes_per_hour() {
            // The same bound from the other side.
            Estimate::AtMost(rate) => Estimate::AtLeast(rate),
            estimate => estimate,
        }
        .map(|rate| {
            Duration::try_from_secs_f64((SECONDS_PER_HOUR / rate).min(longest)).unwrap_or(Duration::MAX)
        })
    }

    /// The mean duration of a false positive (T_M), or `None` if none occurred.
    pub fn mistake_duration(&self) -> Option<Duration> {
        self.mistaken.checked_div(u32::try_from(self.mistakes).unwrap_or(u32::MAX))
    }

    /// The query accuracy (P_A): the probability that a live peer is trusted at a random time. After n
    /// intervals without a false positive, a lower bound of 1 - 3/n, which assumes equally long intervals.
    pub fn accuracy(&self) -> Estimate<f64> {
        let watched = self.watched.as_secs_f64();
        if watched <= 0.0 {
            return Estimate::Unknown;
        }
        if self.mistakes == 0 {
            let intervals = self.heartbeats.saturating_sub(1).max(1) as f64;
            return Estimate::AtLeast((1.0 - RULE_OF_THREE / intervals).max(0.0));
        }
        Estimate::Measured((1.0 - self.mistaken.as_secs_f64() / watched).max(0.0))
    }

    /// Records the time between two signs of life. The second came `late` after its deadline, which is a
    /// false positive unless it is zero.
    pub(crate) fn record_silence(&mut self, silence: Duration, late: Duration) {
        self.watched = self.watched.saturating_add(silence);
        self.mistakes += u64::from(!late.is_zero());
        self.mistaken = self.mistaken.saturating_add(late);
    }

    /// Adds the wait for the next heartbeat to the mean detection time.
    pub(crate) fn record_wait(&mut self, wait: Duration) {
        let gain = (1.0 / self.heartbeats.max(1) as f64).max(DETECTION_GAIN);
        let mean = self.detection.unwrap_or(wait).as_secs_f64();
        self.detection = Some(Duration::from_secs_f64(mean + gain * (wait.as_secs_f64() - mean)));
    }
}

/// False positives per hour.
pub(crate) fn rate(mistakes: u64, watched: Duration) -> Estimate<f64> {
    let hours = watched.as_secs_f64() / SECONDS_PER_HOUR;
    match mistakes {
        _ if hours <= 0.0 => Estimate::Unknown,
        0 => Estimate::AtMost(RULE_OF_THREE / hours),
        mistakes => Estimate::Measured(mistakes as f64 / hours),
    }
}

const DETECTION_GAIN: f64 = 1e-3;
/// -ln 0.05.
const RULE_OF_THREE: f64 = 2.995_732_273_553_991;
const SECONDS_PER_HOUR: f64 = 3_600.0;
