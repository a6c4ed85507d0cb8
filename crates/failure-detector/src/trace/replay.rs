//! Scores a detector on a trace, and searches for the threshold that meets a false positive rate.

use std::time::Duration;

use super::Trace;
use crate::Estimate;
use crate::detector::{Detector, nanos};
use crate::method::Method;
use crate::quality::rate;

/// A detector's quality of service on a trace (Chen, Toueg and Aguilera 2002, section 2).
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Score {
    /// The mean time from a heartbeat's arrival to suspicion, had the peer then crashed. This is T_D without
    /// the network delay, which is the same for all detectors.
    pub detection: Duration,
    /// False positives: heartbeats that arrived after the deadline.
    pub mistakes: u64,
    /// Observed false positives per hour. If it is zero, [`rate`](Self::rate) gives a confidence bound.
    pub mistakes_per_hour: f64,
    /// The scored duration, excluding warm-up and skipped time.
    pub watched: Duration,
    /// The mean duration of a false positive (T_M), or zero if none occurred.
    pub mistake_duration: Duration,
    /// The fraction of time in which the peer was trusted (P_A).
    pub accuracy: f64,
}

impl Trace {
    /// Scores a built-in detector on this trace at the threshold `level`.
    pub fn replay(&self, method: Method, level: f64) -> Score {
        replay(self, &mut method.build(self.interval(), level), level)
    }
}

impl Score {
    /// The false positive rate (λ_M) per hour. If none occurred, an upper bound of three per observed period.
    pub fn rate(&self) -> Estimate<f64> {
        rate(self.mistakes, self.watched)
    }
}

/// Replays a trace into `detector`, without resetting it, and scores the heartbeats after the warm-up.
///
/// `level` is the suspicion threshold.
pub fn replay(trace: &Trace, detector: &mut (impl Detector + ?Sized), level: f64) -> Score {
    let beats = trace.beats();
    let mut skips = trace.skips.iter().peekable();
    let mut mistakes = 0u64;
    let mut suspected_nanos = 0u64;
    let mut detection_nanos_sum = 0u128;
    let mut scored = 0u64;
    let mut skipped_nanos = 0u64;
    // Each turn scores the gap between one heartbeat and the next.
    for (index, beat) in beats.iter().enumerate() {
        detector.heartbeat(*beat);
        let deadline = detector.deadline(level);
        // A skip is a part of the gap for which the peer is not to blame, such as a pause of the observer.
        let mut skip = Duration::ZERO;
        if let Some(&(_, duration)) = skips.next_if(|(beats_before, _)| *beats_before == index + 1) {
            skip = duration;
            detector.skip(skip);
        }
        let is_warm_up = index < trace.warm;
        if is_warm_up {
            continue;
        }
        let (Some(deadline), Some(next)) = (deadline, beats.get(index + 1)) else { continue };
        scored += 1;
        detection_nanos_sum += u128::from(deadline.as_nanos().saturating_sub(beat.at.as_nanos()));
        let gap = next.at.since(beat.at);
        skipped_nanos = skipped_nanos.saturating_add(nanos(skip).min(nanos(gap)));
        let deadline = deadline + skip;
        if next.at > deadline {
            mistakes += 1;
            suspected_nanos += next.at.as_nanos() - deadline.as_nanos();
        }
    }
    let start_nanos = beats.get(trace.warm).map_or(0, |beat| beat.at.as_nanos());
    let end_nanos = beats.last().map_or(0, |beat| beat.at.as_nanos());
    let watched_nanos = end_nanos.saturating_sub(start_nanos).saturating_sub(skipped_nanos);
    Score {
        detection: Duration::from_nanos((detection_nanos_sum / u128::from(scored.max(1))) as u64),
        mistakes,
        mistakes_per_hour: mistakes as f64 / (watched_nanos.max(1) as f64 / NANOS_PER_HOUR),
        watched: Duration::from_nanos(watched_nanos),
        mistake_duration: Duration::from_nanos(suspected_nanos.checked_div(mistakes).unwrap_or(0)),
        accuracy: 1.0 - suspected_nanos as f64 / watched_nanos.max(1) as f64,
    }
}

/// Finds the lowest threshold that gives at most `mistakes_per_hour` false positives on the trace, to within
/// 0.1%.
///
/// Bisects the range of [`Method::levels`] with full replays, and returns its upper end if no threshold is
/// enough.
pub fn calibrate(method: Method, trace: &Trace, mistakes_per_hour: f64) -> f64 {
    let (mut low, mut high) = method.levels(trace.interval());
    while high / low > 1.001 {
        // The precision is relative, so the search halves the ratio of the bounds and not their difference.
        let middle = (low * high).sqrt();
        if trace.replay(method, middle).mistakes_per_hour <= mistakes_per_hour {
            high = middle;
        } else {
            low = middle;
        }
    }
    high
}

const NANOS_PER_HOUR: f64 = 3.6e12;
