//! What the store records about an interval job, so that the next holder of its lock continues the schedule.
//!
//! | Key | Value |
//! |---|---|
//! | `runs` | the number of the last successful run, in decimal |
//! | `last` | that run's [`Record`], with its times on the store's replicated clock |
//! | `failed` | the next run's last [failure](FailedRun), until that run succeeds |

use std::fmt;
use std::time::{Duration, SystemTime};

use quorate_raft::client::Consistency;
use tokio::time::Instant;

use super::{FailedRun, Job, Success, key};
use crate::lock::Lock;
use crate::lock::outages::through_outages;
use crate::store::compat::{JOB_TIMER, job_timer_remaining};
use crate::types::message::{Command, Query, Reply, unexpected};
use crate::{Error, Kv, Op, Txn};

/// The schedule of an interval job, for the holder of its lock.
pub(super) struct Schedule<'a> {
    pub(super) kv: &'a Kv,
    pub(super) job: &'a Job,
    pub(super) interval: Duration,
    pub(super) lock: &'a Lock,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct NextRun {
    pub(super) number: u64,
    pub(super) due: Instant,
    pub(super) overdue: Instant,
    pub(super) last_success: Option<Success>,
}

/// A run that has succeeded in this process.
#[derive(Clone, Copy, Debug)]
pub(super) struct EndedRun {
    pub(super) number: u64,
    pub(super) began: Instant,
    pub(super) ended: Instant,
}

/// The last successful run. Before the first, it has the number 0 and the time at which the job first
/// started.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Record {
    pub(super) number: u64,
    began: Duration,
    ended: Duration,
    /// `began` on the wall clock, since the Unix epoch. The store's clock stands still during an outage, so it
    /// cannot tell a run's age. An older record lacks it.
    began_on_wall_clock: Option<Duration>,
}

impl Schedule<'_> {
    pub(super) async fn load(&self) -> Result<NextRun, Error> {
        let number = through_outages(|| last_number(self.kv, &self.job.name)).await?;
        let stored = through_outages(|| self.kv.get(self.job.key("last"))).await?;
        let now = through_outages(|| clock(self.kv)).await?;
        // Older data can have a record with another number, which is out of date.
        let stored = stored.and_then(|entry| Record::parse(&entry.value));
        if let Some(record) = stored.filter(|record| record.number == number) {
            return Ok(self.next_run(record, now));
        }
        let record = self.record_from_timer(number, now).await?;
        // Without a record, each restart would begin the wait again.
        let put = Op::put(self.job.key("last"), record.to_string());
        let write = Txn::new().when(self.lock.is_held()).then(put);
        match through_outages(|| self.kv.txn(write.clone())).await {
            Ok(_) | Err(Error::Full { .. }) => Ok(self.next_run(record, now)),
            Err(error) => Err(error),
        }
    }

    pub(super) fn after(&self, run: EndedRun) -> NextRun {
        let now = run.began.elapsed();
        self.next_run(self.record_of(run, now), now)
    }

    /// Records a run. Returns `false` if the lock has passed on.
    pub(super) async fn save(&self, run: EndedRun) -> Result<bool, Error> {
        through_outages(|| self.try_save(run)).await
    }

    /// Records that a run has failed, unless the lock has passed on.
    pub(super) async fn save_failure(&self, number: u64) -> Result<(), Error> {
        let failure = FailedRun { number, node: self.job.process.node };
        let put = Op::put(self.job.key("failed"), failure.to_string());
        let write = Txn::new().when(self.lock.is_held()).then(put);
        through_outages(|| self.kv.txn(write.clone())).await.map(drop)
    }

    async fn try_save(&self, run: EndedRun) -> Result<bool, Error> {
        let runs = Op::put(self.job.key("runs"), run.number.to_string());
        let failed = Op::delete(self.job.key("failed").as_str());
        let last = Op::put(self.job.key("last"), self.record_of(run, clock(self.kv).await?).to_string());
        let txn = Txn::new().when(self.lock.is_held()).then(runs).then(failed).then(last);
        Ok(self.kv.txn(txn).await?.succeeded)
    }

    /// `now` is the present on the record's clock.
    fn next_run(&self, last: Record, now: Duration) -> NextRun {
        let has_run = last.number > 0;
        let due = if has_run { last.ended.max(last.began + self.interval) } else { last.ended };
        // A run is never due later than one interval from now, whatever the key holds.
        let due = due.min(now + self.interval);
        let overdue = due + self.job.timeout.unwrap_or(self.interval);
        let mut last_success = None;
        if has_run {
            let estimate = || self.job.process.time_before(now.saturating_sub(last.began));
            last_success =
                Some(Success { number: last.number, began: last.began_at().unwrap_or_else(estimate) });
        }
        NextRun {
            number: last.number.saturating_add(1),
            due: Instant::now() + due.saturating_sub(now),
            overdue: Instant::now() + overdue.saturating_sub(now),
            last_success,
        }
    }

    /// A record whose next run is due when the timer ends, for a job that is new or has no current record.
    async fn record_from_timer(&self, number: u64, now: Duration) -> Result<Record, Error> {
        let timer = through_outages(|| self.kv.get(self.job.key(JOB_TIMER))).await?;
        let time_to_live = |lease| through_outages(move || self.kv.time_to_live(lease));
        let remaining = job_timer_remaining(timer, time_to_live).await?;
        // The timer may be that of a longer interval.
        let elapsed = self.interval.saturating_sub(remaining);
        Ok(Record { number, began: now.saturating_sub(elapsed), ended: now, began_on_wall_clock: None })
    }

    /// `now` is the present on the record's clock.
    fn record_of(&self, run: EndedRun, now: Duration) -> Record {
        let began_at = self.job.process.time_before(run.began.elapsed());
        Record {
            number: run.number,
            began: now.saturating_sub(run.began.elapsed()),
            ended: now.saturating_sub(run.ended.elapsed()),
            began_on_wall_clock: began_at.duration_since(SystemTime::UNIX_EPOCH).ok(),
        }
    }
}

