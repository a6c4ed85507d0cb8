//! Timing and output shared by the benchmarks.
//!
//! A comparison prints a `versus` row, in which a ratio above 1 means that ours is better. A figure without a
//! peer prints as `measure NAME value=… unit=…`.
//!
//! ```
//! use quorate_benches::{Better, Row};
//! let row = Row {
//!     name: "raft/put/clients=64",
//!     ours: 0.71,
//!     peer: 1.02,
//!     peer_name: "openraft-0.10",
//!     unit: "us_cpu/op",
//!     better: Better::Lower,
//! };
//! assert_eq!(
//!     row.to_string(),
//!     "versus raft/put/clients=64 ours=0.71 peer=1.02 peer_name=openraft-0.10 unit=us_cpu/op ratio=1.44"
//! );
//! ```
//!
//! The environment variable `TURNS` overrides a benchmark's number of turns. The minimum is five.

pub mod process;

use std::fmt;
use std::process::Command;
use std::sync::Barrier;
use std::time::Instant;

use cpu_time::{ProcessTime, ThreadTime};
use quorate_raft::StateMachine;
use quorate_raft::state_machine::{Bytes, RestoreError};
use tokio::runtime::{Builder, Runtime};

/// Our figure and a peer's, measured in the same run.
#[derive(Clone, Copy, Debug)]
pub struct Row<'a> {
    /// The crate, operation and parameters, separated by slashes.
    pub name: &'a str,
    /// Our figure.
    pub ours: f64,
    /// The peer's figure.
    pub peer: f64,
    /// A crate with its version, or a measured baseline.
    pub peer_name: &'a str,
    /// The unit of both figures.
    pub unit: &'a str,
    /// Whether a lower or a higher figure is better.
    pub better: Better,
}

/// Which of two figures is better.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Better {
    /// For times and sizes.
    Lower,
    /// For rates.
    Higher,
}

impl fmt::Display for Row<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, ours, peer, peer_name, unit, better } = self;
        let ratio = if *better == Better::Lower { peer / ours } else { ours / peer };
        write!(
            f,
            "versus {name} ours={ours:.2} peer={peer:.2} peer_name={peer_name} unit={unit} ratio={ratio:.2}"
        )
    }
}

/// Prints a comparison of costs, where lower is better. For rates, print a [`Row`] with [`Better::Higher`].
pub fn versus(name: &str, ours: f64, peer: f64, peer_name: &str, unit: &str) {
    println!("{}", Row { name, ours, peer, peer_name, unit, better: Better::Lower });
}

/// Prints a figure that has no peer.
pub fn measure(name: &str, value: f64, unit: &str) {
    println!("measure {name} value={value:.3} unit={unit}");
}

/// Runs the contenders alternately and returns the results of each.
///
/// A warm-up turn comes first and is discarded. Each turn starts with a different contender.
///
/// ```
/// let order = std::cell::RefCell::new(String::new());
/// let run = |name| order.borrow_mut().push(name);
/// let [a, b] = quorate_benches::alternate(1, [&mut || run('a'), &mut || run('b')]);
/// assert!(a.len() >= 5 && a.len() == b.len());
/// assert!(order.borrow().starts_with("abbaab"));
/// ```
pub fn alternate<T, const N: usize>(turns: usize, contenders: [&mut dyn FnMut() -> T; N]) -> [Vec<T>; N] {
    let mut results = std::array::from_fn(|_| Vec::new());
    for turn in 0..=setting("TURNS", turns).max(5) {
        for index in (turn..turn + N).map(|index| index % N) {
            let result = contenders[index]();
            results[index].extend((turn > 0).then_some(result));
        }
    }
    results
}

/// The median result of each contender under [`alternate`].
pub fn medians<const N: usize>(turns: usize, contenders: [&mut dyn FnMut() -> f64; N]) -> [f64; N] {
    alternate(turns, contenders).map(median)
}

/// The median: the mean of the middle two for an even count, zero for none.
pub fn median(figures: impl IntoIterator<Item = f64>) -> f64 {
    let mut figures = Vec::from_iter(figures);
    figures.sort_by(f64::total_cmp);
    match (figures.len(), figures.len() / 2) {
        (0, _) => 0.0,
        (count, middle) if count % 2 == 0 => (figures[middle - 1] + figures[middle]) / 2.0,
        (_, middle) => figures[middle],
    }
}

/// The 99th percentile. Panics if there are no figures.
pub fn p99(mut figures: Vec<f64>) -> f64 {
    figures.sort_by(f64::total_cmp);
    figures[figures.len() * 99 / 100]
}

/// The geometric mean of ratios; 1 for none.
pub fn geometric_mean(ratios: &[f64]) -> f64 {
    let logs: f64 = ratios.iter().map(|ratio| ratio.ln()).sum();
    (logs / ratios.len().max(1) as f64).exp()
}

