//! Competes for a job's lock, and runs the task while it holds the lock.

use std::fmt::Display;
use std::future::pending;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Either, select};
use quorate_core::{Backoff, Checkable, InvalidConfig};
use quorate_driver::Handle;
use quorate_driver::handle::{Events, Observer, ShutdownSignal, Stop, Task, Unhealthy, Watch};
use quorate_raft::client::ClientError;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::report::{JobEvent, JobStatus, Reporter};
use super::schedule::{EndedRun, NextRun, Schedule};
use super::{History, Job, Run};
use crate::lock::Lock;
use crate::{Error, Kv};

/// This process's part in a [`Job`]. It stops at [`Handle::shutdown`], or when all its clones have been
/// dropped.
///
/// It waits through outages of the store. It stops with [`Stop::Failed`] if the store has stopped, refuses
/// its credential, or was replaced by another cluster.
#[derive(Clone, Debug)]
pub struct Runner {
    name: Arc<str>,
    has_interval: bool,
    observer: Observer<JobStatus, JobEvent>,
    task: Arc<Task>,
}

impl Job {
    /// Makes this process compete for the job, until the runner is shut down or dropped.
    ///
    /// # Errors
    ///
    /// The name, the interval, the timeout or the time to live is out of range.
    ///
    /// # Panics
    ///
    /// Panics outside a Tokio runtime.
    pub fn start(self, kv: &Kv) -> Result<Runner, InvalidConfig> {
        self.check()?;
        Ok(Runner::spawn(kv, self))
    }
}

impl Runner {
    fn spawn(kv: &Kv, job: Job) -> Self {
        // A member that is behind can neither load nor record a run, so its job must pass on.
        let kv = kv.for_own_records().without_hedged_renewals();
        let name = job.name.as_str().into();
        let has_interval = job.interval.is_some();
        let reporter = Reporter::new(&job.name);
        let observer = reporter.observer();
        let task = Task::spawn(|shutdown| async move {
            let worker = Worker { kv, job, reporter, shutdown };
            let result = worker.compete().await;
            if let Err(error) = &result {
                tracing::error!(job = worker.job.name, %error, "this process no longer runs the job");
            }
            worker.kv.locks_released().await;
            result
        });
        Self { name, has_interval, observer, task: Arc::new(task) }
    }

    /// The job's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Reads the job's records from its store. A singleton has none. It is for the quorate crates.
    #[doc(hidden)]
    pub async fn history(&self, store: &Kv) -> Result<History, Error> {
        if self.has_interval { History::read(store, &self.name).await } else { Ok(History::default()) }
    }
}

/// `shutdown` cancels the task, and then takes up to 2 s to release the lock.
impl Handle for Runner {
    type Status = JobStatus;
    type Event = JobEvent;

    fn status(&self) -> JobStatus {
        self.observer.status()
    }

    fn watch(&self) -> Watch<JobStatus> {
        self.observer.watch()
    }

    fn events(&self) -> Events<JobEvent> {
        self.observer.events()
    }

    /// Fails during the pause after a failure, and while a run is [overdue](super#failures). A runner that
    /// waits for the lock is healthy.
    fn health(&self) -> Result<(), Unhealthy> {
        self.task.health()?;
        let status = self.status();
        match status.failure {
            Some(failure) => Err(Unhealthy::new(failure)),
            None if status.is_overdue => Err(Unhealthy::new("the current run is overdue")),
            None => Ok(()),
        }
    }

    async fn shutdown(&self) -> Stop {
        self.task.shutdown().await
    }

    async fn stopped(&self) -> Stop {
        self.task.stopped().await
    }
}

struct Worker {
    kv: Kv,
    job: Job,
    reporter: Reporter,
    shutdown: ShutdownSignal,
}

/// Why a process stops running the task.
enum End {
    Shutdown,
    Lost,
    /// The task has returned, and there is nothing left to report.
    Returned,
    Failed(String),
}

impl Worker {
    async fn compete(&self) -> Result<(), Error> {
        let mut backoff = failure_backoff(&self.job);
        loop {
            let Ok(acquired) = self.unless_shutdown(self.kv.lock(self.job.key("lock"), self.job.ttl)).await
            else {
                return Ok(());
            };
            match acquired {
                Ok(lock) => self.hold(lock, &mut backoff).await,
                Err(
                    error @ Error::Client(
                        ClientError::Closed | ClientError::Denied(_) | ClientError::Refused(_),
                    ),
                ) => {
                    return Err(error);
                }
                Err(error) => self.pause_after(failed(error), &mut backoff).await,
            }
        }
    }

    async fn hold(&self, lock: Lock, backoff: &mut Backoff) {
        self.reporter.acquired(lock.token());
        let work = async {
            match self.job.interval {
                Some(interval) => self.run_each_interval(&lock, interval, backoff).await,
                None => self.run_singleton(&lock, backoff).await,
            }
        };
        // This statement drops the task, so the task has ended before the lock is released.
        let end = match unless(lock.lost(), work).await {
            Some(Err(end)) => end,
            Some(Ok(())) => End::Returned,
            None => End::Lost,
        };
        // The pause keeps the lock, so a failing task is not retried at once by each other process.
        self.pause_after(end, backoff).await;
        self.reporter.released();
        // A lease outlasts an outage, and would block the next holder. At a shutdown, the drop releases the
        // lock.
        let _ = self.unless_shutdown(lock.release_through_outages()).await;
    }

    async fn run_singleton(&self, lock: &Lock, backoff: &mut Backoff) -> Result<(), End> {
        let started = Instant::now();
        let result = self.run_task(lock, 0).await;
        if started.elapsed() >= PAUSE_MAX {
            backoff.reset();
        }
        result.inspect(|()| self.reporter.succeeded(None))
    }

