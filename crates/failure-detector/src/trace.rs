//! Records or generates heartbeat traces, and replays them to compare and calibrate detectors.
//!
//! ```
//! use quorate_failure_detector::trace::{Kind, Trace, calibrate};
//! use quorate_failure_detector::algorithm::Method;
//! let trace = Kind::Wan.generate(7, 20_000);
//! let (first, second) = trace.halves();
//! let level = calibrate(Method::Chen, &first, 100.0);
//! let score = second.replay(Method::Chen, level);
//! assert!(score.detection.as_millis() > 100);
//! ```
//!
//! To record a live peer, use [`Monitor::record`](crate::Monitor::record),
//! [`Watcher::record`](crate::Watcher::record) or `FailureDetector::record`.

mod curve;
mod fields;
mod generate;
mod record;
mod replay;
mod text;

use std::time::Duration;

pub use self::curve::{Curve, Panel, curves, svg};
pub use self::generate::Kind;
pub(crate) use self::record::Recorder;
pub use self::replay::{Score, calibrate, replay};
pub use self::text::{TraceError, TraceProblem};
use crate::detector::Beat;

/// One peer's heartbeat arrivals, with increasing times and sequence numbers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Trace {
    interval: Duration,
    beats: Vec<Beat>,
    /// Time that doesn't count, each with the number of beats before it: it lies between the last of these
    /// and the next.
    skips: Vec<(usize, Duration)>,
    /// How many beats at the start only warm a detector up: they aren't scored.
    warm: usize,
}

impl Trace {
    /// The maximum length of a live recording: four million heartbeats, or about a day at 20 ms intervals.
    pub const RECORDED_MAX: usize = 4_000_000;

    /// Creates an empty trace for heartbeats sent every `interval`.
    pub const fn new(interval: Duration) -> Self {
        Self { interval, beats: Vec::new(), skips: Vec::new(), warm: 0 }
    }

    /// Appends a heartbeat (16 bytes). It is ignored unless both its time and its sequence number exceed the
    /// last one's.
    pub fn record(&mut self, beat: Beat) {
        if self.beats.last().is_none_or(|last| last.seq < beat.seq && last.at < beat.at) {
            self.beats.push(beat);
        }
    }

    /// Excludes `by` from the gap before the next heartbeat, for a local pause or suppressed heartbeats.
    /// Replay passes it to [`Detector::skip`](crate::detector::Detector::skip) and leaves it out of the scores.
    pub fn skip(&mut self, by: Duration) {
        let before = self.beats.len();
        // Before the first one, there is no silence yet.
        if by.is_zero() || before == 0 {
            return;
        }
        match self.skips.last_mut() {
            Some((at, skipped)) if *at == before => *skipped = skipped.saturating_add(by),
            _ => self.skips.push((before, by)),
        }
    }

    /// The interval at which the peer sends.
    pub const fn interval(&self) -> Duration {
        self.interval
    }

    /// The heartbeats.
    pub fn beats(&self) -> &[Beat] {
        &self.beats
    }

    /// Splits into a calibration trace and an evaluation trace. The first is the first half. The second is
    /// the whole trace, with its first half as unscored warm-up.
    pub fn halves(&self) -> (Self, Self) {
        let middle = self.beats.len() / 2;
        let skips = self.skips.iter().filter(|(before, _)| *before < middle).copied().collect();
        let first = Self { interval: self.interval, beats: self.beats[..middle].to_vec(), skips, warm: 0 };
        (first, self.clone().warmed(middle))
    }

    /// Marks the first `beats` heartbeats as unscored warm-up.
    #[must_use]
    pub fn warmed(mut self, beats: usize) -> Self {
        self.warm = beats.min(self.beats.len());
        self
    }
}
