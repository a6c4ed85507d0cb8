//! Competes for a job's lock, and runs the task while it holds the lock.

use std::fmt::Display;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Either, select};
use quorate_core::Backoff;
use quorate_driver::Handle;
use quorate_driver::handle::{Events, Observer, Publisher, ShutdownSignal, Stop, Task, Unhealthy, Watch};
use quorate_raft::client::{ClientError, Consistency};
use tokio::time::{Instant, sleep, sleep_until};

use super::schedule::NextRun;
use super::{Job, Run};
use crate::lock::Lock;
use crate::{Error, Kv, Revision};

/// This process's part in a [`Job`]. It stops at [`Handle::shutdown`], or when all its clones have been dropped.
///
/// It waits through outages of the store. It stops with [`Stop::Failed`] if the store has stopped, refuses its credential, or was
/// replaced by another cluster.
#[derive(Clone, Debug)]
pub struct Runner {
    observer: Observer<JobStatus, JobEvent>,
    task: Arc<Task>,
}

/// The state of a [`Runner`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct JobStatus {
    /// The fencing token, while this process holds the job's lock.
    pub token: Option<Revision>,
    /// The failure after which the runner is pausing.
    pub failure: Option<String>,
}

/// What happened to a [`Job`] in this process.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum JobEvent {
    /// This process has got the lock, with this fencing token.
    Acquired(Revision),
    /// The run with this [number](Run::number) has succeeded. An interval job has also recorded it.
    Succeeded(u64),
    /// The task, or a call to the store, has failed.
    Failed(String),
    /// The lock may pass to another process, so the task was cancelled.
    Lost,
}

impl Runner {
    pub(super) fn spawn(kv: &Kv, job: Job) -> Self {
        let kv = kv.with_consistency(Consistency::Linearizable);
        let publisher = Publisher::new(JobStatus::default());
        let observer = publisher.observer();
        let task = Task::spawn(|shutdown| async move {
            let worker = Worker { kv, job, publisher, shutdown };
            let result = worker.compete().await;
            if let Err(error) = &result {
                tracing::error!(job = worker.job.name, %error, "this process no longer runs the job");
            }
            worker.kv.locks_released().await;
            result
        });
        Self { observer, task: Arc::new(task) }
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

    /// Fails during the pause after a failure. A runner that waits for the lock is healthy.
    fn health(&self) -> Result<(), Unhealthy> {
        self.task.health()?;
        self.status().failure.map_or(Ok(()), |failure| Err(Unhealthy::new(failure)))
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
    publisher: Publisher<JobStatus, JobEvent>,
    shutdown: ShutdownSignal,
}

/// Why a process stops running the task.
enum End {
    Shutdown,
    Lost,
    /// The task of a singleton has returned `Ok`.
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
        tracing::info!(job = self.job.name, token = lock.token(), "this process runs the job");
        self.publisher.set_status(JobStatus { token: Some(lock.token()), failure: None });
        self.publisher.emit(JobEvent::Acquired(lock.token()));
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
        self.publisher.set_status(JobStatus::default());
        // A lease outlasts an outage, and would block the next holder. At a shutdown, the drop releases the lock.
        let _ = self.unless_shutdown(lock.release_through_outages()).await;
    }

    async fn run_singleton(&self, lock: &Lock, backoff: &mut Backoff) -> Result<(), End> {
        let started = Instant::now();
        let result = self.run_task(lock, 0).await;
        if started.elapsed() >= PAUSE_MAX {
            backoff.reset();
        }
        result.inspect(|()| self.publisher.emit(JobEvent::Succeeded(0)))
    }

    async fn run_each_interval(
        &self,
        lock: &Lock,
        interval: Duration,
        backoff: &mut Backoff,
    ) -> Result<(), End> {
        let mut next =
            self.unless_shutdown(NextRun::load(&self.kv, &self.job, interval)).await?.map_err(failed)?;
        loop {
            self.unless_shutdown(sleep_until(next.due)).await?;
            let number = next.number;
            next = NextRun { number: number.saturating_add(1), due: Instant::now() + interval };
            self.run_task(lock, number).await?;

            // A run that is not recorded is repeated, so a shutdown waits for the record.
            let patience = self.shutdown.requested().then(|()| sleep(RECORD_WAIT_MAX));
            let saved = unless(patience, next.save(&self.kv, &self.job, lock)).await.ok_or(End::Shutdown)?;
            if !saved.map_err(failed)? {
                return Err(End::Lost);
            }
            backoff.reset();
            self.publisher.emit(JobEvent::Succeeded(number));
        }
    }

    async fn run_task(&self, lock: &Lock, number: u64) -> Result<(), End> {
        // After a pause of the process, the run's timer may fire before that of the lease.
        lock.lease().health().map_err(|_| End::Lost)?;
        let run = Run { number, token: lock.token(), is_held: lock.is_held() };
        let task = AssertUnwindSafe(async { (self.job.task)(run).await }).catch_unwind();
        match self.unless_shutdown(task).await? {
            Ok(result) => result.map_err(failed),
            Err(panic) => Err(failed(Stop::from_panic(&*panic))),
        }
    }

    /// Reports why the task has ended, and pauses if the task itself has ended it.
    async fn pause_after(&self, end: End, backoff: &mut Backoff) {
        match end {
            End::Shutdown => return,
            End::Lost => {
                tracing::warn!(job = self.job.name, "the job's lock is lost, so its task was cancelled");
                return self.publisher.emit(JobEvent::Lost);
            }
            End::Returned => {}
            End::Failed(failure) => {
                tracing::warn!(job = self.job.name, failure, "the job has failed, and will be tried again");
                self.set_failure(Some(failure.clone()));
                self.publisher.emit(JobEvent::Failed(failure));
            }
        }
        let _ = self.unless_shutdown(sleep(backoff.next_pause())).await;
        self.set_failure(None);
    }

    fn set_failure(&self, failure: Option<String>) {
        self.publisher.update_status(|status| {
            let has_changed = status.failure != failure;
            status.failure = failure;
            has_changed
        });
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
/// How long a shutdown waits for the record of a run that has just succeeded.
const RECORD_WAIT_MAX: Duration = Duration::from_secs(2);
