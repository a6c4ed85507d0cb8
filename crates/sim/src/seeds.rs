//! Running many seeds, and shrinking and replaying a failure.

mod failure;
pub(crate) mod panics;
mod shrink;
mod totals;

use std::fmt;
use std::num::ParseIntError;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

pub use self::failure::{Failure, Shrunk};

use self::failure::Records;
use self::totals::Totals;

use crate::swarm::Swarm;
use crate::trace::{self, Trace};
use crate::violation::Violation;

#[doc(alias("injected fault"))]
pub use crate::reduction::FaultId;
pub use crate::reduction::{FaultKind, Reduction, ReductionError};
pub use crate::swarm::Draw;

/// The test runner: runs a scenario for many seeds, then shrinks and reports the lowest failing one.
///
/// ```
/// use quorate_sim::{Seeds, Violation};
///
/// let result = Seeds::exactly(0..100, "cargo test").run(|run| {
///     let nodes = run.swarm.pick("nodes", &[1_u32, 3, 4]);
///     let quorum = nodes.div_ceil(2); // Wrong for even sizes.
///     if 2 * quorum <= nodes {
///         return Err(Violation::new("quorums overlap", format!("{quorum} of {nodes}")));
///     }
///     Ok(())
/// });
/// let failure = result.unwrap_err();
/// assert_eq!(failure.options, "nodes=4");
/// assert_eq!(failure.replay, format!("QUORATE_SEED={} cargo test", failure.seed));
/// ```
///
/// # Environment
///
/// [`from_env`](Self::from_env) reads these variables:
///
/// | Variable | Meaning | Default |
/// |---|---|---|
/// | `QUORATE_SEED=17` | Run one seed; `check` prints its options and last events | |
/// | `QUORATE_SEEDS=0..10000` | Run this range; `N` means `0..N` | set by the test |
/// | `QUORATE_REDUCE='nodes=0'` | Apply a [`Reduction`] from a failure report | none |
/// | `QUORATE_THREADS` | Worker threads | one per core |
/// | `QUORATE_LINES` | Events to print | 60 |
/// | `QUORATE_SHRINK` | Runs to spend on shrinking; 0 disables it | 300 |
/// | `QUORATE_OUT` | Directory for diagrams and logs | `quorate-sim` in the temporary directory |
#[doc(alias("test runner", "fuzz", "replay"))]
#[derive(Clone, Debug)]
pub struct Seeds {
    range: Range<u64>,
    replay: String,
    threads: usize,
    lines: usize,
    single: bool,
    reduction: Arc<Reduction>,
    shrink_runs: usize,
    events_max: Option<u64>,
    undecided_max: u32,
    out: Option<PathBuf>,
}

/// The context passed to a scenario for one seed.
#[derive(Debug)]
pub struct Run {
    /// The seed.
    pub seed: u64,
    /// The source of the run's random options.
    pub swarm: Swarm,
    /// The run's event trace.
    pub trace: Trace,
}

/// Statistics for a range of seeds with no violation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Summary {
    /// The number of seeds run.
    pub seeds: u64,
    /// The total number of events.
    pub events: u64,
    /// The wrapping sum of the trace hashes. It is reproducible for a deterministic scenario.
    pub hash: u64,
    /// The number of runs with an inconclusive check; see [`Trace::note_undecided`].
    pub undecided: u64,
    /// The lowest seed with an inconclusive check.
    pub undecided_first: Option<u64>,
    /// The number of runs with no liveness check ([`World::demand`](crate::World::demand) or
    /// [`Trace::note_demanded`]) after fault injection began. A cluster that makes no progress would pass
    /// them.
    pub undemanding: u64,
}

/// An invalid `QUORATE_*` environment variable.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SeedsError {
    /// The variable's name.
    pub variable: &'static str,
    /// The rejected value.
    pub value: String,
}

