//! The default detector: it runs several predictors of the next heartbeat, and follows the one that waits
//! least.
//!
//! `statistics` summarizes the arrivals, and derives each predictor's estimate. A `predictor` keeps its
//! errors in a `histogram`, whose quantile at the target false positive rate is that predictor's safety
//! margin. All times are in nanoseconds.

mod histogram;
mod predictor;
mod statistics;

use std::array;
use std::time::Duration;

use quorate_core::Time;

use self::predictor::Predictor;
use self::statistics::{ArrivalStatistics, FIXED, PREDICTORS};
use crate::detector::{Beat, Detector, after, elapsed, nanos};
use crate::intervals::PauseBacklog;
use crate::monitor::SAMPLED_SILENCE_INTERVALS;

/// A self-tuning failure detector that targets a false positive rate. This is the default detector.
///
/// It runs nine predictors of the next arrival, modelled on the classical detectors, and keeps a histogram of
/// each one's errors. The histogram gives the safety margin needed for the target rate. The predictor with
/// the lowest mean detection time sets the deadline. Its wait is capped at 1.5 times the equivalent fixed
/// timeout, because some predictors overreact for about 100 heartbeats after a pause.
///
/// The threshold is an empirical φ: -log₁₀ of the false positives per heartbeat. At ten heartbeats per
/// second, φ = 3.56 targets ten false positives per hour. Beyond the twelve largest errors, the tail is
/// extrapolated as a power law, heavier when data is scarce. The target is adjusted by the difference between
/// observed and allowed false positives. During warm-up the detector also tolerates a
/// [pause](Self::with_pause).
///
/// It uses about 9 kB per peer. History decays over the time in which 64 false positives are allowed, so the
/// detector adapts quickly to a worse network and slowly to a better one.
///
/// ```
/// use std::time::Duration;
/// use quorate_failure_detector::algorithm::{Adaptive, Beat, Detector};
/// use quorate_failure_detector::Time;
///
/// let mut detector = Adaptive::new(Duration::from_millis(100), 3.0);
/// for seq in 1..=2_000 {
///     detector.heartbeat(Beat::new(Time::from_millis(seq * 100), seq));
/// }
/// // After 200 s of punctual heartbeats, one second of silence is past the threshold.
/// assert!(detector.suspicion(Time::from_millis(201_000)) > 3.0);
/// ```
#[derive(Clone, Debug)]
pub struct Adaptive {
    level: f64,
    /// False positives allowed per heartbeat.
    allowed: f64,
    pause: f64,
    detection_max: f64,
    /// The number of heartbeats after which a predictor's history is halved.
    horizon: f64,
    statistics: ArrivalStatistics,
    predictors: Box<[Predictor; PREDICTORS]>,
    /// The index of the predictor that sets the deadline.
    chosen: usize,
    /// The chosen predictor's safety margin, in units of its scale.
    score: f64,
    /// The score of the fixed timeout, which bounds what the chosen one may wait.
    fixed_score: f64,
    /// Beats until the next choice.
    choice_in: u32,
    intervals: u64,
    last: Option<Time>,
    seq: u64,
    backlog: PauseBacklog,
    /// Heartbeats suppressed just before the last one.
    suppressed: u64,
    /// Decaying counts of allowed and observed false positives.
    budget: f64,
    false_positives: f64,
}

impl Adaptive {
    /// Creates a detector for heartbeats sent every `interval`, with the threshold `level` clamped to
    /// 0.1..=9.
    pub fn new(interval: Duration, level: f64) -> Self {
        let interval = nanos(interval).max(1) as f64;
        let level = if level.is_nan() { LEVEL_MAX } else { level.clamp(LEVEL_MIN, LEVEL_MAX) };
        let allowed = libm::pow(10.0, -level);
        Self {
            level,
            allowed,
            pause: PAUSE_INTERVALS * interval,
            detection_max: (nanos(DETECTION_MAX) as f64).max(DETECTION_INTERVALS * interval),
            horizon: (HORIZON_FALSE_POSITIVES / allowed).clamp(HORIZON_MIN, HORIZON_MAX),
            statistics: ArrivalStatistics::new(interval),
            predictors: Box::new(array::from_fn(|_| Predictor::new(interval))),
            chosen: 0,
            score: 0.0,
            fixed_score: 0.0,
            choice_in: 0,
            intervals: 0,
            last: None,
            seq: 0,
            backlog: PauseBacklog::default(),
            suppressed: 0,
            budget: 0.0,
            false_positives: 0.0,
        }
    }

