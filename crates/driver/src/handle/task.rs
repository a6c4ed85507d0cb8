use std::error::Error;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quorate_core::internal::with_sources;
use tokio::sync::watch;

use super::{Stop, Unhealthy, running};
use crate::error::panic_message;
use crate::simulation::in_order;

/// A Tokio task that stops as a [`Driver`](crate::Driver) does, for background work that is not a sans-IO
/// core.
///
/// Dropping it starts a [`shutdown`](Self::shutdown). Share it in an `Arc`.
#[derive(Debug)]
#[must_use = "dropping a task shuts it down"]
pub struct Task {
    is_stopping: watch::Sender<bool>,
    stopped: watch::Receiver<Option<Stop>>,
}

impl Task {
    /// Spawns the future that `work` returns. It must end soon after the signal. An `Ok` is reported as a
    /// shutdown.
    ///
    /// # Panics
    ///
    /// Panics outside a Tokio runtime.
    pub fn spawn<F, E>(work: impl FnOnce(ShutdownSignal) -> F) -> Self
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: Error + Send + Sync + 'static,
    {
        let (is_stopping, signal) = watch::channel(false);
        let work = work(ShutdownSignal(signal)).map(stop_of);
        Self::spawn_boxed(is_stopping, Box::pin(work))
    }

    /// It is not generic, because Tokio's task code is compiled again for each type of future.
    fn spawn_boxed(is_stopping: watch::Sender<bool>, work: BoxFuture<'static, Stop>) -> Self {
        let (report, stopped) = watch::channel(None);
        let work = AssertUnwindSafe(work).catch_unwind();
        tokio::spawn(async move {
            // A statement of its own, so that the work's resources are released before the stop is reported.
            let result = work.await;
            let stop = result.unwrap_or_else(|payload| Stop::Panic(panic_message(&*payload)));
            report.send_replace(Some(stop));
        });
        Self { is_stopping, stopped }
    }

    /// Signals the work, and waits as [`stopped`](Self::stopped) does. Once polled, the signal stays set.
    pub async fn shutdown(&self) -> Stop {
        self.is_stopping.send_replace(true);
        self.stopped().await
    }

    /// Waits until the work has ended and been dropped, and returns the reason. It is cancel safe.
    pub async fn stopped(&self) -> Stop {
        let mut stopped = self.stopped.clone();
        let reason = in_order(stopped.wait_for(Option::is_some)).await.ok().and_then(|reason| reason.clone());
        reason.unwrap_or(Stop::Runtime)
    }

    /// Checks that the work is running.
    ///
    /// # Errors
    ///
    /// It has stopped or is stopping.
    pub fn health(&self) -> Result<(), Unhealthy> {
        let is_dropped = self.stopped.has_changed().is_err();
        let reason = self.stopped.borrow().clone().or(is_dropped.then_some(Stop::Runtime));
        let reason = reason.map(|stop| with_sources(&stop));
        running(reason.as_ref(), *self.is_stopping.borrow())
    }
}

/// Tells the work of a [`Task`] to end.
#[derive(Clone, Debug)]
pub struct ShutdownSignal(watch::Receiver<bool>);

impl ShutdownSignal {
    /// Waits until the task is shut down or dropped. It is cancel safe.
    pub async fn requested(&self) {
        let _ = in_order(self.0.clone().wait_for(|is_stopping| *is_stopping)).await;
    }

    /// Whether the task has been shut down or dropped.
    pub fn is_requested(&self) -> bool {
        *self.0.borrow() || self.0.has_changed().is_err()
    }
}

fn stop_of<E: Error + Send + Sync + 'static>(result: Result<(), E>) -> Stop {
    match result {
        Ok(()) => Stop::Shutdown,
        Err(error) => Stop::Failed(Arc::new(error)),
    }
}