impl Seeds {
    /// Creates a parallel runner for the `default` seeds, unless the [environment](Self#environment) selects
    /// others.
    ///
    /// `replay` is the command that runs this test. Failure reports print it after `QUORATE_SEED=…`.
    ///
    /// # Errors
    ///
    /// Fails if a variable cannot be parsed or selects no seeds.
    pub fn from_env(default: Range<u64>, replay: impl Into<String>) -> Result<Self, SeedsError> {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let mut seeds = Self { threads: cores, ..Self::exactly(default, replay) };
        if let Some(range) = variable("QUORATE_SEEDS", parse_range)? {
            seeds.range = range;
        }
        if let Some(seed) = variable("QUORATE_SEED", |text| text.parse::<u64>())? {
            seeds.range = seed..seed.saturating_add(1);
            seeds.single = true;
            // The range's end is exclusive, so it cannot include the largest seed.
            let error = || SeedsError { variable: "QUORATE_SEED", value: seed.to_string() };
            if seeds.range.is_empty() {
                return Err(error());
            }
        }
        if let Some(reduction) = variable("QUORATE_REDUCE", Reduction::from_str)? {
            seeds.reduction = Arc::new(reduction);
        }
        if let Some(threads) = variable("QUORATE_THREADS", |text| text.parse::<usize>())? {
            seeds.threads = threads.max(1);
        }
        if let Some(lines) = variable("QUORATE_LINES", |text| text.parse::<usize>())? {
            seeds.lines = lines.max(1);
        }
        if let Some(runs) = variable("QUORATE_SHRINK", |text| text.parse::<usize>())? {
            seeds.shrink_runs = runs;
        }
        seeds.out = std::env::var_os("QUORATE_OUT").map(PathBuf::from);
        Ok(seeds)
    }

    /// Creates a single-threaded runner for `range` that ignores the `QUORATE_*` variables.
    pub fn exactly(range: Range<u64>, replay: impl Into<String>) -> Self {
        Self {
            range,
            replay: replay.into(),
            threads: 1,
            lines: 60,
            single: false,
            reduction: Arc::default(),
            shrink_runs: SHRINK_RUNS,
            events_max: None,
            undecided_max: UNDECIDED_MAX,
            out: None,
        }
    }

    /// Sets the number of runs to spend on shrinking a failure. 0 disables shrinking. Default: 300.
    #[must_use]
    pub fn with_shrink_runs(mut self, runs: usize) -> Self {
        self.shrink_runs = runs;
        self
    }

    /// Applies `reduction` to each seed.
    #[must_use]
    pub fn with_reduction(mut self, reduction: Reduction) -> Self {
        self.reduction = Arc::new(reduction);
        self
    }

    /// Sets the number of events after which a [`World`](crate::World) fails as `a run ends`. Default: 100
    /// million.
    #[must_use]
    pub fn with_events_max(mut self, events: u64) -> Self {
        self.events_max = Some(events);
        self
    }

    /// Sets the share of inconclusive runs above which [`check`](Self::check) and
    /// [`check_twice`](Self::check_twice) fail, in parts per million. Default: 100,000 (10%).
    ///
    /// Severe faults may rightly stop all operations. So runs that are inconclusive only because no operation
    /// succeeded have their own limit: this one or 90%, whichever is higher. It does not apply to a single
    /// seed.
    #[must_use]
    pub fn with_undecided_max(mut self, millionths: u32) -> Self {
        self.undecided_max = millionths;
        self
    }

    /// Returns the seeds to run.
    pub fn range(&self) -> Range<u64> {
        self.range.clone()
    }

    /// Returns the number of runs to spend on shrinking a failure.
    pub fn shrink_runs(&self) -> usize {
        self.shrink_runs
    }

    /// Returns the directory for the files of a failure.
    pub fn out_directory(&self) -> PathBuf {
        self.out.clone().unwrap_or_else(|| std::env::temp_dir().join("quorate-sim"))
    }

    /// Runs the scenario for each seed. A panic counts as the violation `nothing panics`.
    ///
    /// Inconclusive runs are only counted, in [`Summary::undecided`].
    ///
    /// # Errors
    ///
    /// Returns the lowest failing seed. Higher seeds may not have run.
    pub fn run<S>(&self, scenario: S) -> Result<Summary, Box<Failure>>
    where
        S: Fn(&mut Run) -> Result<(), Violation> + Sync,
    {
        self.run_all(&scenario, Repeat::Once).map(|totals| totals.summary)
    }