    /// Sets the peer pause tolerated during warm-up. The default is ten intervals.
    #[must_use]
    pub fn with_pause(mut self, pause: Duration) -> Self {
        self.pause = nanos(pause) as f64;
        self
    }

    /// Caps the wait for a heartbeat. The default is one minute or ten intervals, whichever is longer. It
    /// must exceed the interval, or the peer is suspected before each heartbeat.
    #[must_use]
    pub fn with_detection_max(mut self, detection_max: Duration) -> Self {
        self.detection_max = nanos(detection_max) as f64;
        self
    }

    /// Selects the predictor with the lowest mean wait.
    fn choose(&mut self) {
        let tail = self.target_tail();
        let mut least = f64::INFINITY;
        for (at, predictor) in self.predictors.iter().enumerate() {
            let score = predictor.score(tail);
            if at == FIXED {
                self.fixed_score = score;
            }
            // Hysteresis: keep the current predictor unless another is clearly better.
            let cost = predictor.cost(score) * if at == self.chosen { HYSTERESIS } else { 1.0 };
            if cost < least {
                least = cost;
                self.chosen = at;
                self.score = score;
            }
        }
        self.choice_in = (self.intervals / 8).min(CHOICE_BEATS) as u32;
    }

    /// The target tail probability, corrected by the observed false positives. Starts as if two had occurred.
    fn target_tail(&self) -> f64 {
        let correction = (self.budget + FEEDBACK_DAMPING) / (self.false_positives + FEEDBACK_DAMPING + 2.0);
        self.allowed * correction.clamp(0.1, 2.0)
    }

    /// The threshold minus this predictor's φ at `score`. Accounts for the feedback correction and for
    /// samples since the last selection.
    fn offset(&self, predictor: usize, score: f64) -> f64 {
        self.level - raw_phi(self.predictors[predictor].tail_at(score))
    }

    fn phi(&self, predictor: usize, score: f64, silence: f64) -> f64 {
        raw_phi(self.predictors[predictor].tail(silence)) + self.offset(predictor, score)
    }

    /// The score at which a predictor reaches `level`, given the `score` at which it reaches the detector's
    /// own threshold.
    fn score_at(&self, predictor: usize, score: f64, level: f64) -> f64 {
        self.predictors[predictor].score(libm::pow(10.0, self.offset(predictor, score) - level))
    }

    /// The minimum wait during warm-up, which lasts until one false positive would be expected.
    fn warm_up_wait(&self) -> f64 {
        if self.intervals as f64 * self.allowed >= 1.0 {
            return 0.0;
        }
        self.statistics.mean() + self.pause * (PAUSE_BEATS / self.intervals.max(1) as f64).min(1.0)
    }

    /// The chosen predictor's wait, capped relative to the fixed timeout. That timeout also meets the target
    /// rate and does not overreact to a recent pause.
    fn wait(&self, score: f64, fixed_score: f64) -> f64 {
        let longest = self.predictors[FIXED].wait(fixed_score) * FIXED_WAIT_FACTOR_MAX;
        self.predictors[self.chosen]
            .wait(score)
            .min(longest)
            .max(self.warm_up_wait())
            .clamp(0.0, self.detection_max)
    }

    fn learn(&mut self, gap: f64) {
        // With suppression, all long gaps are sampled but only a few normal ones, so long gaps get less
        // weight.
        let suppressed = std::mem::take(&mut self.suppressed);
        let weight = if gap > SAMPLED_SILENCE_INTERVALS * self.statistics.mean() {
            1.0 / (1.0 + suppressed as f64)
        } else {
            1.0
        };
        self.budget += self.allowed * weight;
        if gap > self.wait(self.score, self.fixed_score) {
            self.false_positives += weight;
            self.choice_in = 0;
        }
        if self.budget > BUDGET_MAX {
            self.budget *= 0.5;
            self.false_positives *= 0.5;
        }
        for predictor in self.predictors.iter_mut() {
            predictor.learn(gap, weight, self.horizon);
        }
        self.intervals += 1;
    }
}