/// Calls `operation` with `0..count` and returns this thread's CPU nanoseconds per call.
#[inline]
pub fn cpu_nanos(count: u64, operation: impl FnMut(u64)) -> f64 {
    let start = ThreadTime::now();
    (0..count).for_each(operation);
    start.elapsed().as_nanos() as f64 / count as f64
}

/// Runs `work` on `threads` threads that start together, and returns the mean result.
pub fn on_threads(threads: usize, work: impl Fn() -> f64 + Sync) -> f64 {
    if threads == 1 {
        return work();
    }
    let barrier = Barrier::new(threads);
    let run = || {
        barrier.wait();
        work()
    };
    std::thread::scope(|scope| {
        let handles: Vec<_> = (0..threads).map(|_| scope.spawn(run)).collect();
        handles.into_iter().map(|handle| handle.join().expect("no thread panics")).sum::<f64>()
            / threads as f64
    })
}

/// The time that one operation took, in microseconds.
#[derive(Clone, Copy, Debug)]
pub struct Micros {
    /// CPU time of the calling thread.
    pub thread: f64,
    /// CPU time of all threads.
    pub process: f64,
    /// Elapsed time.
    pub wall: f64,
}

impl Micros {
    /// Times `work`, which performs `operations` operations.
    #[expect(clippy::disallowed_methods, reason = "a benchmark measures real time")]
    pub fn per_operation(operations: usize, work: impl FnOnce()) -> Self {
        let (thread, process, wall) = (ThreadTime::now(), ProcessTime::now(), Instant::now());
        work();
        let [wall, thread, process] = [wall.elapsed(), thread.elapsed(), process.elapsed()]
            .map(|time| time.as_secs_f64() * 1e6 / operations as f64);
        Self { thread, process, wall }
    }
}

/// Prints the median throughput and CPU cost of `work`, which performs `operations` operations.
pub fn measure_throughput(name: &str, turns: usize, operations: usize, mut work: impl FnMut()) {
    let [times] = alternate(turns, [&mut || Micros::per_operation(operations, &mut work)]);
    measure(name, median(times.iter().map(|time| 1e6 / time.wall)), "ops/s");
    measure(&format!("{name}/cpu"), median(times.iter().map(|time| time.process)), "us_cpu/op");
}

/// A Raft state machine that discards its commands.
pub struct Sink;

impl StateMachine for Sink {
    type Command = Bytes;
    type Response = ();

    fn apply(&mut self, batch: Vec<Bytes>) -> Vec<()> {
        vec![(); batch.len()]
    }

    fn snapshot(&self) -> Bytes {
        Bytes::new()
    }

    fn restore(&mut self, _: Bytes) -> Result<(), RestoreError> {
        Ok(())
    }
}

/// A Tokio runtime with two worker threads.
pub fn runtime() -> Runtime {
    Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("threads can be started")
}

/// Whether `name` contains the filter given as in `cargo bench --bench ring -- lookup`. `--list` selects
/// nothing.
///
/// The name counts as ending in a slash, so that `clients=1/` selects `clients=1` and not `clients=16`.
pub fn selected(name: &str) -> bool {
    let name = format!("{name}/");
    let mut arguments = std::env::args().skip(1);
    arguments.all(
        |argument| if argument.starts_with('-') { argument != "--list" } else { name.contains(&argument) },
    )
}

/// The value of an environment variable, or `default` if it is unset or does not parse.
pub fn setting<T: std::str::FromStr>(name: &str, default: T) -> T {
    std::env::var(name).ok().and_then(|value| value.parse().ok()).unwrap_or(default)
}

/// The resident memory of this process in KiB, or zero on systems without `/proc`.
pub fn resident_kib() -> f64 {
    status_kib(std::process::id(), "VmRSS:")
}

/// The resident memory of a process in MiB, or zero on systems without `/proc`.
pub fn resident_mib(pid: u32) -> f64 {
    status_kib(pid, "VmRSS:") / 1024.0
}

/// The peak resident memory of a process in MiB, or zero on systems without `/proc`.
pub fn peak_mib(pid: u32) -> f64 {
    status_kib(pid, "VmHWM:") / 1024.0
}

fn status_kib(pid: u32, field: &str) -> f64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    line.and_then(|line| line.split_whitespace().next()?.parse().ok()).unwrap_or(0.0)
}

/// A command that runs this program in `role`.
pub fn this_program(role: &str) -> Command {
    let mut command = Command::new(std::env::current_exe().expect("this program's path"));
    command.env(ROLE_VARIABLE, role);
    command
}

/// This process's role, if [`this_program`] started it.
pub fn role() -> Option<String> {
    std::env::var(ROLE_VARIABLE).ok()
}

const ROLE_VARIABLE: &str = "QUORATE_BENCH_ROLE";
