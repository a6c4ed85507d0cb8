//! The detector's settings and their validation, and the choice of an algorithm and a threshold from them.

use std::time::Duration;

use quorate_core::{Checkable, InvalidConfig, Time};

use crate::Error;
use crate::adaptive::Adaptive;
use crate::detector::{Beat, Custom, Detector, SECOND};
use crate::method::{AnyDetector, Method};
use crate::monitor::EARLY_DIVISOR;
use crate::phi::{Phi, PhiConfig};

/// Failure detector settings: a target false positive rate or a maximum detection time.
///
/// Choose one of the two, and [`Quality`](crate::Quality) reports both as observed. The
/// [`choosing`](crate::manual::choosing) guide explains the trade-off.
///
/// ```
/// use std::time::Duration;
/// use quorate_failure_detector::Config;
/// // Detect as quickly as possible with about one false positive per hour.
/// let leaders = Config::for_false_positives_per_hour(1.0);
/// // Detect within three seconds, whatever the false positive rate.
/// let failover = Config::for_detection_within(Duration::from_secs(3));
/// assert!(failover.interval < leaders.interval);
/// ```
#[derive(Clone, PartialEq, Debug)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Deserialize, serde::Serialize),
    serde(default, deny_unknown_fields)
)]
pub struct Config {
    /// The heartbeat interval, from 1 ms to 1 hour. Default: 1 s. It must be the same on all nodes. Detection
    /// takes at least one interval. Halving it doubles the traffic, which is about 60 bytes per heartbeat and
    /// peer.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub interval: Duration,
    /// The detection target. Default: one false positive per peer per hour.
    pub aim: Aim,
    /// How long to wait for a newly watched peer's first heartbeat, at least `interval`. Default: 10 s, which
    /// lets nodes that start together connect. [`for_detection_within`](Self::for_detection_within) sets it to
    /// the detection time, and [`every`](Self::every) raises it to three intervals.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub first_wait: Duration,
    /// The maximum wait for a heartbeat, above `interval`. Default: 60 s; [`every`](Self::every) raises it to
    /// five intervals. It bounds detection time even after a bad history, such as a long partition.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub detection_max: Duration,
    /// The peer pause (garbage collection, VM migration) that [`Adaptive`] tolerates during warm-up. Default:
    /// 3 s. After 300 heartbeats it shrinks in inverse proportion to their count. It ends when the history is
    /// long enough to expect one false positive. It is also the acceptable pause of the
    /// [Akka preset](Aim::Phi).
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub pause: Duration,
    /// The minimum safety margin added to the interval, capped by `detection_max`. Default: 5 ms, which
    /// covers normal timer and scheduler delay. Without it, a very regular network would spend the false
    /// positive budget to save a few milliseconds. Applies only to [`Aim::MistakesPerHour`].
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub margin_min: Duration,
    /// How late this process may wake before it treats the delay as a local pause, above zero. Default: 250
    /// ms. Capped at half the interval or 5 ms, whichever is longer.
    ///
    /// A local pause restarts the wait for each peer (see [`Monitor::skip`](crate::Monitor::skip)), so too
    /// small a value slows detection on a busy machine. A shorter stall above 2 ms postpones suspicion once
    /// by its own length, so that queued heartbeats can be read.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub local_pause: Duration,
    /// The maximum number of watched peers, from 1 to 1,000,000. Default: 10,000. Each uses about 10 kB.
    pub peers_max: usize,
}

