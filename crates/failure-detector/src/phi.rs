//! The phi accrual algorithm, with the distributions and presets of Akka and Cassandra.

use std::f64::consts::LN_10;
use std::time::Duration;

use quorate_core::Time;

use crate::detector::{Beat, Detector, after, elapsed, nanos};
use crate::intervals::{BurstFilter, Intervals};
use crate::tail;

/// The phi accrual failure detector (Hayashibara, Défago, Yared and Katayama, SRDS 2004).
///
/// Suspicion is φ: -log₁₀ of the probability that a heartbeat arrives this late, estimated from recent
/// intervals. If the model holds, a threshold of 1 gives one false positive per 10 heartbeats, and 8 gives
/// one per 10⁸. Real tails are usually heavier, so prefer [`Adaptive`](crate::adaptive::Adaptive) where long pauses
/// occur.
///
/// Updates and queries are O(1). A window of 1,000 intervals uses 8 kB. [`PhiAccrual`](crate::PhiAccrual)
/// adds a clock and a threshold.
///
/// ```
/// use quorate_failure_detector::algorithm::{Beat, Detector, Phi, PhiConfig};
/// use quorate_failure_detector::Time;
///
/// let mut detector = Phi::new(PhiConfig::akka());
/// for seq in 1..=10 {
///     detector.heartbeat(Beat::new(Time::from_millis(seq * 1_000), seq));
/// }
/// assert!(detector.suspicion(Time::from_millis(11_000)) < 8.0);
/// assert!(detector.suspicion(Time::from_millis(20_000)) > 8.0);
/// ```
#[doc(alias("phi accrual"))]
#[derive(Clone, Debug)]
pub struct Phi {
    config: PhiConfig,
    intervals: Intervals,
    burst: BurstFilter,
    last: Option<Time>,
    /// Real intervals so far, counted until the first estimate is dropped.
    seen: usize,
    // The distribution, in nanoseconds. It is cached, so that φ needs no square root and no division. `mean`
    // includes `pause`.
    mean: f64,
    deviation: f64,
    inverse_deviation: f64,
    /// A threshold and its z-score.
    prepared: Option<(f64, f64)>,
    pause: f64,
    deviation_min: f64,
    gap_max: u64,
}

/// Settings for the [`Phi`] accrual detector.
///
/// The defaults tolerate no pause: with punctual heartbeats, φ reaches 8 when one is about 6 ms late. Set
/// `pause` and `deviation_min` for your network, or start from [`akka`](Self::akka).
#[derive(Clone, Copy, PartialEq, Debug)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Deserialize, serde::Serialize),
    serde(default, deny_unknown_fields)
)]
pub struct PhiConfig {
    /// The distribution of intervals. Default: [`Model::Normal`].
    pub model: Model,
    /// The number of intervals sampled, above zero, at 8 bytes each. Default: 1,000. Larger windows are
    /// steadier and adapt more slowly. At most 65,536 are kept.
    #[doc(alias("max_sample_size"))]
    pub window: usize,
    /// The minimum standard deviation. Default: 1 ms. An idle LAN deviates by microseconds, so without a
    /// minimum any scheduler delay would cause suspicion. Unused by [`Model::Exponential`].
    #[doc(alias("min_std_deviation"))]
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub deviation_min: Duration,
    /// The acceptable heartbeat pause, such as for garbage collection. Default: zero. It is added to the mean
    /// and delays each detection by its full length. For rare, long pauses it works better than a larger
    /// deviation. Unused by [`Model::Exponential`].
    #[doc(alias("acceptable_heartbeat_pause"))]
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub pause: Duration,
    /// The initial interval estimate, above zero. Default: 1 s. Set it to the heartbeat interval. It seeds
    /// the window with two samples at ±25%, or one exact sample for [`Model::Exponential`].
    #[doc(alias("first_heartbeat_estimate"))]
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub first_interval: Duration,
    /// The number of real samples after which the initial estimate is dropped, at least 1. Default: 8.
    /// `usize::MAX` keeps it until it leaves the window.
    pub first_until: usize,
    /// Excludes longer intervals from the window. Default: `None`.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration::option"))]
    pub interval_max: Option<Duration>,
    /// Excludes intervals in which φ reached this value. Default: `None`, so that the detector learns from
    /// false positives.
    pub phi_max: Option<f64>,
}

/// The distribution that [`Phi`] assumes for heartbeat intervals.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize), serde(rename_all = "snake_case"))]
pub enum Model {
    /// Normal, with the exact tail of [`tail`](crate::tail).
    Normal,
    /// The logistic approximation of the normal tail used by Akka, Pekko and Hazelcast, kept finite. Its φ of
    /// 8 corresponds to an exact φ of 7.06.
    Logistic,
    /// Exponential, as in Cassandra: φ is 0.434 times the elapsed time divided by the mean interval.
    Exponential,
}

