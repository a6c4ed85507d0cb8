//! Runs the seeds of a test, and has the lowest failing one reported.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use quorate_sim::seeds::{Seeds, Summary, quietly};
use quorate_sim::{Run, Violation};

use crate::error::Error;
use crate::plan::{Plan, Size};
use crate::release::Releases;
use crate::replicas::ENCODING;
use crate::report::{REPLAY, Recording, Report};
use crate::run::run;

/// What the seeds of one test share.
pub(crate) struct Search {
    releases: Releases,
    size: Size,
    requires_replay: bool,
    /// A failure that is not deterministic may not recur, so the first run is kept.
    failures: Mutex<BTreeMap<u64, Recording>>,
    inconclusive: Mutex<BTreeMap<u64, String>>,
}

impl Search {
    pub(crate) fn new(releases: Releases, size: Size, requires_replay: bool) -> Self {
        Self { releases, size, requires_replay, failures: Mutex::default(), inconclusive: Mutex::default() }
    }

    /// `command` runs the test again.
    pub(crate) fn run(&self, seeds: &Seeds, command: &str) -> Result<Summary, Error> {
        let failure = match seeds.clone().with_shrink_runs(0).run(|run| self.try_seed(run)) {
            Err(failure) => failure,
            Ok(summary) if summary.undecided * 2 <= summary.seeds => return Ok(summary),
            Ok(Summary { undecided: runs, seeds, .. }) => {
                let reason = lock(&self.inconclusive).pop_first().unwrap_or_default().1;
                return Err(Error::Inconclusive { runs, seeds, reason });
            }
        };
        let recording = lock(&self.failures).remove(&failure.seed);
        let mut report = Report::new(
            failure.seed,
            recording.unwrap_or_else(|| failure.violation.clone().into()),
            seeds,
            command,
        );
        if let Ok(plan) = self.plan(failure.seed) {
            report.shrink(plan, seeds.shrink_runs(), |plan| self.record(plan));
        }
        Err(Error::Failed(Box::new(report)))
    }

    fn try_seed(&self, seed: &mut Run) -> Result<(), Violation> {
        // `Seeds` runs a failed seed again for a report of its own, which is not used.
        if let Some(violation) =
            lock(&self.failures).get(&seed.seed).and_then(|known| known.violation.clone())
        {
            return Err(violation);
        }
        let plan = self.plan(seed.seed)?;
        let outcome = run(&plan, &self.releases);
        seed.trace = outcome.trace.clone();
        if let Some(reason) = outcome.journal.lock().inconclusive.take() {
            seed.trace.note_undecided();
            lock(&self.inconclusive).insert(seed.seed, reason);
        }
        if outcome.result.is_ok() && !self.requires_replay {
            return Ok(());
        }
        let recording = self.with_replay_check(&plan, outcome.into());
        let Some(violation) = recording.violation.clone() else { return Ok(()) };
        lock(&self.failures).insert(seed.seed, recording);
        Err(violation)
    }

    fn plan(&self, seed: u64) -> Result<Plan, Violation> {
        quietly(|| {
            Plan::generate(seed, self.size, &self.releases).map_err(|error| Violation::new(ENCODING, error))
        })
    }

    fn record(&self, plan: &Plan) -> Recording {
        self.with_replay_check(plan, run(plan, &self.releases).into())
    }

    fn with_replay_check(&self, plan: &Plan, mut recording: Recording) -> Recording {
        if self.requires_replay && recording.violation.is_none() {
            let difference = recording.first_difference(&run(plan, &self.releases).into());
            recording.violation = difference.map(|difference| Violation::new(REPLAY, difference));
        }
        recording
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
