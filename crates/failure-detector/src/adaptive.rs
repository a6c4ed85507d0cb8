mod expert;
mod rhythm;
mod tally;

use std::array;
use std::time::Duration;

use quorate_core::Time;

use self::expert::Expert;
use self::rhythm::{EXPERTS, FIXED, Rhythm};
use crate::detector::{Beat, Detector, after, elapsed, nanos};
use crate::intervals::Waited;
use crate::monitor::SPARED_INTERVALS;

/// A self-tuning failure detector that targets a false positive rate. This is the default detector.
///
/// It runs nine predictors of the next arrival, modelled on the classical detectors, and keeps a histogram of each
/// one's errors. The histogram gives the safety margin needed for the target rate. The predictor with the lowest mean
/// detection time sets the deadline. Its wait is capped at 1.5 times the equivalent fixed timeout, because some
/// predictors overreact for about 100 heartbeats after a pause.
///
/// The threshold is an empirical φ: -log₁₀ of the false positives per heartbeat. At ten heartbeats per second, φ = 3.56
/// targets ten false positives per hour. Beyond the twelve largest errors, the tail is extrapolated as a power law,
/// heavier when data is scarce. The target is adjusted by the difference between observed and allowed false positives.
/// During warm-up the detector also tolerates a [pause](Self::with_pause).
///
/// It uses about 9 kB per peer. History decays over the time in which 64 false positives are allowed, so the detector
/// adapts quickly to a worse network and slowly to a better one.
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
    horizon: f64,
    rhythm: Rhythm,
    experts: Box<[Expert; EXPERTS]>,
    chosen: usize,
    score: f64,
    /// The score of the fixed timeout, which bounds what the chosen one may wait.
    fixed_score: f64,
    /// Beats until the next choice.
    choice_in: u32,
    intervals: u64,
    last: Option<Time>,
    seq: u64,
    waited: Waited,
    /// Heartbeats suppressed just before the last one.
    spared: u64,
    /// Decaying counts of allowed and observed false positives.
    budget: f64,
    mistakes: f64,
}

impl Adaptive {
    /// Creates a detector for heartbeats sent every `interval`, with the threshold `level` clamped to 0.1..=9.
    pub fn new(interval: Duration, level: f64) -> Self {
        let interval = nanos(interval).max(1) as f64;
        let level = if level.is_nan() { LEVEL_MAX } else { level.clamp(LEVEL_MIN, LEVEL_MAX) };
        let allowed = libm::pow(10.0, -level);
        Self {
            level,
            allowed,
            pause: PAUSE_INTERVALS * interval,
            detection_max: (nanos(DETECTION_MAX) as f64).max(DETECTION_INTERVALS * interval),
            horizon: (HORIZON_MISTAKES / allowed).clamp(HORIZON_MIN, HORIZON_MAX),
            rhythm: Rhythm::new(interval),
            experts: Box::new(array::from_fn(|_| Expert::new(interval))),
            chosen: 0,
            score: 0.0,
            fixed_score: 0.0,
            choice_in: 0,
            intervals: 0,
            last: None,
            seq: 0,
            waited: Waited::default(),
            spared: 0,
            budget: 0.0,
            mistakes: 0.0,
        }
    }

    /// Sets the peer pause tolerated during warm-up. The default is ten intervals.
    #[must_use]
    pub fn with_pause(mut self, pause: Duration) -> Self {
        self.pause = nanos(pause) as f64;
        self
    }

    /// Caps the wait for a heartbeat. The default is one minute or ten intervals, whichever is longer. It must exceed
    /// the interval, or the peer is suspected before each heartbeat.
    #[must_use]
    pub fn with_detection_max(mut self, detection_max: Duration) -> Self {
        self.detection_max = nanos(detection_max) as f64;
        self
    }

    /// Selects the predictor with the lowest mean wait.
    fn choose(&mut self) {
        let tail = self.aim();
        let mut least = f64::INFINITY;
        for (at, expert) in self.experts.iter().enumerate() {
            let score = expert.score(tail);
            if at == FIXED {
                self.fixed_score = score;
            }
            // Hysteresis: keep the current predictor unless another is clearly better.
            let cost = expert.cost(score) * if at == self.chosen { INCUMBENT } else { 1.0 };
            if cost < least {
                least = cost;
                self.chosen = at;
                self.score = score;
            }
        }
        self.choice_in = (self.intervals / 8).min(CHOICE_BEATS) as u32;
    }

    /// The target tail probability, corrected by the observed false positives. Starts as if two had occurred.
    fn aim(&self) -> f64 {
        let steering = (self.budget + STEERING) / (self.mistakes + STEERING + 2.0);
        self.allowed * steering.clamp(0.1, 2.0)
    }

