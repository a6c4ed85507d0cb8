//! The task that feeds a projection.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use quorate_core::internal::with_sources;
use quorate_core::{Backoff, Jitter, Rng};
use quorate_driver::handle::{
    Events, Handle, Observer, Publisher, ShutdownSignal, Stop, Task, Unhealthy, Watch,
};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout};

use super::Projection;
use super::versions::Versions;
use crate::handle::{ProjectorEvent, ProjectorStatus};
use crate::store::Availability;
use crate::{Error, EventStore};

/// Keeps a [`Projection`] up to date with a store, on a Tokio task. Dropping it or closing the store stops
/// the task.
///
/// It never skips a commit: a missing one is [`Error::Corrupt`]. After an error it logs a warning and tries
/// again, with pauses of up to 5 s.
///
/// As a [`Handle`], it is healthy once it has caught up, unless its last attempt failed, a batch has stalled
/// or there is an [outage](ProjectorStatus::outage). If the store is closed first, it stops with
/// [`Error::Closed`]. If the store must be reopened, as after a failed write, the handle reports a stop with
/// the store's error, while the projector goes on applying what it can read until it is shut down.
///
/// Write `Handle::shutdown(&projector)` to stop it through a reference. That gives the current batch 30 s to
/// finish, and then cancels it.
#[derive(Debug)]
#[must_use = "the projection stops when this is dropped"]
#[doc(alias("subscription", "catch-up subscription"))]
pub struct Projector {
    store: EventStore,
    observer: Observer<ProjectorStatus, ProjectorEvent>,
    rebuilds: mpsc::Sender<Rebuild>,
    task: Task,
    /// Cancels the current batch: at once if it is dropped, or [`SHUTDOWN_MAX`] after a send.
    cancel: watch::Sender<()>,
}

type Rebuild = oneshot::Sender<Result<(), Error>>;

impl Projector {
    /// Starts from the projection's checkpoint.
    ///
    /// # Panics
    /// Outside a Tokio runtime.
    pub fn start(store: &EventStore, projection: impl Projection) -> Self {
        Self::start_named(store, std::any::type_name_of_val(&projection), projection)
    }

    /// Like [`start`](Self::start), with a name for logs and metrics in place of the projection's type name.
    pub fn start_named(store: &EventStore, name: &str, projection: impl Projection) -> Self {
        let publisher = Publisher::new(ProjectorStatus::default());
        let observer = publisher.observer();
        let (rebuilds, requests) = mpsc::channel(1);
        let (cancel, cancelled) = watch::channel(());
        let outages = report_outages([store.availability(), projection.availability()], publisher.clone());
        let feed = Feed {
            name: name.into(),
            store: store.clone(),
            projection,
            publisher,
            versions: Versions::default(),
            target: None,
            check_at: Instant::now(),
        };
        let task = Task::spawn(|shutdown| async move {
            tokio::select! {
                biased;
                () = cancellation(cancelled) => Ok(()),
                result = feed.run(requests, shutdown) => result,
                () = outages => Ok(()),
            }
        });
        Self { store: store.clone(), observer, rebuilds, task, cancel }
    }

    /// The position of the last applied commit. It is 0 until the checkpoint has been checked against the
    /// store.
    pub fn position(&self) -> u64 {
        self.observer.receiver().borrow().position
    }

    /// The error that holds the projection up, if any.
    pub fn error(&self) -> Option<Error> {
        match self.observer.receiver().has_changed() {
            Ok(_) => self.observer.status().error,
            Err(_) => Some(Error::Stopped),
        }
    }

    /// Waits until the view includes the commit at `position`. Pass a command's
    /// [position](crate::Versioned::position) to let a query see that command's events.
    ///
    /// # Errors
    /// [`Error::Timeout`], with the projection's error as its source, or [`Error::Stopped`].
    #[doc(alias("read-your-writes"))]
    pub async fn wait_for(&self, position: u64, timeout: Duration) -> Result<(), Error> {
        let mut status = self.observer.receiver().clone();
        match tokio::time::timeout(timeout, status.wait_for(|status| status.position >= position)).await {
            Ok(reached) => reached.map(drop).map_err(|_| Error::Stopped),
            Err(_) => {
                let source = self.error().map(|error| Arc::new(error) as _);
                Err(Error::Timeout { position, reached: self.position(), source })
            }
        }
    }

    /// Reads the store's [head](EventStore::head), then [waits for](Self::wait_for) it.
    pub async fn catch_up(&self, timeout: Duration) -> Result<(), Error> {
        self.wait_for(self.store.head().await?, timeout).await
    }

