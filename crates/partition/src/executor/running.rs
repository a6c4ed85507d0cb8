//! An executor on a task of its own.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use quorate_driver::handle::{Events, Handle, Observer, Publisher, Stop, Task, Unhealthy, Watch};
use tokio::time::{sleep, timeout};

use super::run::{Run, Scope};
use super::session::Session;
use super::{Cluster, Event, EventKind, Executor, RunError};
use crate::{Catalog, PartitionId, Plan, Progress, Step};

/// An [`Executor`] that runs plans in the background. Dropping it stops it.
///
/// After a step or the catalog has failed [`attempts_max`](super::Config::attempts_max) times, it waits for
/// [`backoff_max`](super::Config::backoff_max) and tries again. Other steps and later plans run meanwhile. As
/// a [`Handle`], it is unhealthy while a step is stuck or the catalog cannot be read. A shutdown aborts the
/// steps in flight, like a crash. A panic in the [`Cluster`] stops it.
#[must_use = "the executor stops when this is dropped"]
pub struct RunningExecutor<C> {
    executor: Executor<C>,
    observer: Observer<ExecutorStatus, ExecutorEvent>,
    task: Task,
}

/// The state of a [`RunningExecutor`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ExecutorStatus {
    /// The last [revision](Catalog::revision) of the catalog that the executor has seen.
    pub revision: Option<u64>,
    /// Whether the catalog has been read and has no unfinished plan.
    pub is_idle: bool,
    /// How far the latest plan has got.
    pub progress: Progress,
    /// The partitions whose steps are [set aside](Catalog::stuck).
    pub stuck: Vec<PartitionId>,
    /// Whether [another plan can be submitted](Catalog::accepts_plans).
    pub accepts_plans: bool,
    /// The error that holds a step up or makes the catalog unreadable, if any.
    pub error: Option<Arc<RunError>>,
}

/// What happened in a [`RunningExecutor`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum ExecutorEvent {
    /// A step was started or resumed.
    Started(Step),
    /// An attempt at a step failed with this message, and another follows.
    Retrying(Step, String),
    /// A step is done and recorded in the map.
    Finished(Step),
    /// A step has used up its attempts, or the catalog cannot be read. The executor tries again.
    Failed(Arc<RunError>),
}

impl<C: Cluster> Executor<C> {
    /// Starts a task that resumes the catalog's unfinished plan, and then runs each
    /// [submitted](RunningExecutor::submit) one. While it is idle, it reads the catalog every 5 s, only for
    /// its health.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    pub fn start(self) -> RunningExecutor<C> {
        let reporter = Reporter(Publisher::new(ExecutorStatus::default()));
        let observer = reporter.0.observer();
        let executor = Self { reporter: Some(reporter.clone()), ..self.clone() };
        let task = Task::spawn(|shutdown| async move {
            tokio::select! {
                biased;
                () = shutdown.requested() => Ok(()),
                error = executor.serve(&reporter) => Err(error),
            }
        });
        RunningExecutor { executor: self, observer, task }
    }

    /// Runs plans until an error that no retry can fix.
    async fn serve(&self, reporter: &Reporter) -> RunError {
        loop {
            let mut changed = self.changed.subscribe();
            let run = async {
                Run::new(self, Session::open(self).await?, Scope::Background).finish(changed.clone()).await
            };
            match run.await {
                Ok(_) => tokio::select! {
                    biased;
                    _ = changed.changed() => {}
                    () = self.probe(reporter) => {}
                },
                Err(error @ RunError::Catalog(_)) => {
                    reporter.failure(Arc::new(error));
                    let _ = timeout(self.config.backoff_max, changed.changed()).await;
                }
                Err(error) => return error,
            }
        }
    }

    /// Reports whether the catalog can be read, until it is cancelled.
    async fn probe(&self, reporter: &Reporter) {
        loop {
            sleep(PROBE_INTERVAL).await;
            match Session::open(self).await {
                Ok(_) => reporter.0.update_status(|status| status.error.take().is_some()),
                Err(error) => reporter.failure(Arc::new(error)),
            }
        }
    }
}

