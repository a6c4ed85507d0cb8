//! What this node's runners know about their jobs.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use quorate_kv::lock::job::Runner;
use quorate_raft::client::operator::report::{JobReport, JobResult};

use crate::cluster::Handle;
use crate::cluster::handles::Handles;

/// The number of each job's last failed run. A runner forgets a failure when its pause ends, which is before
/// the retry.
#[derive(Default)]
pub(super) struct FailedRuns(Mutex<BTreeMap<String, u64>>);

impl FailedRuns {
    pub(super) fn observe(&self, handles: &Handles) {
        for runner in &handles.lock().jobs {
            let status = runner.status();
            // Without an earlier success, the job does not look as if it worked. A singleton never has one.
            if let (Some(_), Some(success)) = (status.failure, status.last_success) {
                self.lock().insert(runner.name().to_owned(), success.number.saturating_add(1));
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// It leaves out the runners that the application has stopped.
pub(super) fn reports(handles: &Handles, failed_runs: &FailedRuns, now: SystemTime) -> Vec<JobReport> {
    let handles = handles.lock();
    let report = |runner: &Runner| {
        let status = runner.status();
        let result = if status.failure.is_some() {
            JobResult::Failed
        } else if status.is_overdue {
            JobResult::Overdue
        } else if status.warning.is_some() {
            JobResult::Warning
        } else if status.last_success.is_some() {
            JobResult::Ok
        } else {
            JobResult::None
        };
        let age = status.last_success.map(|success| now.duration_since(success.began).unwrap_or_default());
        JobReport {
            name: runner.name().to_string(),
            is_backup: handles.backups.as_ref().is_some_and(|backups| backups.name() == runner.name()),
            is_held: status.token.is_some(),
            result,
            success_age_seconds: age.map(|age| age.as_secs()),
            succeeded_run: status.last_success.map(|success| success.number),
            failed_run: failed_runs.lock().get(runner.name()).copied(),
        }
    };
    let running = handles.jobs.iter().filter(|runner| !runner.health().is_err_and(|why| why.is_stopped()));
    running.map(report).collect()
}
