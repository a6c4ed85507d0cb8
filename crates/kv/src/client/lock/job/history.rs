//! What the store records about a job's runs, for any process that reports on the job.

use std::time::SystemTime;

use super::failed_run::FailedRun;
use super::key;
use super::schedule::{Record, last_number};
use crate::{Error, Kv};

/// The recorded runs of an interval job. It is for the quorate crates.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct History {
    /// The number of the last successful run, or 0.
    pub succeeded_run: u64,
    /// When that run began, by the wall clock of its process. An older record lacks it.
    pub began: Option<SystemTime>,
    /// The last failure of the run after it.
    pub failure: Option<FailedRun>,
}

impl History {
    pub(super) async fn read(kv: &Kv, job: &str) -> Result<Self, Error> {
        let failure = kv.get(key("failed", job)).await?.and_then(|entry| FailedRun::parse(&entry.value));
        let succeeded_run = last_number(kv, job).await?;
        let last = kv.get(key("last", job)).await?.and_then(|entry| Record::parse(&entry.value));
        // An earlier release advances only the number, and so outdates the other keys.
        Ok(Self {
            succeeded_run,
            began: last.filter(|last| last.number == succeeded_run).and_then(Record::began_at),
            failure: failure.filter(|failure| failure.number == succeeded_run.saturating_add(1)),
        })
    }
}
