//! Work that runs in one process at a time: a singleton task, or a task that runs once for each interval.
//!
//! Each process starts the same [`Job`]. The processes wait for one [lock](crate::lock), and its holder runs
//! the task.
//!
//! ```
//! use std::time::Duration;
//! use quorate_kv::lock::job::{Job, Run, Runner, TaskResult};
//! use quorate_kv::{Kv, Op, Txn};
//!
//! async fn report(kv: Kv, run: Run) -> TaskResult {
//!     let put = Op::put(format!("reports/{}", run.number()), "...");
//!     // A process can be paused at any point, so the write checks the lock itself.
//!     kv.txn(Txn::new().when(run.is_held()).then(put)).await?;
//!     Ok(())
//! }
//!
//! fn start(kv: &Kv) -> Result<Runner, quorate_kv::handle::InvalidConfig> {
//!     let store = kv.clone();
//!     let hour = Duration::from_secs(3600);
//!     Job::every("report", hour, move |run| report(store.clone(), run))
//!         .with_timeout(Duration::from_secs(600))
//!         .start(kv)
//! }
//! ```
//!
//! # Cancellation and fencing
//!
//! The runner cancels the task by dropping its future. It does so before the lock can pass to another
//! process: when the runner shuts down, and when it has failed to renew the lock's lease. Work that the task
//! has spawned is not cancelled.
//!
//! A process that is paused, or a task that blocks its thread, cannot be cancelled in time. A request that
//! was already sent cannot be called back either. So guard each write to this store with [`Run::is_held`],
//! and send [`Run::token`] to any other resource, which must refuse a token below the highest that it has
//! seen.
//!
//! # Failures
//!
//! | What happens | Result |
//! |---|---|
//! | The runner shuts down. | The task is cancelled, and the lock passes on at once. |
//! | The process crashes, is cut off, or uses a member that has fallen behind. | The lock passes on after its [time to live](Job::with_ttl). |
//! | The task fails or panics. | The runner logs that, pauses, and passes the lock on. The pause doubles from 1 s to a minute, and is at most the interval. |
//! | A run of an interval job is cancelled, fails or crashes. | The next holder repeats the run, with the same [number](Run::number). |
//! | No process runs for several intervals. | There is one run, not one for each missed interval. |
//! | A run takes longer than the interval. | The next run starts when that run has ended. |
//! | A run takes longer than the job's [timeout](Job::with_timeout). | It is cancelled, and counts as failed. |
//! | The store is full. | Jobs go on, because their records are [exempt from the limit](crate::manual::operations#capacity). A task's own writes are not. |
//!
//! A process can crash after its task has succeeded and before it has recorded that. Each run therefore
//! happens at least once. Use the run's number as an idempotency key.
//!
//! A run is *overdue* if it has not succeeded within the job's timeout after it was due. Without a timeout,
//! it has one interval. That time goes on through repeats and restarts. The holder of the lock reports an
//! overdue run in its [`JobStatus`], in its health and in the metric `quorate_kv_job_overdue`.
//!
//! # Keys
//!
//! A job keeps its lock, its schedule and its last result under `quorate/jobs/`. The schedule is on the
//! store's replicated clock, so a job cannot run at a time of day, and time during which the store has no
//! leader may not count towards an interval. The wall clock only dates the last success.

mod failed_run;
mod history;
mod process;
mod report;
mod runner;
mod schedule;

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quorate_core::{Checkable, InvalidConfig, NodeId};

#[doc(hidden)]
pub use self::failed_run::FailedRun;
#[doc(hidden)]
pub use self::history::History;
use self::process::Process;
pub use self::report::{JobEvent, JobStatus, Success};
pub use self::runner::Runner;
use crate::{Condition, Revision};

/// What a job's task returns. `?` converts most errors to it.
pub type TaskResult = Result<(), Box<dyn std::error::Error + Send + Sync>>;

/// A named task that runs in one process at a time. The [module](self) has an example.
///
/// The name has 1 to 255 bytes. Jobs with the same name in the same store exclude each other.
#[derive(Clone)]
#[must_use = "a job does nothing until it is started"]
pub struct Job {
    name: String,
    /// `None` for a singleton.
    interval: Option<Duration>,
    ttl: Duration,
    timeout: Option<Duration>,
    process: Process,
    task: Arc<dyn Fn(Run) -> BoxFuture<'static, TaskResult> + Send + Sync>,
}

