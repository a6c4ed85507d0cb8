use super::{Seeds, Summary};
use crate::trace::Trace;

/// A [`Summary`], with the reasons for its undecided runs.
#[derive(Default)]
pub(super) struct Totals {
    pub(super) summary: Summary,
    /// Runs in which a check exhausted its budget or a recorder overflowed.
    exhausted: Runs,
    /// Other runs with a history in which no operation succeeded.
    vacuous: Runs,
}

#[derive(Default)]
struct Runs {
    count: u64,
    first: Option<u64>,
}

impl Totals {
    pub(super) fn add(&mut self, seed: u64, trace: &Trace) {
        let summary = &mut self.summary;
        summary.seeds += 1;
        summary.events += trace.events();
        summary.hash = summary.hash.wrapping_add(trace.hash());
        summary.undemanding += u64::from(trace.is_undemanding());
        if trace.undecided() > 0 {
            let lowest = |first: Option<u64>| Some(first.map_or(seed, |first| first.min(seed)));
            let runs = if trace.is_vacuous() { &mut self.vacuous } else { &mut self.exhausted };
            *runs = Runs { count: runs.count + 1, first: lowest(runs.first) };
            summary.undecided += 1;
            summary.undecided_first = lowest(summary.undecided_first);
        }
    }

    /// Prints the summary, and panics if too many runs were undecided.
    pub(super) fn conclude(&self, runner: &Seeds) {
        let start = runner.range.start;
        let end = runner.range.end;
        let Summary { seeds, events, hash, undecided, undemanding, .. } = self.summary;
        println!("seeds={start}..{end} run={seeds} events={events} hash={hash:016x} undecided={undecided}");
        if undemanding > 0 {
            println!("note: {undemanding} runs injected faults but never checked liveness; call `demand`");
        }
        if self.vacuous.count > 0 {
            println!("note: {} runs are undecided because no operation succeeded", self.vacuous.count);
        }
        let limit = |&Runs { count, first }: &Runs, millionths: u32, why: &str| {
            let is_over = u128::from(count) * 1_000_000 > u128::from(seeds) * u128::from(millionths);
            if let Some(first) = first.filter(|_| is_over) {
                panic!(
                    "{count} of {seeds} runs were left undecided: {why}.\n  replay    {}",
                    runner.replay_of(first)
                );
            }
        };
        let why = "a check exhausted its Budget or a Recorder overflowed. Raise those limits or \
                   Seeds::with_undecided_max";
        limit(&self.exhausted, runner.undecided_max, why);
        // A seed that passes among others must pass when it is replayed.
        if seeds > 1 {
            let why =
                "no operation succeeded, so nothing was checked. Fix the workload or inject fewer faults";
            limit(&self.vacuous, runner.undecided_max.max(VACUOUS_MAX), why);
        }
    }
}

/// In parts per million.
const VACUOUS_MAX: u32 = 900_000;