    /// Tests determinism: like [`run`](Seeds::run), but runs each seed twice and compares the trace hashes.
    ///
    /// The hash covers events, their times and message losses. Implement
    /// [`Node::digest`](crate::Node::digest) and [`Node::fingerprint`](crate::Node::fingerprint) to cover
    /// message contents and node state.
    ///
    /// # Errors
    ///
    /// Returns the lowest seed that fails or differs. A difference is the violation `a seed replays`.
    pub fn run_twice<S>(&self, scenario: S) -> Result<Summary, Box<Failure>>
    where
        S: Fn(&mut Run) -> Result<(), Violation> + Sync,
    {
        self.run_all(&scenario, Repeat::Twice).map(|totals| totals.summary)
    }

    /// Runs a seed again and compares the traces.
    fn replays(&self, scenario: &Scenario<'_>, seed: u64, first: &Trace) -> Result<(), Violation> {
        let again = self.once(scenario, seed, 0, &self.reduction);
        let hash = again.run.trace.hash();
        let events = again.run.trace.events();
        if hash == first.hash() {
            return Ok(());
        }
        let detail = format!(
            "nondeterministic: first run had {} events (hash {:016x}), second had {events} (hash {hash:016x}); \
             look for a system clock, threads, hash-order iteration or unseeded randomness",
            first.events(),
            first.hash()
        );
        Err(Violation::new("a seed replays", detail))
    }

