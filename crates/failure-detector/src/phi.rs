use std::f64::consts::LN_10;
use std::time::Duration;

use quorate_core::Time;

use crate::detector::{Beat, Detector, after, elapsed, nanos};
use crate::intervals::{Burst, Intervals};
use crate::tail;

/// The φ accrual detector (Hayashibara, Défago, Yared and Katayama, SRDS 2004): suspicion is -log₁₀ of the
/// probability that a heartbeat still comes after a silence this long, from the mean and deviation of the last
/// intervals.
///
/// φ = 1 is wrong once in ten beats if the model holds, φ = 8 once in a hundred million. It seldom holds that
/// far out: where heavy tails and pauses rule, take [`Adaptive`](crate::Adaptive).
///
/// A heartbeat and a φ cost some nanoseconds each, a window of 1,000 takes 8 kB.
#[derive(Clone, Debug)]
pub struct Phi {
    config: PhiConfig,
    intervals: Intervals,
    burst: Burst,
    last: Option<Time>,
    /// Real intervals so far, counted until the first estimate is dropped.
    seen: usize,
    // What the tail is asked with, in nanoseconds: kept ready so that φ needs no root and no division.
    mean: f64,
    deviation: f64,
    inverse: f64,
    /// A level, and after how many deviations it is reached.
    prepared: Option<(f64, f64)>,
    pause: f64,
    deviation_min: f64,
    gap_max: u64,
}

/// How [`Phi`] sees the intervals.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct PhiConfig {
    /// The distribution. [`Model::Normal`] by default.
    pub model: Model,
    /// Intervals remembered, 1 to 65,536. 1,000 by default: more is steadier, fewer follow a change faster. Each
    /// takes 8 bytes.
    pub window: usize,
    /// The least standard deviation. 1 ms by default. The intervals of an idle local network deviate by
    /// microseconds, and then the first hiccup of the scheduler would be ten sigma. [`Model::Exponential`]
    /// does without.
    pub deviation_min: Duration,
    /// Added to the mean: a silence that is normal besides, such as a collector's pause. Zero by default, since every
    /// detection comes later by all of it, and only who knows the peers can say what pauses they make. It is the
    /// dependable way to fewer mistakes: scaling the deviation up instead is the worst one, when pauses are rare and
    /// long. [`Model::Exponential`] does without.
    pub pause: Duration,
    /// The interval that is expected before any was seen, above zero. 1 s by default. The first heartbeat puts
    /// it into the window twice, a quarter more and a quarter less.
    pub first_interval: Duration,
    /// After so many real intervals, 1 or more, the first estimate leaves the window. 8 by default; `usize::MAX` leaves
    /// it until the window pushes it out.
    pub first_until: usize,
    /// Intervals longer than this aren't counted. None by default.
    pub interval_max: Option<Duration>,
    /// Intervals whose end found φ at this or above aren't counted. None by default: what was a mistake once
    /// is worth remembering.
    pub phi_max: Option<f64>,
}

/// The distribution that [`Phi`] takes intervals to have.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum Model {
    /// Normal, with the exact tail of [`tail`](crate::tail).
    Normal,
    /// The logistic approximation of the normal tail, as Akka, Pekko and Hazelcast take it, but finite. A tenth
    /// off at φ = 8: what they call 8 is a true 7.06.
    Logistic,
    /// Exponential, as Cassandra takes it: φ is the silence over the mean, times 0.434.
    Exponential,
}

impl Phi {
    /// A detector that has heard nothing yet. Fields beyond their range are cut to it.
    pub fn new(config: PhiConfig) -> Self {
        let config = PhiConfig { first_until: config.first_until.max(1), ..config };
        let first = nanos(config.first_interval).max(1) as f64;
        Self {
            intervals: Intervals::new(config.window),
            burst: Burst::default(),
            last: None,
            seen: 0,
            mean: first,
            deviation: first / 4.0,
            inverse: 4.0 / first,
            pause: if config.model == Model::Exponential { 0.0 } else { nanos(config.pause) as f64 },
            deviation_min: nanos(config.deviation_min).max(1) as f64,
            gap_max: config.interval_max.map_or(u64::MAX, nanos),
            config,
            prepared: None,
        }
    }

    /// The same detector, with the tail inverted for `level` once, which else takes most of the time of each
    /// [`deadline`](Detector::deadline). No answer changes, and other levels can still be asked for.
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
            Model::Normal => tail::phi((silence - self.mean) * self.inverse),
            Model::Logistic => logistic_phi((silence - self.mean) * self.inverse),
            Model::Exponential => silence / self.mean / LN_10,
        }
    }

    #[inline]
    fn sample(&mut self, gap: u64) {
        // Asked whether or not the gap is left out: the burst after it is to be left out as well.
        let counts = self.burst.counts(gap, self.intervals.mean());
        if !counts || gap > self.gap_max || self.gap_was_suspect(gap) {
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

    /// Apart, so that heartbeats that don't ask for it carry none of it.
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
        self.inverse = 1.0 / self.deviation;
    }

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

    /// φ: at least zero, and finite.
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
    /// As Akka's cluster has it: logistic, deviation at least 100 ms, an acceptable pause of 3 s, a first
    /// estimate of 1 s that stays in the window, and intervals that ended in suspicion (threshold 8) left out. The beats of
    /// a catch-up burst, which theirs counts, are left out as well.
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

    /// As Cassandra has it: exponential, a first estimate of 2 s that stays in the window, and intervals above
    /// 2 s left out, as are here the beats of a catch-up burst. Its threshold is 8.
    pub fn cassandra() -> Self {
        Self {
            model: Model::Exponential,
            first_interval: Duration::from_secs(2),
            first_until: usize::MAX,
            interval_max: Some(Duration::from_secs(2)),
            ..Self::default()
        }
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

/// -log₁₀ of 1 / (1 + e^s), for the logistic's s: the logarithm of the sum, taken so that e^s may overflow.
fn logistic_phi(deviate: f64) -> f64 {
    let s = logistic(deviate);
    let soft = if s > 40.0 { s } else { libm::log1p(libm::exp(s)) };
    soft.min(f64::MAX) / LN_10
}

fn logistic_deviate(phi: f64) -> f64 {
    if phi.is_nan() || phi <= 0.0 {
        return tail::deviate(0.0);
    }
    let tail = phi * LN_10;
    let s = if tail > 40.0 { tail } else { libm::log(libm::expm1(tail)) };
    // A cubic without turning points: Newton from outside converges from there.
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
