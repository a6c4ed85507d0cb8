//! What this node knows about its jobs: the state of its runners, and the records in its copy of their store.

use std::time::SystemTime;

use futures_util::future::join_all;
use quorate_kv::Kv;
use quorate_kv::lock::job::History;
use quorate_operator::report::{JobReport, JobResult};
use quorate_raft::client::Consistency;
use tokio::time::timeout;

use super::reporter::PART_TIMEOUT;
use crate::cluster::Handle;
use crate::cluster::backups::NEWEST_KEY;
use crate::cluster::handles::Handles;
use crate::cluster::jobs::StartedJob;

/// It leaves out the runners that the application has stopped.
pub(super) async fn reports(handles: &Handles, now: SystemTime) -> Vec<JobReport> {
    let mut jobs = handles.lock().jobs.clone();
    jobs.retain(|job| !job.runner.health().is_err_and(|why| why.is_stopped()));
    let backups = handles.lock().backups.clone();
    let is_backup = |job: &StartedJob| backups.as_ref().is_some_and(|it| it.name() == job.runner.name());
    join_all(jobs.iter().map(|job| report(job, is_backup(job), now))).await
}

async fn report(job: &StartedJob, is_backup: bool, now: SystemTime) -> JobReport {
    let history = timeout(PART_TIMEOUT, read_history(job, is_backup)).await.ok().flatten();
    let status = job.runner.status();
    // The viewer compares a recorded failure with the other nodes' records, because this copy may be behind.
    let result = if status.failure.is_some() {
        JobResult::Failed
    } else if status.is_overdue {
        JobResult::Overdue
    } else if status.warning.is_some() {
        JobResult::Warning
    } else if history.is_some_and(|history| history.succeeded_run > 0) {
        JobResult::Ok
    } else {
        JobResult::None
    };
    // The previous release records no date for a run. The holder of the lock then has an estimate.
    let estimate = if is_backup { None } else { status.last_success.map(|success| success.began) };
    let began = history.and_then(|history| history.began).or(estimate);
    let failure = history.and_then(|history| history.failure);
    JobReport {
        name: job.runner.name().to_owned(),
        is_backup,
        is_held: status.token.is_some(),
        result,
        success_age_seconds: began.map(|began| age_seconds(began, now)),
        succeeded_run: history.map(|history| history.succeeded_run),
        failed_run: failure.map(|failure| failure.number),
        failed_on: failure.and_then(|failure| Some(failure.node?.get())),
    }
}

async fn read_history(job: &StartedJob, is_backup: bool) -> Option<History> {
    let store = job.store.with_consistency(Consistency::Local);
    let mut history = job.runner.history(&store).await.ok()?;
    if is_backup {
        // A run that is repeated after a restore keeps its old backup, so the backup has a date of its own.
        history.began = newest_backup(&store).await;
    }
    Some(history)
}

async fn newest_backup(store: &Kv) -> Option<SystemTime> {
    let entry = store.get(NEWEST_KEY).await.ok()??;
    humantime::parse_rfc3339(std::str::from_utf8(&entry.value).ok()?).ok()
}

/// A time in the future means that a clock is wrong. The error counts as age, as in the metric of backups.
fn age_seconds(began: SystemTime, now: SystemTime) -> u64 {
    now.duration_since(began).unwrap_or_else(|ahead| ahead.duration()).as_secs()
}