/// The number of a job's last successful run, or 0.
pub(super) async fn last_number(kv: &Kv, job: &str) -> Result<u64, Error> {
    let key = key("runs", job);
    let Some(entry) = kv.get(&key).await? else { return Ok(0) };
    let number = String::from_utf8_lossy(&entry.value).parse();
    number.map_err(|_| {
        Error::Codec(format!("the key {key} does not hold a number; delete it to start at run 1"))
    })
}

impl Record {
    pub(super) fn began_at(self) -> Option<SystemTime> {
        SystemTime::UNIX_EPOCH.checked_add(self.began_on_wall_clock?)
    }

    /// It ignores further fields, so that a later release can add some.
    pub(super) fn parse(value: &[u8]) -> Option<Self> {
        let mut fields = std::str::from_utf8(value).ok()?.split(' ');
        let mut next = || fields.next()?.parse::<u64>().ok();
        Some(Self {
            number: next()?,
            began: Duration::from_millis(next()?),
            ended: Duration::from_millis(next()?),
            began_on_wall_clock: next().map(Duration::from_millis),
        })
    }
}

/// Three or four decimal numbers. The times are in milliseconds.
impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.number, self.began.as_millis(), self.ended.as_millis())?;
        match self.began_on_wall_clock {
            Some(time) => write!(f, " {}", time.as_millis()),
            None => Ok(()),
        }
    }
}

/// Reads the store's replicated clock.
async fn clock(kv: &Kv) -> Result<Duration, Error> {
    // The clock moves only with commands.
    kv.propose(Command::Tick).await?;
    match kv.query(Consistency::Linearizable, Query::Clock).await? {
        Reply::Clock(now) => Ok(now),
        other => Err(unexpected(&other)),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_record_parses_to_itself_and_other_bytes_do_not_panic(number: u64, began: u64, ended: u64, wall: Option<u64>, other: Vec<u8>) {
            let millis = Duration::from_millis;
            let record = Record { number, began: millis(began), ended: millis(ended), began_on_wall_clock: wall.map(millis) };
            let fourth = wall.map(|wall| format!(" {wall}")).unwrap_or_default();
            prop_assert_eq!(record.to_string(), format!("{number} {began} {ended}{fourth}"));
            prop_assert_eq!(Record::parse(format!("{record} later").as_bytes()), Some(record));
            let _ = Record::parse(&other);
        }
    }
}