/// The detection target of a [`Config`]: a false positive rate, a timeout, or an algorithm and threshold.
///
/// In TOML it is `{ mistakes_per_hour = 1.0 }`, `{ detect_within = "3s" }` or `{ level = ["phi", 8.0] }`.
///
/// ```
/// use std::time::Duration;
/// use quorate_failure_detector::{Aim, BootId, Config, Monitor, Time};
///
/// let config =
///     Config { aim: Aim::DetectWithin(Duration::from_secs(3)), ..Config::default() };
/// let mut peer = Monitor::new(&config, Time::ZERO)?;
/// peer.heartbeat(Time::from_millis(500), BootId::new(1), 1);
/// assert_eq!(peer.deadline(), Time::from_millis(3_500));
/// # Ok::<_, quorate_failure_detector::Error>(())
/// ```
#[doc(alias("target", "threshold"))]
#[derive(Clone, Copy, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize), serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum Aim {
    /// A long-run target for false positives per peer per hour, met by [`Adaptive`]. Must be above zero and
    /// at most the number of heartbeats per hour. The lowest effective rate is one per billion heartbeats.
    MistakesPerHour(f64),
    /// A fixed timeout from the arrival of the last heartbeat. A crash is suspected within this time plus
    /// that heartbeat's network delay.
    DetectWithin(#[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))] Duration),
    /// A built-in algorithm and a suspicion threshold in its unit.
    Level(Method, f64),
    /// Phi accrual with explicit settings and a φ threshold, such as `Aim::Phi(PhiConfig::akka(), 8.0)`.
    ///
    /// Fields that have a preset's value follow the rest of the configuration. Other values are used as
    /// given.
    ///
    /// | Field | Preset value | Becomes |
    /// |---|---|---|
    /// | `first_interval` | 1 s (default, Akka) | [`Config::interval`] |
    /// | `first_interval` | 2 s, exponential model (Cassandra) | two intervals |
    /// | `interval_max` | 2 s, exponential model (Cassandra) | at least two intervals |
    /// | `pause` | 3 s, logistic model (Akka) | [`Config::pause`] |
    /// | `phi_max` | 8, logistic model (Akka) | the threshold |
    Phi(PhiConfig, f64),
    /// A factory for a [`Custom`] detector, and a suspicion threshold in its unit. The factory receives the
    /// heartbeat interval. It is called for each new peer and after each peer restart. It has no serde form.
    #[cfg_attr(feature = "serde", serde(skip))]
    Custom(fn(Duration) -> Box<dyn Custom>, f64),
}

impl PartialEq for Aim {
    /// [`Aim::Custom`] compares function addresses, which can differ for the same function.
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::MistakesPerHour(one), Self::MistakesPerHour(other)) => one == other,
            (Self::DetectWithin(one), Self::DetectWithin(other)) => one == other,
            (Self::Level(one, level), Self::Level(other, other_level)) => {
                one == other && level == other_level
            }
            (Self::Phi(one, level), Self::Phi(other, other_level)) => one == other && level == other_level,
            (Self::Custom(one, level), Self::Custom(other, other_level)) => {
                std::ptr::fn_addr_eq(*one, *other) && level == other_level
            }
            _ => false,
        }
    }
}

impl Config {
    /// Targets a long-run `rate` of false positives per peer per hour.
    ///
    /// ```
    /// use std::time::Duration;
    /// use quorate_failure_detector::{Config, Monitor, Time};
    ///
    /// // One false positive in ten hours, with a heartbeat every 200 ms.
    /// let interval = Duration::from_millis(200);
    /// let config = Config::for_false_positives_per_hour(0.1).every(interval);
    /// let peer = Monitor::new(&config, Time::ZERO)?;
    /// # Ok::<(), quorate_failure_detector::Error>(())
    /// ```
    pub fn for_false_positives_per_hour(rate: f64) -> Self {
        Self { aim: Aim::MistakesPerHour(rate), ..Self::default() }
    }

    /// Suspects a peer `time` after its last heartbeat. Sets the interval to `time / 5`, so that a false
    /// positive takes several lost heartbeats.
    ///
    /// A peer that sends no heartbeat at all is suspected `time` after it is first watched. A peer that starts
    /// later is trusted at its first heartbeat. To wait longer for such peers, raise
    /// [`first_wait`](Self::first_wait).
    ///
    /// ```
    /// use std::time::Duration;
    /// use quorate_failure_detector::Config;
    ///
    /// let config = Config::for_detection_within(Duration::from_secs(2));
    /// assert_eq!(config.interval, Duration::from_millis(400));
    /// ```
    pub fn for_detection_within(time: Duration) -> Self {
        let interval = (time / 5).clamp(INTERVAL_MIN, INTERVAL_MAX);
        Self {
            interval,
            aim: Aim::DetectWithin(time),
            first_wait: time,
            detection_max: time,
            local_pause: half_interval(interval),
            ..Self::default()
        }
    }