    fn run_all(&self, scenario: &Scenario<'_>, repeat: Repeat) -> Result<Totals, Box<Failure>> {
        let next = AtomicU64::new(self.range.start);
        let lowest = AtomicU64::new(u64::MAX);
        let found: Mutex<(Totals, Option<Found>)> = Mutex::default();
        let work = || loop {
            let take = |seed: u64| (seed < self.range.end).then(|| seed + 1);
            let Ok(seed) = next.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take) else { return };
            if seed > lowest.load(Ordering::Relaxed) {
                return;
            }
            let RunResult { run, result, panicked_at } = self.once(scenario, seed, 0, &self.reduction);
            let result = result.and_then(|()| match repeat {
                Repeat::Once => Ok(()),
                Repeat::Twice => self.replays(scenario, seed, &run.trace),
            });
            let mut found = found.lock().unwrap_or_else(PoisonError::into_inner);
            found.0.add(seed, &run.trace);
            if let Err(violation) = result {
                lowest.fetch_min(seed, Ordering::Relaxed);
                if found.1.as_ref().is_none_or(|before| seed < before.seed) {
                    found.1 = Some(Found { seed, violation, hash: run.trace.hash(), panicked_at });
                }
            }
        };
        thread::scope(|scope| (0..self.threads).for_each(|_| drop(scope.spawn(work))));
        let (totals, failed) = found.into_inner().unwrap_or_else(PoisonError::into_inner);
        match failed {
            Some(found) => Err(Box::new(self.explain(scenario, found))),
            None => Ok(totals),
        }
    }

    /// Calls [`run`](Seeds::run) and prints a summary, for use in a test. On failure it saves a diagram and a
    /// ShiViz log.
    ///
    /// # Panics
    ///
    /// With the failure report if a seed fails, or if too many runs are
    /// [undecided](Self::with_undecided_max).
    pub fn check<S>(&self, scenario: S)
    where
        S: Fn(&mut Run) -> Result<(), Violation> + Sync,
    {
        self.check_all(&scenario);
    }

    /// Calls [`run_twice`](Seeds::run_twice) and prints a summary, for use in a test.
    ///
    /// # Panics
    ///
    /// Like [`check`](Self::check), and if the two runs of a seed differ.
    #[doc(alias = "determinism")]
    pub fn check_twice<S>(&self, scenario: S)
    where
        S: Fn(&mut Run) -> Result<(), Violation> + Sync,
    {
        self.conclude(self.run_all(&scenario, Repeat::Twice));
    }

    fn check_all(&self, scenario: &Scenario<'_>) {
        let result = self.run_all(scenario, Repeat::Once);
        if self.single && result.is_ok() {
            let run = self.once(scenario, self.range.start, self.lines, &self.reduction).run;
            println!("options: {}\n{}", run.swarm, run.trace.lines().join("\n"));
        }
        self.conclude(result);
    }

    fn conclude(&self, result: Result<Totals, Box<Failure>>) {
        match result {
            Ok(totals) => totals.conclude(self),
            Err(mut failure) => {
                let out = self.out_directory();
                // A report without pictures is better than none.
                if let Err(error) = failure.save(&out) {
                    println!(
                        "cannot save diagrams in {}: {error}; set QUORATE_OUT to a writable directory",
                        out.display()
                    );
                }
                panic!("{failure}");
            }
        }
    }

    fn explain(&self, scenario: &Scenario<'_>, found: Found) -> Failure {
        // The first run has already printed the panic.
        let _quiet = panics::Quiet::new();
        let first = self.once(scenario, found.seed, self.lines, &self.reduction);
        let second = self.once(scenario, found.seed, self.lines, &self.reduction);
        // The recorded run may describe the violation in more detail.
        let told =
            first.result.as_ref().err().filter(|told| told.invariant == found.violation.invariant).cloned();
        let difference = first.run.trace.first_difference(&second.run.trace);
        let replayed = told.is_some()
            && first.run.trace.hash() == found.hash
            // The hash covers only part of the messages' and tasks' contents.
            && difference.is_none();
        // A run that does not replay cannot be shrunk, and a misconfigured scenario needs no shrinking.
        let is_shrinkable = replayed && found.violation.invariant != CARRIED_OUT;
        let runs = if is_shrinkable { self.shrink_runs } else { 0 };
        let shrunk = shrink::shrink(self, scenario, &found, &first.run, runs);
        let shrunk = shrunk.map(|reduction| {
            let reduced = Arc::new(reduction.clone());
            let RunResult { run, result, .. } = self.once(scenario, found.seed, self.lines, &reduced);
            Shrunk {
                options: run.swarm.to_string(),
                events: run.trace.events(),
                faults: run.trace.faults().len(),
                tasks: shrink::tasks(&run, &reduction),
                detail: result.err().map(|violation| violation.detail).unwrap_or_default(),
                lines: run.trace.lines(),
                replay: format!("QUORATE_REDUCE='{reduction}' QUORATE_SEED={} {}", found.seed, self.replay),
                reduction,
                records: self.records(scenario, &run, &reduced, &found.violation),
            }
        });
        let run = first.run;
        let records = self.records(scenario, &run, &self.reduction, &found.violation);
        Failure {
            seed: found.seed,
            replayed,
            violation: told.unwrap_or(found.violation),
            options: run.swarm.to_string(),
            events: run.trace.events(),
            faults: run.trace.faults().len(),
            tasks: run.trace.tasks(),
            lines: run.trace.lines(),
            replay: self.replay_of(found.seed),
            records,
            difference,
            shrunk,
            saved: Vec::new(),
        }
    }

    /// The records of a failed run, and those around the operation that is blamed.
    fn records(
        &self,
        scenario: &Scenario<'_>,
        run: &Run,
        reduction: &Arc<Reduction>,
        violation: &Violation,
    ) -> Records {
        let blamed = run.trace.blamed(violation).and_then(|blame| {
            run.trace.around(&blame).or_else(|| {
                // A long run has dropped them, so it runs again and stops recording in time.
                let trace = Trace::new(self.lines);
                trace.set_recorded_max(blame.returned + trace::MARGIN);
                self.traced(scenario, run.seed, trace, reduction).run.trace.around(&blame)
            })
        });
        Records { last: run.trace.records(), blamed }
    }

    /// The command that runs a seed again.
    fn replay_of(&self, seed: u64) -> String {
        let reduce = if self.reduction.is_empty() {
            String::new()
        } else {
            format!("QUORATE_REDUCE='{}' ", self.reduction)
        };
        format!("{reduce}QUORATE_SEED={seed} {}", self.replay)
    }

    fn once(
        &self,
        scenario: &Scenario<'_>,
        seed: u64,
        lines: usize,
        reduction: &Arc<Reduction>,
    ) -> RunResult {
        self.traced(scenario, seed, Trace::new(lines), reduction)
    }

    fn traced(
        &self,
        scenario: &Scenario<'_>,
        seed: u64,
        trace: Trace,
        reduction: &Arc<Reduction>,
    ) -> RunResult {
        if let Some(most) = self.events_max {
            trace.set_events_max(most);
        }
        let mut run = Run { seed, swarm: Swarm::reduced(seed, reduction.clone()), trace };
        panics::watch();
        // After a panic, the run is only read for its trace.
        let result = catch_unwind(AssertUnwindSafe(|| scenario(&mut run)))
            .unwrap_or_else(|panic| Err(Violation::new("nothing panics", panics::text(panic.as_ref()))));
        let panicked_at = panics::place();
        let result = result.and_then(|()| match run.trace.ignored() {
            Some(fault) => Err(Violation::new(CARRIED_OUT, fault)),
            None => Ok(()),
        });
        if let Err(violation) = &result {
            run.trace.violated(None, violation);
        }
        RunResult { run, result, panicked_at }
    }
}

