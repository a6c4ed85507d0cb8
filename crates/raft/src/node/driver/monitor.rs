//! The task that checks a storage, and does a `Log`'s background work.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use quorate_driver::{Inbox, simulation};
use tokio::task::{AbortHandle, spawn_blocking};

use super::RaftHost;
use crate::node::stop::Stop;
use crate::storage::{Damage, HealthCheck, Listener, StorageError, TICK};
use crate::types::entry::Index;

/// Ends the task when it is dropped.
pub(super) struct Monitor {
    task: AbortHandle,
    _listener: Arc<Listener>,
}

impl Monitor {
    pub(super) fn start(
        check: HealthCheck,
        scrub_interval: Option<Duration>,
        inbox: &Inbox<RaftHost>,
    ) -> Self {
        let listening = inbox.clone();
        let inbox = inbox.clone();
        let listener: Arc<Listener> = Arc::new(move |damage| listening.complete(damage.into()));
        if let Some((_, group)) = &check.maintenance {
            check
                .listeners
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .insert(*group, Arc::downgrade(&listener));
        }
        let task = async move {
            // Of the nodes that share the check, one runs it, and the others wait without a timer.
            let mut failure = check.turn.lock().await;
            let error = match failure.clone() {
                Some(error) => error,
                None => failure.insert(Box::pin(run(&check, scrub_interval)).await).clone(),
            };
            inbox.stop(Stop::Failed(error.into()));
        };
        Self { task: tokio::spawn(task).abort_handle(), _listener: listener }
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Returns the failure that stops the nodes.
async fn run(check: &HealthCheck, scrub_interval: Option<Duration>) -> StorageError {
    let pause = if check.maintenance.is_some() { TICK } else { CHECK_INTERVAL };
    let mut until_check = Duration::ZERO;
    loop {
        let check = check.clone();
        let is_due = until_check.is_zero();
        if is_due {
            until_check = CHECK_INTERVAL;
        }
        until_check = until_check.saturating_sub(pause);
        let work = move || tick(&check, scrub_interval, is_due);
        let ticked = if simulation::is_active() { Ok(work()) } else { spawn_blocking(work).await };
        match ticked {
            Ok(Err(error)) => return error,
            Err(error) if error.is_panic() => {
                return StorageError::Failed(format!("its health check: {error}"));
            }
            _ => tokio::time::sleep(pause).await,
        }
    }
}

fn tick(
    check: &HealthCheck,
    scrub_interval: Option<Duration>,
    is_check_due: bool,
) -> Result<(), StorageError> {
    let Some((log, _)) = &check.maintenance else { return check.run() };
    let findings = log.tick(scrub_interval);
    if let Some(error) = findings.skipped {
        tracing::warn!(%error, "the scrub could not verify a file");
    }
    if let Some((group, cause)) = findings.snapshot {
        notify(check, Some(group), &Damage::Snapshot(Index::MAX, cause));
    }
    let checked = if is_check_due || findings.log.is_some() { check.run() } else { Ok(()) };
    if let Err(error) = checked {
        let cause = match error.corrupt_data() {
            Some(cause) if log.heals() => cause.to_owned(),
            _ => return Err(error),
        };
        notify(check, None, &Damage::LogFailed(cause, None));
    } else if findings.log.is_some() || findings.was_damaged {
        notify(check, None, &Damage::Log(findings.log));
    }
    if findings.has_abandoned_segment {
        notify(check, None, &Damage::SegmentAbandoned);
    }
    Ok(())
}

/// Tells one group's node, or all.
fn notify(check: &HealthCheck, only: Option<u64>, damage: &Damage) {
    let listeners = check.listeners.lock().unwrap_or_else(PoisonError::into_inner);
    let wanted = listeners.iter().filter(|(group, _)| only.is_none_or(|only| only == **group));
    for listener in wanted.filter_map(|(_, listener)| listener.upgrade()) {
        listener(damage.clone());
    }
}

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
