//! What serves only stores that are older than the previous release's.
//!
//! | Older data | Served by |
//! |---|---|
//! | a file of format 1 | `format_1`, which reads it for the conversion |
//! | a cluster below application version 2, whose state has no samples of the revision | [`LocalSamples`] |
//! | a job that has a timer in place of the record of its last run | [`job_timer_remaining`] |
//!
//! A command has one meaning in all application versions, so an older log needs no rules of its own.

#[cfg(feature = "redb")]
pub(super) mod format_1;

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use crate::{Entry, Error, LeaseId, Revision};

/// When revisions were current, as one member has seen it since its start.
#[derive(Default)]
pub(crate) struct LocalSamples(VecDeque<(Instant, Revision)>);

impl LocalSamples {
    /// Notes the current revision. Returns the newest one that has reached `age` since the last call, or 0.
    pub(crate) fn sample(&mut self, revision: Revision, age: Duration) -> Revision {
        self.0.push_back((Instant::now(), revision));
        let expired = self.0.partition_point(|(at, _)| at.elapsed() >= age);
        self.0.drain(..expired).next_back().map_or(0, |(_, revision)| revision)
    }
}

/// The kind of a job's key that is on a lease which ends when the next run is due.
pub(crate) const JOB_TIMER: &str = "timer";

/// The time until a job's next run, by its [timer](JOB_TIMER). Without one, the run is due.
pub(crate) async fn job_timer_remaining<F: Future<Output = Result<Duration, Error>>>(
    timer: Option<Entry>,
    time_to_live: impl FnOnce(LeaseId) -> F,
) -> Result<Duration, Error> {
    let Some(lease) = timer.and_then(|entry| entry.lease) else { return Ok(Duration::ZERO) };
    match time_to_live(lease).await {
        Err(Error::LeaseNotFound(_)) => Ok(Duration::ZERO),
        remaining => remaining,
    }
}
