//! How soon each detector knows, at a rate of mistakes. Two comparisons are made on each second half and each fresh trace.
//!
//! - **Calibrated**: every level is set on the first half. The rows are medians over the seeds. A level keeps its rate only
//!   about, so they end with the mistakes that were really made, and with how many times the best one's time ours takes on the
//!   single trace where that is most.
//! - **Equal mistakes**: ours as before, but each classical detector is set in hindsight, on the very trace that it is scored
//!   on, to make no more mistakes than ours did there. Nobody is quick by missing the rate, so the rows are of the worst
//!   single trace.

use std::ops::Range;

use quorate_benches::{Better, Row, geometric_mean, median};
use quorate_failure_detector::Method;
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
        let of = |figure: fn(&Self) -> f64| median(all.iter().map(figure).collect());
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

    fn rates(&self) -> String {
        format!("{:.1}/{:.1}", self.ours().per_hour, self.best_classical().per_hour)
    }

    fn row(&self, row_name: String) -> Row {
        let (ours, best) = (self.ours().detection_ms, self.best_classical());
        let (peer, peer_name) = (best.detection_ms, name(best.method));
        Row { name: row_name, ours, peer, peer_name, unit: "ms", better: Better::Lower, goal: GOAL }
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
                let (row, rates) = (median.row(name.clone()), median.rates());
                let (behind, there) = (worst.behind(), worst.rates());
                println!("{row} mistakes_per_hour={rates} worst_trace={behind:.2} mistakes_there={there}");
                let equal = Vec::from_iter(scored.iter().filter_map(|scored| scored[at].equal));
                if let Some(worst) = Contest::worst(&equal) {
                    println!("{}", worst.row(format!("{name}/equal_mistakes/worst_trace")));
                }
            }
        }
    }
    for (at, method) in Method::ALL.into_iter().enumerate().skip(1) {
        let ratios = medians.iter().map(|median| median.0[at].detection_ms / median.ours().detection_ms);
        let (name, peer_name) = ("detector/geometric_mean".to_owned(), name(method));
        let (ours, peer) = (1.0, geometric_mean(&Vec::from_iter(ratios)));
        println!("{}", Row { name, ours, peer, peer_name, unit: "ours", better: Better::Lower, goal: 1.0 });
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

const GOAL: f64 = 1.0 / 1.15;
/// With fewer mistakes an hour a half has so few that single traces say nothing.
const RATE_MIN: f64 = 10.0;
const FRESH: u64 = 1_000_000;
