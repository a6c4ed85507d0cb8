//! The task that feeds a projection.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::{Backoff, Jitter, Rng};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;

use super::Projection;
use super::versions::Versions;
use crate::{Error, EventStore};

/// Keeps a [`Projection`] up to date with a store, on a Tokio task. Dropping it or closing the store stops the task.
///
/// It never skips a commit: a missing one is [`Error::Corrupt`]. After an error it logs a warning and tries again, with
/// pauses of up to 5 s.
#[derive(Debug)]
#[must_use = "the projection stops when this is dropped"]
#[doc(alias("subscription", "catch-up subscription"))]
pub struct Projector {
    store: EventStore,
    status: watch::Receiver<Status>,
    rebuilds: mpsc::Sender<Rebuild>,
    task: JoinHandle<()>,
}

#[derive(Debug, Default)]
struct Status {
    position: u64,
    error: Option<Error>,
}

type Rebuild = oneshot::Sender<Result<(), Error>>;

impl Projector {
    /// Starts from the projection's checkpoint.
    ///
    /// # Panics
    /// Outside a Tokio runtime.
    pub fn start(store: &EventStore, projection: impl Projection) -> Self {
        let ((sender, status), (rebuilds, requests)) = (watch::channel(Status::default()), mpsc::channel(1));
        let task = Task { store: store.clone(), projection, status: sender, versions: Versions::default() };
        let task = tokio::spawn(task.run(requests));
        Self { store: store.clone(), status, rebuilds, task }
    }

    /// The position of the last applied commit. It is 0 until the checkpoint has been checked against the store.
    pub fn position(&self) -> u64 {
        self.status.borrow().position
    }

    /// The error that holds the projection up, if any.
    pub fn error(&self) -> Option<Error> {
        match self.status.has_changed() {
            Ok(_) => self.status.borrow().error.clone(),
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
        let mut status = self.status.clone();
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

    /// Empties the view, and returns while it is being filled again from the first commit. Queries see a partial view
    /// until it has [caught up](Self::catch_up). A rebuild that is interrupted continues on the next start.
    ///
    /// # Errors
    /// That of [`Projection::reset`], or [`Error::Stopped`].
    #[doc(alias("replay"))]
    pub async fn rebuild(&self) -> Result<(), Error> {
        let (reply, result) = oneshot::channel();
        self.rebuilds.send(reply).await.map_err(|_| Error::Stopped)?;
        result.await.map_err(|_| Error::Stopped)?
    }

    /// Lets the current batch finish, then stops the task and drops the projection.
    pub async fn shutdown(mut self) {
        // The task ends when the channel closes.
        self.rebuilds = mpsc::channel(1).0;
        let _ = (&mut self.task).await;
    }
}

impl Drop for Projector {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Task<P> {
    store: EventStore,
    projection: P,
    status: watch::Sender<Status>,
    versions: Versions,
}

impl<P: Projection> Task<P> {
    async fn run(mut self, mut rebuilds: mpsc::Receiver<Rebuild>) {
        let mut changes = self.store.changes();
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX, Jitter::None, Rng::from_seed(0));
        let mut limit = BATCH_MAX;
        loop {
            changes.mark_unchanged();
            let step = self.step(limit).await;
            // Smaller batches after an error bring the view up to the commit that causes it.
            limit = if step.is_ok() { BATCH_MAX.min(limit * 2) } else { 1 };
            self.status.send_modify(|status| status.error = step.clone().err());
            let pause = match &step {
                Ok(applied) => {
                    backoff.reset();
                    (*applied == 0).then_some(POLL_INTERVAL)
                }
                // An orderly shutdown needs no warning.
                Err(Error::Closed) => Some(PAUSE_MAX),
                Err(error) => {
                    tracing::warn!(projection = std::any::type_name::<P>(), %error, "a projection failed; retrying");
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
                () = self.store.closed() => return,
                request = rebuilds.recv() => {
                    let Some(reply) = request else { return };
                    self.status.send_replace(Status::default());
                    self.versions = Versions::default();
                    let _ = reply.send(self.projection.reset().await);
                }
                Ok(()) = changes.changed(), if matches!(step, Ok(0)) => {}
                () = wait => {}
            }
        }
    }

    /// Applies one batch and returns its length.
    async fn step(&mut self, limit: usize) -> Result<usize, Error> {
        let checkpoint = self.projection.checkpoint().await?;
        let commits = self.store.read_after(checkpoint, limit).await;
        if matches!(commits, Err(Error::Diverged { .. })) {
            // The view's position says nothing about this store's commits.
            self.report(0);
        }
        let commits = commits?;
        self.report(checkpoint.position());
        if !commits.is_empty() {
            self.versions.check(&self.store, &commits).await?;
            self.projection.apply(checkpoint, &commits).await?;
            let applied = self.projection.checkpoint().await?;
            self.report(applied.position());
        }
        Ok(commits.len())
    }

    fn report(&self, position: u64) {
        self.status.send_modify(|status| status.position = position);
    }
}

const BATCH_MAX: usize = 128;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(5);