impl Phi {
    /// Creates a detector with no heartbeat history. Out-of-range fields are clamped.
    pub fn new(config: PhiConfig) -> Self {
        let config = PhiConfig { first_until: config.first_until.max(1), ..config };
        let first = nanos(config.first_interval).max(1) as f64;
        Self {
            intervals: Intervals::new(config.window),
            burst: BurstFilter::default(),
            last: None,
            seen: 0,
            mean: first,
            deviation: first / 4.0,
            inverse_deviation: 4.0 / first,
            pause: if config.model == Model::Exponential { 0.0 } else { nanos(config.pause) as f64 },
            deviation_min: nanos(config.deviation_min).max(1) as f64,
            gap_max: config.interval_max.map_or(u64::MAX, nanos),
            config,
            prepared: None,
        }
    }

    /// Precomputes the inverse tail for the threshold `level`, which otherwise dominates the cost of
    /// [`Detector::deadline`]. Results do not change, and other thresholds still work.
    #[must_use]
    pub fn prepared_for(mut self, level: f64) -> Self {
        self.prepared = Some((level, self.deviate(level)));
        self
    }

    /// The mean interval, or the first estimate of it.
    pub fn mean(&self) -> Duration {
        Duration::from_nanos((self.mean - self.pause).max(0.0) as u64)
    }

    /// The standard deviation of the intervals, at least the configured minimum.
    pub fn deviation(&self) -> Duration {
        Duration::from_nanos(self.deviation as u64)
    }

    fn phi_after(&self, silence: f64) -> f64 {
        match self.config.model {
            Model::Normal => tail::phi((silence - self.mean) * self.inverse_deviation),
            Model::Logistic => logistic_phi((silence - self.mean) * self.inverse_deviation),
            Model::Exponential => silence / self.mean / LN_10,
        }
    }

    #[inline]
    fn sample(&mut self, gap: u64) {
        // The filter must also see a gap that is excluded below, so that it excludes the burst that follows.
        let is_admitted = self.burst.admits(gap, self.intervals.mean());
        if !is_admitted || gap > self.gap_max || self.gap_was_suspect(gap) {
            return;
        }
        self.intervals.push(gap);
        if self.seen < self.config.first_until {
            self.seen += 1;
            if self.seen == self.config.first_until {
                self.intervals.keep_last(self.seen);
            }
        }
        self.refresh();
    }

    #[inline]
    fn gap_was_suspect(&self, gap: u64) -> bool {
        match self.config.phi_max {
            None => false,
            Some(max) => self.reaches(max, gap),
        }
    }

    /// Not inlined, to keep the path without `phi_max` small.
    #[inline(never)]
    fn reaches(&self, level: f64, gap: u64) -> bool {
        self.phi_after(gap as f64) >= level
    }

    fn deviate(&self, level: f64) -> f64 {
        match (self.prepared, self.config.model) {
            (Some((prepared, deviate)), _) if prepared == level => deviate,
            (_, Model::Logistic) => logistic_deviate(level),
            _ => tail::deviate(level),
        }
    }

    fn refresh(&mut self) {
        // Heartbeats that all came at one moment have a mean of zero, by which nothing can be divided.
        self.mean = self.intervals.mean().max(1.0) + self.pause;
        self.deviation = self.intervals.deviation().max(self.deviation_min);
        self.inverse_deviation = 1.0 / self.deviation;
    }

    /// Fills the empty window with the initial estimate.
    fn seed(&mut self) {
        let first = nanos(self.config.first_interval).max(1);
        if self.config.model == Model::Exponential {
            self.intervals.push(first);
        } else {
            self.intervals.push(first - first / 4);
            self.intervals.push(first + first / 4);
        }
        self.refresh();
    }
}

impl Detector for Phi {
    #[inline]
    fn heartbeat(&mut self, beat: Beat) {
        match self.last {
            Some(last) => self.sample(beat.at.as_nanos().saturating_sub(last.as_nanos())),
            None => self.seed(),
        }
        self.last = Some(beat.at);
    }

    /// The current φ, finite and non-negative. Negative infinity before the first heartbeat.
    #[inline]
    fn suspicion(&self, now: Time) -> f64 {
        self.last.map_or(f64::NEG_INFINITY, |last| self.phi_after(elapsed(last, now)))
    }

    fn deadline(&self, level: f64) -> Option<Time> {
        let last = self.last?;
        let silence = match self.config.model {
            Model::Normal | Model::Logistic => self.mean + self.deviate(level) * self.deviation,
            Model::Exponential => level * LN_10 * self.mean,
        };
        Some(after(last, silence))
    }

    fn skip(&mut self, by: Duration) {
        self.last = self.last.map(|last| last + by);
        self.burst.skip(by, self.intervals.mean());
    }
}