    /// Empties the view, and returns while it is being filled again from the first commit. Queries see a
    /// partial view until it has [caught up](Self::catch_up). A rebuild that is interrupted continues on the
    /// next start.
    ///
    /// # Errors
    /// That of [`Projection::reset`], or [`Error::Stopped`].
    #[doc(alias("replay"))]
    pub async fn rebuild(&self) -> Result<(), Error> {
        let (reply, result) = oneshot::channel();
        self.rebuilds.send(reply).await.map_err(|_| Error::Stopped)?;
        result.await.map_err(|_| Error::Stopped)?
    }

    /// Lets the current batch finish, then stops the task and drops the projection. Unlike
    /// [`Handle::shutdown`], it has no time limit.
    pub async fn shutdown(self) {
        self.task.shutdown().await;
    }

    /// Waits until the store has failed or the task has ended.
    fn ended(&self) -> impl Future<Output = ()> + use<> {
        let mut status = self.observer.receiver().clone();
        async move { drop(status.wait_for(|status| status.store_error.is_some()).await) }
    }
}

impl Handle for Projector {
    type Status = ProjectorStatus;
    type Event = ProjectorEvent;

    fn status(&self) -> ProjectorStatus {
        self.observer.status()
    }

    fn watch(&self) -> Watch<ProjectorStatus> {
        self.observer.watch().until(self.ended())
    }

    fn events(&self) -> Events<ProjectorEvent> {
        self.observer.events().until(self.ended())
    }

    fn health(&self) -> Result<(), Unhealthy> {
        self.task.health()?;
        let status = self.observer.status();
        if let Some(error) = status.store_error {
            let cause = with_sources(&error);
            return Err(Unhealthy::stopped(format!("the event store must be reopened: {cause}")));
        }
        let problem = match status.outage.or(status.error) {
            Some(error) => format!("is failing: {}", with_sources(&error)),
            None if status.is_stalled => format!("has been in one batch for over {STALL_MIN:?}"),
            None if !status.is_caught_up => "has not caught up".to_owned(),
            None => return Ok(()),
        };
        Err(Unhealthy::new(format!("the projection is at position {} and {problem}", status.position)))
    }

    async fn shutdown(&self) -> Stop {
        self.cancel.send_replace(());
        self.task.shutdown().await;
        self.stopped().await
    }

    async fn stopped(&self) -> Stop {
        self.ended().await;
        match self.observer.status().store_error {
            Some(error) => Stop::Failed(Arc::new(error)),
            None => self.task.stopped().await,
        }
    }
}

/// Waits until the current batch must be cancelled.
async fn cancellation(mut signal: watch::Receiver<()>) {
    if signal.changed().await.is_ok() {
        let dropped = async { while signal.changed().await.is_ok() {} };
        if timeout(SHUTDOWN_MAX, dropped).await.is_err() {
            tracing::warn!("cancelling a projection's batch that outlasted the shutdown by {SHUTDOWN_MAX:?}");
        }
    }
}

/// Publishes an outage while either source reports one. It never returns.
async fn report_outages(sources: [Availability; 2], publisher: Publisher<ProjectorStatus, ProjectorEvent>) {
    let numbered = sources.into_iter().enumerate().map(|(index, source)| source.map(move |it| (index, it)));
    let mut reports = stream::select_all(numbered).chain(stream::pending());
    let mut errors = [None, None];
    while let Some((index, result)) = reports.next().await {
        if errors[index].is_some() == result.is_err() {
            continue;
        }
        errors[index] = result.err();
        let outage = errors.iter().flatten().next().cloned();
        publisher.update_status(|status| {
            status.outage.clone_from(&outage);
            true
        });
        if errors[1 - index].is_none() {
            publisher.emit(outage.map_or(ProjectorEvent::Recovered, ProjectorEvent::Unavailable));
        }
    }
}

/// The state of a projector's task.
struct Feed<P> {
    name: Arc<str>,
    store: EventStore,
    projection: P,
    publisher: Publisher<ProjectorStatus, ProjectorEvent>,
    versions: Versions,
    /// The position at which the view has caught up.
    target: Option<u64>,
    /// When to check the store next.
    check_at: Instant,
}