    /// Sets the heartbeat interval and adjusts the fields that depend on it.
    ///
    /// `first_wait` becomes at least three intervals and `local_pause` at most half an interval (or 5 ms).
    /// `detection_max` becomes at least five intervals, except with [`Aim::DetectWithin`]. The presets in an
    /// [`Aim::Phi`] follow the interval.
    #[doc(alias("heartbeat interval"))]
    #[must_use]
    pub fn every(mut self, interval: Duration) -> Self {
        self.interval = interval;
        self.first_wait = self.first_wait.max(interval.saturating_mul(3));
        self.local_pause = self.local_pause.min(half_interval(interval));
        if !matches!(self.aim, Aim::DetectWithin(_)) {
            self.detection_max = self.detection_max.max(interval.saturating_mul(5));
        }
        self
    }

    /// Checks the fields, including those of a [`PhiConfig`], and that a built-in algorithm would not keep
    /// suspecting a punctual peer.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] for the first field that cannot work.
    pub fn validate(&self) -> Result<(), Error> {
        Ok(self.check()?)
    }

    /// A new detector for one peer, and its suspicion threshold.
    pub(crate) fn detector(&self) -> (AnyDetector, f64) {
        match self.aim {
            Aim::MistakesPerHour(rate) => {
                let level = self.level(rate);
                (self.adaptive(level), level)
            }
            Aim::DetectWithin(time) => (Method::Fixed.build(self.interval, 0.0), time.as_secs_f64()),
            Aim::Level(Method::Adaptive, level) => (self.adaptive(level), level),
            Aim::Level(method, level) => (method.build(self.interval, level), level),
            Aim::Phi(config, level) => {
                let config = config.following(self.interval, self.pause).with_threshold(level);
                (AnyDetector::Phi(Phi::new(config).prepared_for(level)), level)
            }
            Aim::Custom(build, level) => (AnyDetector::Custom(build(self.interval)), level),
        }
    }

    /// Whether the detector, once warmed up, waits for longer than an interval. The algorithms that are not
    /// tried add a margin to the interval at any threshold.
    fn trusts_punctual_peer(&self) -> bool {
        use Method::{Exponential, Fixed, Longest, Phi};
        if !matches!(self.aim, Aim::Phi(..) | Aim::Level(Fixed | Phi | Exponential | Longest, _)) {
            return true;
        }
        let (mut detector, level) = self.detector();
        let arrival = |seq: u32| Time::ZERO + self.interval * seq;
        for seq in 0..TRIAL_BEATS {
            detector.heartbeat(Beat::new(arrival(seq), seq.into()));
        }
        detector.deadline(level) > Some(arrival(TRIAL_BEATS))
    }

    fn adaptive(&self, level: f64) -> AnyDetector {
        let detector = Adaptive::new(self.interval, level);
        AnyDetector::Adaptive(detector.with_pause(self.pause).with_detection_max(self.detection_max))
    }

    /// The shortest wait for a heartbeat.
    pub(crate) fn wait_min(&self) -> Duration {
        match self.aim {
            Aim::MistakesPerHour(_) => self.interval.saturating_add(self.margin_min).min(self.detection_max),
            _ => Duration::ZERO,
        }
    }

    /// The longest wait, from when a heartbeat came.
    pub(crate) fn wait_max(&self) -> Duration {
        match self.aim {
            Aim::DetectWithin(time) => time.min(self.detection_max),
            _ => self.detection_max,
        }
    }

    /// How long before it is due a heartbeat may be sent: the next one has to come before the longest wait is
    /// over.
    pub(crate) fn early_max(&self) -> Duration {
        (self.interval / EARLY_DIVISOR).min(self.wait_max().saturating_sub(self.interval) / 2)
    }