/// Runs `scenario` without printing its panics, for a custom shrinker.
///
/// # Errors
///
/// Returns the scenario's violation, or `nothing panics` with the message and the source line.
pub fn quietly<T>(scenario: impl FnOnce() -> Result<T, Violation>) -> Result<T, Violation> {
    let _quiet = panics::Quiet::new();
    panics::take_first();
    catch_unwind(AssertUnwindSafe(scenario)).unwrap_or_else(|panic| {
        let text = panics::text(panic.as_ref());
        let located = panics::take_first().filter(|first| first.starts_with(&text));
        Err(Violation::new("nothing panics", located.unwrap_or(text)))
    })
}

/// A scenario with its type erased, so that the runner and the shrinker are not compiled again for each test.
type Scenario<'a> = dyn Fn(&mut Run) -> Result<(), Violation> + Sync + 'a;

/// How often each seed runs.
#[derive(Clone, Copy)]
enum Repeat {
    Once,
    Twice,
}

/// The outcome of a run.
struct RunResult {
    run: Run,
    result: Result<(), Violation>,
    panicked_at: Option<String>,
}

struct Found {
    seed: u64,
    violation: Violation,
    hash: u64,
    /// The source location of the last panic, which identifies it better than its message.
    panicked_at: Option<String>,
}

fn variable<T, E>(
    variable: &'static str,
    parse: impl FnOnce(&str) -> Result<T, E>,
) -> Result<Option<T>, SeedsError> {
    let Some(value) = std::env::var_os(variable) else {
        return Ok(None);
    };
    let value = value.to_string_lossy().into_owned();
    parse(value.trim()).map(Some).map_err(|_| SeedsError { variable, value })
}

fn parse_range(text: &str) -> Result<Range<u64>, Unreadable> {
    let range = match text.split_once("..") {
        Some((start, end)) => start.trim().parse()?..end.trim().parse()?,
        None => 0..text.parse()?,
    };
    // Running no seeds would look like a pass.
    if range.is_empty() { Err(Unreadable) } else { Ok(range) }
}

struct Unreadable;

impl From<ParseIntError> for Unreadable {
    fn from(_: ParseIntError) -> Self {
        Self
    }
}

impl fmt::Display for SeedsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let expected = match self.variable {
            "QUORATE_SEEDS" => "a non-empty range such as 0..1000",
            "QUORATE_REDUCE" => "a reduction copied from a failure report",
            _ => "a non-negative integer below 2^64 - 1",
        };
        write!(f, "{}: invalid value {:?}; expected {expected}", self.variable, self.value)
    }
}

impl std::error::Error for SeedsError {}

/// Indicates a misconfigured scenario, not a bug in the system under test.
const CARRIED_OUT: &str = "drawn faults are carried out";
const SHRINK_RUNS: usize = 300;
const UNDECIDED_MAX: u32 = 100_000;