    async fn run_each_interval(
        &self,
        lock: &Lock,
        interval: Duration,
        backoff: &mut Backoff,
    ) -> Result<(), End> {
        let schedule = Schedule { kv: &self.kv, job: &self.job, interval, lock };
        let mut next = self.unless_shutdown(schedule.load()).await?.map_err(failed)?;
        self.reporter.loaded(next.last_success);
        loop {
            self.unless_shutdown(sleep_until(next.due)).await?;
            let began = Instant::now();
            match self.run_watched(lock, next).await {
                Err(End::Failed(failure)) => {
                    self.reporter.failed(failure);
                    self.record_failure(&schedule, next.number).await?;
                    return Err(End::Returned);
                }
                result => result?,
            }
            let run = EndedRun { number: next.number, began, ended: Instant::now() };
            next = schedule.after(run);
            if self.record(&schedule, run, next.due, backoff).await? {
                backoff.reset();
                self.reporter.succeeded(next.last_success);
            }
        }
    }

    /// Records a failed run, so that the failure outlasts this process and its hold of the lock.
    async fn record_failure(&self, schedule: &Schedule<'_>, number: u64) -> Result<(), End> {
        if let Err(error) = self.before_shutdown(schedule.save_failure(number)).await? {
            tracing::warn!(job = self.job.name, %error, "cannot record the job's failure");
        }
        Ok(())
    }

    /// Records a successful run. Returns `false` if the store has refused that until `next_due`.
    async fn record(
        &self,
        schedule: &Schedule<'_>,
        run: EndedRun,
        next_due: Instant,
        backoff: &mut Backoff,
    ) -> Result<bool, End> {
        loop {
            // A run that is not recorded is repeated, so a shutdown waits for the record.
            let full = match self.before_shutdown(schedule.save(run)).await? {
                Ok(true) => return Ok(true),
                Ok(false) => return Err(End::Lost),
                Err(full @ Error::Full { .. }) => full,
                Err(error) => return Err(failed(error)),
            };
            // Giving the lock up would repeat the run, so this process keeps the schedule until the store
            // takes a record.
            self.reporter.failed(format!("cannot record a successful run: {full}"));
            self.unless_shutdown(sleep_until(next_due.min(Instant::now() + backoff.next_pause()))).await?;
            self.reporter.resumed();
            if Instant::now() >= next_due {
                return Ok(false);
            }
        }
    }

    /// Runs the task, and reports when its run becomes overdue.
    async fn run_watched(&self, lock: &Lock, run: NextRun) -> Result<(), End> {
        let watch = async {
            sleep_until(run.overdue).await;
            self.reporter.overdue(run.number);
            pending::<()>().await;
        };
        unless(watch, self.run_task(lock, run.number)).await.expect("the watch never ends")
    }

    async fn run_task(&self, lock: &Lock, number: u64) -> Result<(), End> {
        // After a pause of the process, the run's timer may fire before that of the lease.
        lock.lease().health().map_err(|_| End::Lost)?;
        let run = Run { number, token: lock.token(), is_held: lock.is_held(), warning: Arc::default() };
        let warning = Arc::clone(&run.warning);
        let task = AssertUnwindSafe(async { (self.job.task)(run).await }).catch_unwind();
        let limit = self.job.timeout.unwrap_or(Duration::MAX);
        match self.unless_shutdown(timeout(limit, task)).await? {
            Ok(Ok(result)) => {
                result.map_err(|error| failed(quorate_core::internal::with_sources(&*error)))?
            }
            Ok(Err(panic)) => return Err(failed(Stop::from_panic(&*panic))),
            Err(_) => return Err(failed(format!("the run was cancelled after its timeout of {limit:?}"))),
        }
        self.reporter.returned(warning.get().cloned());
        Ok(())
    }

    /// Reports why the task has ended, and pauses if the task itself has ended it.
    async fn pause_after(&self, end: End, backoff: &mut Backoff) {
        match end {
            End::Shutdown => return,
            End::Lost => return self.reporter.lost(),
            End::Returned => {}
            End::Failed(failure) => self.reporter.failed(failure),
        }
        let _ = self.unless_shutdown(sleep(backoff.next_pause())).await;
        self.reporter.resumed();
    }

    /// Like [`unless_shutdown`](Self::unless_shutdown), but a shutdown waits a short time for `work`.
    async fn before_shutdown<T>(&self, work: impl Future<Output = T>) -> Result<T, End> {
        let patience = self.shutdown.requested().then(|()| sleep(RECORD_WAIT_MAX));
        unless(patience, work).await.ok_or(End::Shutdown)
    }

    async fn unless_shutdown<T>(&self, work: impl Future<Output = T>) -> Result<T, End> {
        unless(self.shutdown.requested(), work).await.ok_or(End::Shutdown)
    }
}

/// Runs `work`, and drops it if `interruption` completes. The interruption wins a tie.
async fn unless<T>(interruption: impl Future<Output = ()>, work: impl Future<Output = T>) -> Option<T> {
    match select(pin!(interruption), pin!(work)).await {
        Either::Left(_) => None,
        Either::Right((output, _)) => Some(output),
    }
}

fn failed(error: impl Display) -> End {
    End::Failed(error.to_string())
}

/// The pauses between failures. No pause is longer than the job's interval.
fn failure_backoff(job: &Job) -> Backoff {
    let longest = job.interval.map_or(PAUSE_MAX, |interval| interval.min(PAUSE_MAX));
    Backoff::doubling(PAUSE_MIN.min(longest), longest)
}

const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// How long a shutdown waits for the record of a run that has just ended.
const RECORD_WAIT_MAX: Duration = Duration::from_secs(2);