impl Job {
    /// Keeps `task` running in one process. A task that returns is started again after a pause, in any
    /// process.
    #[doc(alias("leader task", "leader election"))]
    pub fn singleton<F>(name: impl Into<String>, task: impl Fn(Run) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = TaskResult> + Send + 'static,
    {
        Self {
            name: name.into(),
            interval: None,
            ttl: TTL,
            timeout: None,
            process: Process::default(),
            task: Arc::new(move |run| task(run).boxed()),
        }
    }

    /// Runs `task` once for each `interval`, of 100 ms to 365 days, across all processes.
    ///
    /// The first run starts at once. Each further run starts one interval after the start of the last
    /// successful run. That also holds after a deploy that changes the interval.
    #[doc(alias("cron", "periodic", "schedule"))]
    pub fn every<F>(
        name: impl Into<String>,
        interval: Duration,
        task: impl Fn(Run) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = TaskResult> + Send + 'static,
    {
        Self { interval: Some(interval), ..Self::singleton(name, task) }
    }

    /// Sets the time to live of the job's lock: 100 ms to 365 days. Default 10 s.
    ///
    /// A shorter time replaces a crashed process sooner. A longer time lets the task run on through a longer
    /// outage of the store.
    pub fn with_ttl(self, ttl: Duration) -> Self {
        Self { ttl, ..self }
    }

    /// Cancels a run that takes longer than `timeout`, of 100 ms to 365 days. The run then counts as failed,
    /// and is repeated.
    ///
    /// By default there is no timeout, so a run that hangs is only reported as [overdue](self#failures).
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    /// Sets the node and the wall clock that the job's records name. It is for the quorate crates.
    #[doc(hidden)]
    pub fn on_node(self, node: NodeId, wall_clock: impl Fn() -> SystemTime + Send + Sync + 'static) -> Self {
        Self { process: Process { node: Some(node), wall_clock: Arc::new(wall_clock) }, ..self }
    }

    fn key(&self, kind: &str) -> String {
        key(kind, &self.name)
    }
}

/// The name comes last, so that no job's key is another job's.
fn key(kind: &str, job: &str) -> String {
    format!("quorate/jobs/{kind}/{job}")
}

impl Checkable for Job {
    fn check(&self) -> Result<(), InvalidConfig> {
        InvalidConfig::require((1..=255).contains(&self.name.len()), "name", &self.name, "1 to 255 bytes")?;
        let check_time = |field, time: Duration| {
            InvalidConfig::require((LEASE_MIN..=LEASE_MAX).contains(&time), field, time, "100ms to 365 days")
        };
        if let Some(interval) = self.interval {
            check_time("interval", interval)?;
        }
        if let Some(timeout) = self.timeout {
            check_time("timeout", timeout)?;
        }
        check_time("ttl", self.ttl)
    }
}

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Job")
            .field("name", &self.name)
            .field("interval", &self.interval)
            .field("ttl", &self.ttl)
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}

/// What a task knows about its run.
#[derive(Clone, Debug)]
pub struct Run {
    number: u64,
    token: Revision,
    is_held: Condition,
    warning: Arc<OnceLock<String>>,
}

impl Run {
    /// The number of an interval job's run, from 1. A repeated run has the same number. For a singleton it
    /// is 0.
    ///
    /// A restore of the store takes the numbers back to the time of the backup.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// The [fencing token](crate::lock::Lock::token). Consecutive runs in one process can have the same
    /// token.
    pub fn token(&self) -> Revision {
        self.token
    }

    /// The condition that guards a write to the job's store. It holds until the lock has passed on.
    pub fn is_held(&self) -> Condition {
        self.is_held.clone()
    }

    /// Reports a problem that does not fail the run. The first call counts. It is for the quorate crates.
    #[doc(hidden)]
    pub fn warn(&self, problem: String) {
        self.warning.get_or_init(|| problem);
    }
}

const TTL: Duration = Duration::from_secs(10);
/// The range of a lease's time to live.
const LEASE_MIN: Duration = Duration::from_millis(100);
const LEASE_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