impl PhiConfig {
    /// Akka Cluster's defaults, for a threshold of 8 and one heartbeat per second.
    ///
    /// Uses the logistic model, a 100 ms minimum deviation, a 3 s acceptable pause and a 1 s initial estimate
    /// that stays in the window. Intervals that reach φ = 8 are excluded. Unlike in Akka, catch-up bursts are
    /// also excluded.
    ///
    /// In an [`Aim::Phi`](crate::Aim::Phi), the preset follows the interval, threshold and pause of its
    /// `Config`. A bare [`Phi`] needs `first_interval` set for other intervals: otherwise it excludes all
    /// those above about 5 s.
    ///
    /// ```
    /// use std::time::Duration;
    /// use quorate_failure_detector::algorithm::PhiConfig;
    /// use quorate_failure_detector::{Aim, BootId, Config, Monitor, Time};
    ///
    /// let interval = Duration::from_secs(10);
    /// let aim = Aim::Phi(PhiConfig::akka(), 8.0);
    /// let mut peer =
    ///     Monitor::new(&Config { aim, ..Config::default() }.every(interval), Time::ZERO)?;
    /// for seq in 1..=100 {
    ///     peer.heartbeat(Time::from_millis(seq * 10_000), BootId::new(1), seq);
    /// }
    /// assert_eq!(peer.quality().mistakes, 0);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn akka() -> Self {
        Self {
            model: Model::Logistic,
            deviation_min: Duration::from_millis(100),
            pause: Duration::from_secs(3),
            first_until: usize::MAX,
            phi_max: Some(8.0),
            ..Self::default()
        }
    }

    /// Cassandra's defaults, for a threshold of 8.
    ///
    /// Uses the exponential model and a 2 s initial estimate that stays in the window. Intervals above 2 s
    /// and catch-up bursts are excluded. In an [`Aim::Phi`](crate::Aim::Phi), both values follow the
    /// heartbeat interval.
    pub fn cassandra() -> Self {
        Self {
            model: Model::Exponential,
            first_interval: Duration::from_secs(2),
            first_until: usize::MAX,
            interval_max: Some(Duration::from_secs(2)),
            ..Self::default()
        }
    }

    /// Adapts the fields that still have a preset's value, which assumes one heartbeat per second and a 3 s
    /// pause.
    pub(crate) fn following(mut self, interval: Duration, pause: Duration) -> Self {
        let akka = Self::akka();
        let cassandra = Self::cassandra();
        let twice = interval.saturating_mul(2);
        if self.first_interval == akka.first_interval {
            self.first_interval = interval;
        } else if self.model == cassandra.model && self.first_interval == cassandra.first_interval {
            self.first_interval = twice;
        }
        if self.model == cassandra.model && self.interval_max == cassandra.interval_max {
            self.interval_max = self.interval_max.max(Some(twice));
        }
        if self.model == akka.model && self.pause == akka.pause {
            self.pause = pause;
        }
        self
    }

    /// Akka excludes the intervals that reach its threshold, whatever that is.
    pub(crate) fn with_threshold(mut self, threshold: f64) -> Self {
        let akka = Self::akka();
        if self.model == akka.model && self.phi_max == akka.phi_max {
            self.phi_max = Some(threshold);
        }
        self
    }
}

impl Default for PhiConfig {
    fn default() -> Self {
        Self {
            model: Model::Normal,
            window: 1_000,
            deviation_min: Duration::from_millis(1),
            pause: Duration::ZERO,
            first_interval: Duration::from_secs(1),
            first_until: 8,
            interval_max: None,
            phi_max: None,
        }
    }
}

/// Computes -log₁₀(1 / (1 + e^s)) for the logistic's exponent s. For a large s, ln(1 + e^s) is s, which
/// avoids an overflow.
fn logistic_phi(deviate: f64) -> f64 {
    let s = logistic(deviate);
    let soft = if s > 40.0 { s } else { libm::log1p(libm::exp(s)) };
    soft.min(f64::MAX) / LN_10
}

/// The inverse of `logistic_phi`.
fn logistic_deviate(phi: f64) -> f64 {
    if phi.is_nan() || phi <= 0.0 {
        return tail::deviate(0.0);
    }
    let tail = phi * LN_10;
    let s = if tail > 40.0 { tail } else { libm::log(libm::expm1(tail)) };
    // The cubic is monotonic, so Newton's method converges. It starts from the root of the term that
    // dominates.
    let mut deviate = if s.abs() < 8.0 { s / LOGISTIC } else { libm::cbrt(s / LOGISTIC_CUBIC) };
    for _ in 0..100 {
        let step = (logistic(deviate) - s) / (LOGISTIC + 3.0 * LOGISTIC_CUBIC * deviate * deviate);
        deviate -= step;
        if step.abs() <= 1e-15 * deviate.abs() {
            break;
        }
    }
    deviate
}

fn logistic(deviate: f64) -> f64 {
    deviate * (LOGISTIC + LOGISTIC_CUBIC * deviate * deviate)
}

const LOGISTIC: f64 = 1.5976;
const LOGISTIC_CUBIC: f64 = 0.070566;
