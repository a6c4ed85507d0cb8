//! Detection time at a given false-positive rate, on the second half of each trace and on a fresh trace.
//!
//! - **Calibrated**: each detector's threshold is set on the first half. Rows are medians over the seeds. A
//!   threshold holds its rate only approximately, so the observed rates are printed too, as is the trace on
//!   which ours does worst.
//! - **Equal mistakes**: each classical detector is calibrated on the scored trace itself, to make no more
//!   false positives than ours did there. Rows are for the trace on which ours does worst.

use std::ops::Range;

use quorate_benches::{geometric_mean, measure, median, versus};
use quorate_failure_detector::algorithm::Method;
use quorate_failure_detector::trace::{Kind, Trace, calibrate};

/// What a detector was worth on a trace.
#[derive(Clone, Copy)]
struct Worth {
    method: Method,
    detection_ms: f64,
    per_hour: f64,
}

impl Worth {
    fn new(trace: &Trace, method: Method, level: f64) -> Self {
        let score = trace.replay(method, level);
        Self { method, detection_ms: score.detection.as_secs_f64() * 1e3, per_hour: score.mistakes_per_hour }
    }

    fn median(all: &[Self]) -> Self {
        let of = |figure: fn(&Self) -> f64| median(all.iter().map(figure));
        Self { detection_ms: of(|worth| worth.detection_ms), per_hour: of(|worth| worth.per_hour), ..all[0] }
    }
}

/// All detectors on one trace, in the order of [`Method::ALL`].
#[derive(Clone, Copy)]
struct Contest([Worth; Method::ALL.len()]);

impl Contest {
    fn ours(&self) -> Worth {
        self.0[0]
    }

    fn best_classical(&self) -> Worth {
        let best = self.0[1..].iter().min_by(|one, other| one.detection_ms.total_cmp(&other.detection_ms));
        *best.expect("there are seven")
    }

    /// How many times the time of the best classical detector ours takes.
    fn behind(&self) -> f64 {
        self.ours().detection_ms / self.best_classical().detection_ms
    }

    fn at_equal_mistakes(mut self, trace: &Trace) -> Self {
        let per_hour = self.ours().per_hour;
        for worth in &mut self.0[1..] {
            *worth = Worth::new(trace, worth.method, calibrate(worth.method, trace, per_hour));
        }
        self
    }

    fn median(all: &[Self]) -> Self {
        Self(std::array::from_fn(|at| Worth::median(&Vec::from_iter(all.iter().map(|one| one.0[at])))))
    }

    fn worst(all: &[Self]) -> Option<Self> {
        all.iter().copied().max_by(|one, other| one.behind().total_cmp(&other.behind()))
    }

    fn print(&self, row: &str) {
        let (ours, best) = (self.ours(), self.best_classical());
        versus(row, ours.detection_ms, best.detection_ms, name(best.method), "ms");
        measure(&format!("{row}/false_positives/ours"), ours.per_hour, "per_hour");
        measure(&format!("{row}/false_positives/peer"), best.per_hour, "per_hour");
    }
}

/// Both comparisons on one trace.
struct Scored {
    calibrated: Contest,
    equal: Option<Contest>,
}

pub(crate) fn run(seeds: Range<u64>, beats: u64) {
    let mut medians = Vec::new();
    for kind in Kind::ALL {
        for per_hour in [100.0, 10.0, 1.0] {
            let scored = on_two_threads(seeds.clone(), |seed| score(kind, seed, per_hour, beats));
            for (at, part) in ["", "/fresh"].into_iter().enumerate() {
                let name = format!("detector/{kind}/{per_hour}{part}");
                let calibrated = Vec::from_iter(scored.iter().map(|scored| scored[at].calibrated));
                let Some(worst) = Contest::worst(&calibrated) else { return };
                let median = Contest::median(&calibrated);
                medians.push(median);
                median.print(&name);
                worst.print(&format!("{name}/worst_trace"));
                let equal = Vec::from_iter(scored.iter().filter_map(|scored| scored[at].equal));
                if let Some(worst) = Contest::worst(&equal) {
                    worst.print(&format!("{name}/equal_mistakes/worst_trace"));
                }
            }
        }
    }
    for (at, method) in Method::ALL.into_iter().enumerate().skip(1) {
        let ratios = medians.iter().map(|median| median.0[at].detection_ms / median.ours().detection_ms);
        let row = format!("detector/geometric_mean/{}", name(method));
        measure(&row, geometric_mean(&Vec::from_iter(ratios)), "ratio");
    }
}

/// The second half of a seed's trace, and a fresh one.
fn score(kind: Kind, seed: u64, per_hour: f64, beats: u64) -> [Scored; 2] {
    let (first, second) = kind.generate(seed, beats).halves();
    let levels = Method::ALL.map(|method| (method, calibrate(method, &first, per_hour)));
    [second, kind.generate(seed + FRESH, beats)].map(|trace| {
        let calibrated = Contest(levels.map(|(method, level)| Worth::new(&trace, method, level)));
        Scored { calibrated, equal: (per_hour >= RATE_MIN).then(|| calibrated.at_equal_mistakes(&trace)) }
    })
}

fn on_two_threads<T: Send>(seeds: Range<u64>, work: impl Fn(u64) -> T + Sync) -> Vec<T> {
    let half = |which| Vec::from_iter(seeds.clone().skip(which).step_by(2).map(&work));
    std::thread::scope(|scope| {
        let other = scope.spawn(|| half(1));
        half(0).into_iter().chain(other.join().expect("no replay panics")).collect()
    })
}

fn name(method: Method) -> &'static str {
    match method {
        Method::Adaptive => "adaptive",
        Method::Fixed => "fixed",
        Method::Phi => "phi",
        Method::Exponential => "exponential",
        Method::Chen => "chen",
        Method::TwoWindow => "two-window",
        Method::Bertier => "bertier",
        Method::Longest => "longest",
    }
}

/// With fewer mistakes an hour a half has so few that single traces say nothing.
const RATE_MIN: f64 = 10.0;
const FRESH: u64 = 1_000_000;