impl<P: Projection> Feed<P> {
    async fn run(
        mut self,
        mut rebuilds: mpsc::Receiver<Rebuild>,
        shutdown: ShutdownSignal,
    ) -> Result<(), Error> {
        let mut changes = self.store.changes();
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX, Jitter::None, Rng::from_seed(0));
        let mut limit = BATCH_MAX;
        let mut requested = pin!(shutdown.requested());
        loop {
            changes.mark_unchanged();
            let step = self.observed_step(limit).await;
            // Smaller batches after an error bring the view up to the commit that causes it.
            limit = if step.is_ok() { BATCH_MAX.min(limit * 2) } else { 1 };
            let pause = match &step {
                Ok(applied) => {
                    backoff.reset();
                    (*applied == 0).then_some(POLL_INTERVAL)
                }
                // An orderly shutdown needs no warning.
                Err(Error::Closed) => Some(PAUSE_MAX),
                Err(error) => {
                    tracing::warn!(projection = &*self.name, error = %with_sources(&error), "a projection failed; retrying");
                    #[cfg(feature = "metrics")]
                    metrics::counter!("quorate_cqrs_projection_failures_total", "projection" => self.name.clone())
                        .increment(1);
                    self.publisher.emit(ProjectorEvent::Failed(error.clone()));
                    Some(backoff.next_pause())
                }
            };
            let wait = async {
                match pause {
                    Some(pause) => tokio::time::sleep(pause).await,
                    None => tokio::task::yield_now().await,
                }
            };
            tokio::select! {
                biased;
                () = self.store.closed() => return if shutdown.is_requested() { Ok(()) } else { Err(Error::Closed) },
                // A rebuild that was requested before the shutdown still empties the view.
                Some(reply) = rebuilds.recv() => drop(reply.send(self.reset().await)),
                () = &mut requested => return Ok(()),
                Ok(()) = changes.changed(), if matches!(step, Ok(0)) => {}
                () = wait => {}
            }
        }
    }

    async fn reset(&mut self) -> Result<(), Error> {
        self.versions = Versions::default();
        self.target = None;
        self.publisher.update_status(|status| {
            let store_error = status.store_error.take();
            let outage = status.outage.take();
            *status = ProjectorStatus { store_error, outage, ..Default::default() };
            true
        });
        self.projection.reset().await.inspect(|()| self.publisher.emit(ProjectorEvent::Reset))
    }

    /// Runs a step, and publishes its error or that it has stalled.
    async fn observed_step(&mut self, limit: usize) -> Result<usize, Error> {
        let publisher = self.publisher.clone();
        let mut step = pin!(self.step(limit));
        let result = match timeout(STALL_MIN, &mut step).await {
            Ok(result) => result,
            Err(_) => {
                publisher.update_status(|status| !std::mem::replace(&mut status.is_stalled, true));
                step.await
            }
        };
        publisher.update_status(|status| {
            let changed = status.is_stalled || status.error.is_some() || result.is_err();
            status.is_stalled = false;
            status.error = result.clone().err();
            changed
        });
        result
    }

    /// Applies one batch and returns its length.
    async fn step(&mut self, limit: usize) -> Result<usize, Error> {
        self.check_store().await;
        let checkpoint = self.projection.checkpoint().await?;
        let commits = self.store.read_after(checkpoint, limit).await;
        if matches!(commits, Err(Error::Diverged { .. })) {
            // The view's position says nothing about this store's commits.
            self.target = None;
            self.report(0);
        }
        let commits = commits?;
        if commits.is_empty() {
            self.target = Some(checkpoint.position());
        } else if self.target.is_none() {
            self.target = self.store.head().await.ok();
        }
        self.report(checkpoint.position());
        if !commits.is_empty() {
            self.versions.check(&self.store, &commits).await?;
            self.projection.apply(checkpoint, &commits).await?;
            let applied = self.projection.checkpoint().await?;
            self.report(applied.position());
            self.publisher.emit(ProjectorEvent::Applied { position: applied.position() });
        }
        Ok(commits.len())
    }

    /// Publishes that the store is unusable. Reads alone may not show it.
    async fn check_store(&mut self) {
        let now = Instant::now();
        if now < self.check_at {
            return;
        }
        self.check_at = now + POLL_INTERVAL;
        match self.store.check_usable().await {
            Ok(()) | Err(Error::Closed) => {}
            // The first error is the stop reason, so it stays.
            Err(error) => self.publisher.update_status(|status| {
                status.store_error.is_none() && status.store_error.replace(error).is_none()
            }),
        }
    }

    fn report(&self, position: u64) {
        let is_caught_up = self.target.is_some_and(|target| position >= target);
        self.publisher.update_status(|status| {
            let changed = (status.position, status.is_caught_up) != (position, is_caught_up);
            status.position = position;
            status.is_caught_up = is_caught_up;
            changed
        });
        #[cfg(feature = "metrics")]
        metrics::gauge!("quorate_cqrs_projection_position", "projection" => self.name.clone())
            .set(position as f64);
    }
}

const BATCH_MAX: usize = 128;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const STALL_MIN: Duration = Duration::from_secs(30);
const SHUTDOWN_MAX: Duration = Duration::from_secs(30);
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(5);
