//! Runs the seeds of a test, and has the lowest failing one reported.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use quorate_sim::seeds::{Seeds, Summary};
use quorate_sim::{Run, Violation};

use crate::error::Error;
use crate::journal::SharedJournal;
use crate::machine::CallKind;
use crate::panics::quietly;
use crate::plan::{Plan, Size};
use crate::release::Releases;
use crate::replay::check_late_replay;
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
    /// For each variant of the commands and queries, its failed calls and one error. `None` once a call has
    /// succeeded.
    untested: Mutex<BTreeMap<String, Option<(usize, String)>>>,
    /// The first runs, whose logs are replayed at the end. A clock that counts whole seconds has moved by
    /// then.
    early: Mutex<BTreeMap<u64, SharedJournal>>,
}

impl Search {
    pub(crate) fn new(releases: Releases, size: Size, requires_replay: bool) -> Self {
        let (failures, inconclusive, untested, early) = Default::default();
        Self { releases, size, requires_replay, failures, inconclusive, untested, early }
    }

    /// `command` runs the test again.
    pub(crate) fn run(&self, seeds: &Seeds, command: &str) -> Result<Summary, Error> {
        let failure = match seeds.clone().with_shrink_runs(0).run(|run| self.try_seed(run)) {
            Err(failure) => failure,
            Ok(summary) if summary.undecided * 2 <= summary.seeds => {
                return self.check_all(seeds, command).map(|()| summary);
            }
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

    /// The checks that need all the runs.
    fn check_all(&self, seeds: &Seeds, command: &str) -> Result<(), Error> {
        for (&seed, journal) in lock(&self.early).iter() {
            if let Err(mut violation) =
                quietly(|| check_late_replay(&journal.lock(), &self.releases), || None)
            {
                violation.detail += "\nthe replay came after all seeds, so this seed may pass alone";
                return Err(Error::Failed(Box::new(Report::new(seed, violation.into(), seeds, command))));
            }
        }
        for (what, failures) in std::mem::take(&mut *lock(&self.untested)) {
            if let Some((calls @ UNTESTED_CALLS_MIN.., reason)) = failures {
                return Err(Error::Untested { what, calls, reason });
            }
        }
        Ok(())
    }

    fn remember(&self, seed: u64, journal: &SharedJournal) {
        let mut untested = lock(&self.untested);
        let mut early = lock(&self.early);
        for call in &journal.lock().calls {
            let kind = if call.kind == CallKind::Command { "command" } else { "query" };
            let name = call.input.text.split(|c: char| !c.is_alphanumeric()).next();
            let variant = name.filter(|name| name.starts_with(char::is_uppercase));
            let what = variant.map_or(kind.to_owned(), |variant| format!("{variant} {kind}"));
            let failures = untested.entry(what).or_insert(Some(Default::default()));
            *failures =
                failures.take().zip(call.error()).map(|((calls, _), error)| (calls + 1, error.to_string()));
        }
        early.insert(seed, journal.clone());
        if early.len() > EARLY_RUNS {
            early.pop_last();
        }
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
        self.remember(seed.seed, &outcome.journal);
        if outcome.result.is_ok() && !self.requires_replay {
            return Ok(());
        }
        let recording = self.with_replay_check(&plan, outcome.into());
        let Some(violation) = recording.violation.clone() else { return Ok(()) };
        lock(&self.failures).insert(seed.seed, recording);
        Err(violation)
    }

    fn plan(&self, seed: u64) -> Result<Plan, Violation> {
        let plan = || {
            Plan::generate(seed, self.size, &self.releases).map_err(|error| Violation::new(ENCODING, error))
        };
        quietly(plan, || None)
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

const EARLY_RUNS: usize = 8;
/// Fewer calls may all have met faults.
const UNTESTED_CALLS_MIN: usize = 20;
