//! What the store records about an interval job, so that the next holder of its lock continues the schedule.
//!
//! The key `runs` has the number of the last successful run, in decimal. The key `timer` is on a lease that ends when the next run is
//! due. The lease makes the store's clock the only one that counts.

use std::time::Duration;

use tokio::time::Instant;

use super::{Job, LEASE_MIN};
use crate::lock::{Lock, through_outages};
use crate::{Error, Kv, Op, Txn};

/// The next run of an interval job.
#[derive(Clone, Copy, Debug)]
pub(super) struct NextRun {
    pub(super) number: u64,
    pub(super) due: Instant,
}

impl NextRun {
    /// Only the holder of the job's lock may rely on the result.
    pub(super) async fn load(kv: &Kv, job: &Job, interval: Duration) -> Result<Self, Error> {
        let last = last_number(kv, job).await?;
        let timer = through_outages(|| kv.get(job.key("timer"))).await?;
        let mut remaining = Duration::ZERO;
        if let Some(lease) = timer.and_then(|entry| entry.lease) {
            match through_outages(|| kv.time_to_live(lease)).await {
                // An earlier version of the program may have had a longer interval.
                Ok(time) => remaining = time.min(interval),
                Err(Error::LeaseNotFound(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Self { number: last.saturating_add(1), due: Instant::now() + remaining })
    }

    /// Records that the run before this one has succeeded. Returns `false` if the lock has passed on.
    pub(super) async fn save(self, kv: &Kv, job: &Job, lock: &Lock) -> Result<bool, Error> {
        loop {
            match through_outages(|| self.try_save(kv, job, lock)).await {
                // The timer has ended before its key was put, so the next attempt needs none.
                Err(Error::LeaseNotFound(_)) => {}
                result => return result,
            }
        }
    }

    async fn try_save(self, kv: &Kv, job: &Job, lock: &Lock) -> Result<bool, Error> {
        let remaining = self.due.saturating_duration_since(Instant::now());
        let timer = if remaining.is_zero() {
            Op::delete(job.key("timer").as_str())
        } else {
            Op::put_with_lease(job.key("timer"), "", kv.grant(remaining.max(LEASE_MIN)).await?)
        };
        let runs = Op::put(job.key("runs"), (self.number - 1).to_string());
        let saved = kv.txn(Txn::new().when(lock.is_held()).then(runs).then(timer)).await?;
        Ok(saved.succeeded)
    }
}

async fn last_number(kv: &Kv, job: &Job) -> Result<u64, Error> {
    let key = job.key("runs");
    let Some(entry) = through_outages(|| kv.get(&key)).await? else { return Ok(0) };
    let number = String::from_utf8_lossy(&entry.value).parse();
    number.map_err(|_| {
        Error::Codec(format!("the key {key} does not hold a number; delete it to start at run 1"))
    })
}