    /// Whether the detector has nothing to learn.
    pub(crate) const fn is_fixed(&self) -> bool {
        matches!(self.aim, Aim::DetectWithin(_) | Aim::Level(Method::Fixed, _))
    }

    /// How late this process may be woken. On a good network a deadline lies little more than an interval
    /// after the last heartbeat, so a longer pause that isn't seen could be taken for the silence of every
    /// peer.
    pub(crate) fn local_pause_max(&self) -> Duration {
        self.local_pause.min(half_interval(self.interval))
    }

    /// The threshold φ for `rate` false positives per hour at this interval, within the range that
    /// [`Adaptive`] supports.
    fn level(&self, rate: f64) -> f64 {
        libm::log10(self.beats_per_hour() / rate).clamp(0.1, 9.0)
    }

    fn beats_per_hour(&self) -> f64 {
        3_600.0 * SECOND / self.interval.as_nanos() as f64
    }
}

impl Checkable for Config {
    fn check(&self) -> Result<(), InvalidConfig> {
        let &Self { interval, aim, first_wait, detection_max, local_pause, peers_max, .. } = self;
        let is_in_range = (INTERVAL_MIN..=INTERVAL_MAX).contains(&interval);
        InvalidConfig::require(is_in_range, "interval", interval, "1 ms to 1 hour")?;
        let (holds, allowed) = match aim {
            Aim::MistakesPerHour(rate) => (
                rate > 0.0 && rate <= self.beats_per_hour(),
                "above zero false positives per hour, and at most one per heartbeat",
            ),
            Aim::DetectWithin(time) => (time > interval, "a detection time above the heartbeat interval"),
            Aim::Level(_, level) | Aim::Phi(_, level) | Aim::Custom(_, level) => {
                (level > 0.0 && level.is_finite(), "a finite suspicion threshold above zero")
            }
        };
        InvalidConfig::require(holds, "aim", aim, allowed)?;
        if let Aim::Phi(phi, _) = aim {
            let PhiConfig { window, first_interval, interval_max, phi_max, .. } =
                phi.following(interval, self.pause);
            InvalidConfig::require(window > 0, "aim.window", window, "above zero")?;
            InvalidConfig::require(
                !first_interval.is_zero(),
                "aim.first_interval",
                first_interval,
                "above zero",
            )?;
            let holds = interval_max.is_none_or(|max| max >= interval);
            InvalidConfig::require(holds, "aim.interval_max", interval_max, "at least the interval")?;
            InvalidConfig::require(
                phi_max.is_none_or(|max| max > 0.0),
                "aim.phi_max",
                phi_max,
                "above zero",
            )?;
        }
        InvalidConfig::require(
            self.trusts_punctual_peer(),
            "aim",
            aim,
            "a threshold that trusts a punctual peer; raise it, or `first_interval` if it is set",
        )?;
        InvalidConfig::require(first_wait >= interval, "first_wait", first_wait, "at least the interval")?;
        InvalidConfig::require(
            detection_max > interval,
            "detection_max",
            detection_max,
            "above the interval",
        )?;
        InvalidConfig::require(!local_pause.is_zero(), "local_pause", local_pause, "above zero")?;
        InvalidConfig::require((1..=1_000_000).contains(&peers_max), "peers_max", peers_max, "1 to 1,000,000")
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            interval: Duration::from_secs(1),
            aim: Aim::MistakesPerHour(1.0),
            first_wait: Duration::from_secs(10),
            detection_max: Duration::from_secs(60),
            pause: Duration::from_secs(3),
            margin_min: LATENESS_MIN,
            local_pause: Duration::from_millis(250),
            peers_max: 10_000,
        }
    }
}

/// Half an interval, but no less than a healthy machine's timers are late.
fn half_interval(interval: Duration) -> Duration {
    (interval / 2).max(LATENESS_MIN)
}

const TRIAL_BEATS: u32 = 100;
const LATENESS_MIN: Duration = Duration::from_millis(5);
const INTERVAL_MIN: Duration = Duration::from_millis(1);
const INTERVAL_MAX: Duration = Duration::from_secs(3_600);