impl Detector for Adaptive {
    fn heartbeat(&mut self, beat: Beat) {
        let gap = self.last.map(|last| elapsed(last, beat.at));
        let was_held_up = self.backlog.contains(gap, self.statistics.mean());
        let beats = beat.seq.saturating_sub(self.seq);
        self.seq = beat.seq;
        self.last = Some(beat.at);
        if was_held_up {
            // The gap comes from a local pause or from suppression, and says nothing about the network.
            self.statistics.skip_sample();
            self.suppressed = beats.saturating_sub(1).min(SUPPRESSED_MAX);
        } else {
            if let Some(gap) = gap {
                self.learn(gap);
            }
            self.statistics.push(beat, gap);
        }
        for (predictor, estimate) in self.predictors.iter_mut().zip(self.statistics.estimates()) {
            predictor.set_estimate(estimate);
        }
        match self.choice_in.checked_sub(1) {
            Some(left) => self.choice_in = left,
            None => self.choose(),
        }
    }

    /// The empirical φ of the chosen predictor, or of the fixed timeout that caps it. Zero within the warm-up
    /// pause, and `f64::MAX` from the maximum wait onwards.
    fn suspicion(&self, now: Time) -> f64 {
        let Some(last) = self.last else { return f64::NEG_INFINITY };
        let silence = elapsed(last, now);
        if silence >= self.detection_max {
            return f64::MAX;
        }
        if silence < self.warm_up_wait() {
            return 0.0;
        }
        let fixed = self.phi(FIXED, self.fixed_score, silence / FIXED_WAIT_FACTOR_MAX);
        self.phi(self.chosen, self.score, silence).max(fixed).max(0.0)
    }

    fn deadline(&self, level: f64) -> Option<Time> {
        let last = self.last?;
        let mut score = self.score;
        let mut fixed_score = self.fixed_score;
        if level != self.level {
            score = self.score_at(self.chosen, score, level);
            fixed_score = self.score_at(FIXED, fixed_score, level);
        }
        Some(after(last, self.wait(score, fixed_score)))
    }

    fn skip(&mut self, by: Duration) {
        self.last = self.last.map(|last| last + by);
        self.backlog.skip(by, self.statistics.mean());
    }
}

fn raw_phi(tail: f64) -> f64 {
    -libm::log10(tail.max(f64::MIN_POSITIVE))
}

const LEVEL_MIN: f64 = 0.1;
const LEVEL_MAX: f64 = 9.0;
const PAUSE_INTERVALS: f64 = 10.0;
/// After this many heartbeats, the warm-up pause shrinks in inverse proportion to their count.
const PAUSE_BEATS: f64 = 300.0;
const DETECTION_MAX: Duration = Duration::from_secs(60);
const DETECTION_INTERVALS: f64 = 10.0;
/// The length of the history, in allowed false positives. The standard error of this count is an eighth.
const HORIZON_FALSE_POSITIVES: f64 = 64.0;
const HORIZON_MIN: f64 = 16_384.0;
const HORIZON_MAX: f64 = 4e6;
/// The discount on the current predictor's cost.
const HYSTERESIS: f64 = 0.98;
/// The longest wait, as a multiple of the fixed timeout's. A factor of 1 does slightly worse on a network
/// whose jitter shifts.
const FIXED_WAIT_FACTOR_MAX: f64 = 1.5;
const CHOICE_BEATS: u64 = 64;
/// About how many false positives above or below the budget halve or double the target.
const FEEDBACK_DAMPING: f64 = 6.0;
const BUDGET_MAX: f64 = 256.0;
/// Longer runs of missing heartbeats are loss, not suppression.
const SUPPRESSED_MAX: u64 = 16;
