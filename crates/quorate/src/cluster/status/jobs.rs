//! What this node's runners know about their jobs.

use std::time::SystemTime;

use quorate_kv::lock::job::Runner;
use quorate_raft::client::operator::report::{JobReport, JobResult};

use crate::cluster::Handle;
use crate::cluster::handles::Handles;

/// It leaves out the runners that the application has stopped.
pub(super) fn reports(handles: &Handles, now: SystemTime) -> Vec<JobReport> {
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
        }
    };
    let running = handles.jobs.iter().filter(|runner| !runner.health().is_err_and(|why| why.is_stopped()));
    running.map(report).collect()
}