    /// The threshold minus this predictor's φ at `score`. Accounts for the feedback correction and for samples since
    /// the last selection.
    fn offset(&self, expert: usize, score: f64) -> f64 {
        self.level - raw_phi(self.experts[expert].tail_at(score))
    }

    fn phi(&self, expert: usize, score: f64, silence: f64) -> f64 {
        raw_phi(self.experts[expert].tail(silence)) + self.offset(expert, score)
    }

    /// The score at which this expert reaches another level than ours.
    fn score_at(&self, expert: usize, score: f64, level: f64) -> f64 {
        self.experts[expert].score(libm::pow(10.0, self.offset(expert, score) - level))
    }

    /// The minimum wait during warm-up, which lasts until one false positive would be expected.
    fn floor(&self) -> f64 {
        if self.intervals as f64 * self.allowed >= 1.0 {
            return 0.0;
        }
        self.rhythm.mean() + self.pause * (PAUSE_BEATS / self.intervals.max(1) as f64).min(1.0)
    }

    /// The chosen predictor's wait, capped relative to the fixed timeout. That timeout also meets the target rate and
    /// does not overreact to a recent pause.
    fn wait(&self, score: f64, fixed_score: f64) -> f64 {
        let longest = self.experts[FIXED].wait(fixed_score) * LENIENCE;
        self.experts[self.chosen].wait(score).min(longest).max(self.floor()).clamp(0.0, self.detection_max)
    }

    fn learn(&mut self, gap: f64) {
        // With suppression, all long gaps are sampled but only a few normal ones, so long gaps get less weight.
        let spared = std::mem::take(&mut self.spared);
        let weight =
            if gap > SPARED_INTERVALS * self.rhythm.mean() { 1.0 / (1.0 + spared as f64) } else { 1.0 };
        self.budget += self.allowed * weight;
        if gap > self.wait(self.score, self.fixed_score) {
            self.mistakes += weight;
            self.choice_in = 0;
        }
        if self.budget > BUDGET_MAX {
            self.budget *= 0.5;
            self.mistakes *= 0.5;
        }
        for expert in self.experts.iter_mut() {
            expert.learn(gap, weight, self.horizon);
        }
        self.intervals += 1;
    }
}

impl Detector for Adaptive {
    fn heartbeat(&mut self, beat: Beat) {
        let gap = self.last.map(|last| elapsed(last, beat.at));
        let waited = self.waited.is_one(gap, self.rhythm.mean());
        let beats = beat.seq.saturating_sub(std::mem::replace(&mut self.seq, beat.seq));
        self.last = Some(beat.at);
        if waited {
            self.rhythm.pass();
            self.spared = beats.saturating_sub(1).min(SPARED_MAX);
        } else {
            if let Some(gap) = gap {
                self.learn(gap);
            }
            self.rhythm.push(beat, gap);
        }
        for (expert, expectation) in self.experts.iter_mut().zip(self.rhythm.expectations()) {
            expert.expect(expectation);
        }
        match self.choice_in.checked_sub(1) {
            Some(left) => self.choice_in = left,
            None => self.choose(),
        }
    }

    /// The empirical φ of the chosen predictor, or of the fixed timeout that caps it. Zero within the warm-up pause,
    /// and `f64::MAX` from the maximum wait onwards.
    fn suspicion(&self, now: Time) -> f64 {
        let Some(last) = self.last else { return f64::NEG_INFINITY };
        let silence = elapsed(last, now);
        if silence >= self.detection_max {
            return f64::MAX;
        }
        if silence < self.floor() {
            return 0.0;
        }
        let fixed = self.phi(FIXED, self.fixed_score, silence / LENIENCE);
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
        self.waited.skip(by, self.rhythm.mean());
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
/// The memory in mistakes: enough that their count is steady to an eighth.
const HORIZON_MISTAKES: f64 = 64.0;
const HORIZON_MIN: f64 = 16_384.0;
const HORIZON_MAX: f64 = 4e6;
const INCUMBENT: f64 = 0.98;
/// How many times the wait of a fixed timeout is allowed. 1 would cost a little on a network whose jitter shifts.
const LENIENCE: f64 = 1.5;
const CHOICE_BEATS: u64 = 64;
/// How many mistakes more or less than allowed it takes to halve or double the aim.
const STEERING: f64 = 6.0;
const BUDGET_MAX: f64 = 256.0;
/// Longer runs of missing heartbeats are loss, not suppression.
const SPARED_MAX: u64 = 16;