impl<C: Cluster> RunningExecutor<C> {
    /// Stores the plan in the catalog and returns while it runs. It has ended when the status is
    /// [idle](ExecutorStatus::is_idle). Submitting the catalog's latest plan again is safe.
    ///
    /// # Errors
    ///
    /// [`RunError::Rejected`], [`RunError::Catalog`] or [`RunError::Stopped`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the plan may be stored and run.
    pub async fn submit(&self, plan: &Plan) -> Result<(), RunError> {
        self.task.health().map_err(|_| RunError::Stopped)?;
        let wake = Wake(&self.executor);
        let revision = Some(self.executor.submit(plan).await?.catalog.revision());
        drop(wake);
        // The caller must not take the previous plan's status for this one's.
        let mut status = self.observer.receiver().clone();
        let seen =
            timeout(self.executor.config.catalog_timeout, status.wait_for(|it| it.revision >= revision));
        match seen.await {
            Ok(_) => Ok(()),
            Err(_) => {
                Err(RunError::Catalog("the plan is stored, but the executor cannot read it yet".into()))
            }
        }
    }

    /// As [`Executor::cancel`]. The task then rolls back what is unfinished.
    ///
    /// # Errors
    ///
    /// [`RunError::Catalog`].
    pub async fn cancel(&self) -> Result<(), RunError> {
        self.executor.cancel().await
    }

    /// Makes the task read the catalog again. Call it when another executor has changed the catalog.
    pub fn refresh(&self) {
        self.executor.changed.send_replace(());
    }

    /// The application's cluster.
    pub fn cluster(&self) -> &C {
        self.executor.cluster()
    }
}

impl<C: Cluster> Handle for RunningExecutor<C> {
    type Status = ExecutorStatus;
    type Event = ExecutorEvent;

    fn status(&self) -> ExecutorStatus {
        self.observer.status()
    }

    fn watch(&self) -> Watch<ExecutorStatus> {
        self.observer.watch()
    }

    fn events(&self) -> Events<ExecutorEvent> {
        self.observer.events()
    }

    fn health(&self) -> Result<(), Unhealthy> {
        self.task.health()?;
        match self.observer.status() {
            ExecutorStatus { error: Some(error), .. } => {
                let cause = std::error::Error::source(&*error).map(|cause| format!(" ({cause})"));
                Err(Unhealthy::new(format!("{error}{}", cause.unwrap_or_default())))
            }
            ExecutorStatus { stuck, .. } if !stuck.is_empty() => {
                Err(Unhealthy::new(format!("a step of {} is stuck", stuck[0])))
            }
            ExecutorStatus { revision: None, .. } => Err(Unhealthy::new("the catalog has not been read yet")),
            _ => Ok(()),
        }
    }

    async fn shutdown(&self) -> Stop {
        self.task.shutdown().await
    }

    async fn stopped(&self) -> Stop {
        self.task.stopped().await
    }
}

impl<C> fmt::Debug for RunningExecutor<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RunningExecutor").field(&self.observer.status()).finish()
    }
}

/// Wakes the task when it is dropped, because a failed or cancelled submission may have stored the plan too.
struct Wake<'a, C>(&'a Executor<C>);

impl<C> Drop for Wake<'_, C> {
    fn drop(&mut self) {
        self.0.changed.send_replace(());
    }
}

#[derive(Clone)]
pub(super) struct Reporter(Publisher<ExecutorStatus, ExecutorEvent>);

impl Reporter {
    pub(super) fn catalog(&self, catalog: &Catalog) {
        let revision = Some(catalog.revision());
        let is_idle = catalog.is_idle();
        self.0.update_status(|status| {
            let changed = status.revision != revision || (is_idle && status.error.is_some());
            if changed {
                let stuck = Vec::from_iter(catalog.stuck());
                let accepts_plans = catalog.accepts_plans();
                let is_current = |error: &Arc<RunError>| {
                    matches!(&**error, RunError::Step { step, .. } if catalog.steps().any(|(_, other)| *other == **step))
                };
                let error = status.error.take().filter(is_current);
                *status = ExecutorStatus { revision, is_idle, progress: catalog.progress(), stuck, accepts_plans, error };
            }
            changed
        });
    }

    pub(super) fn event(&self, Event { kind, step, .. }: Event<'_>) {
        self.0.emit(match kind {
            EventKind::Started => ExecutorEvent::Started(step.clone()),
            EventKind::Retrying(error) => ExecutorEvent::Retrying(step.clone(), error.to_string()),
            EventKind::Finished => ExecutorEvent::Finished(step.clone()),
            // `failure` reports it.
            EventKind::Stuck(_) => return,
        });
    }

    pub(super) fn failure(&self, error: Arc<RunError>) {
        self.0.update_status(|status| {
            status.error = Some(error.clone());
            true
        });
        self.0.emit(ExecutorEvent::Failed(error));
    }
}

const PROBE_INTERVAL: Duration = Duration::from_secs(5);
