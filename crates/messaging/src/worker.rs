pub(crate) mod current;
mod failure;
mod running;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use quorate_core::internal::with_sources;
use quorate_core::{Checkable, InvalidConfig};
use quorate_driver::handle::{Publisher, Task};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

pub use self::failure::Failure;
use self::running::Shared;
use crate::broker::Availability;
use crate::error::Result;
use crate::handle::{RunningWorker, WorkerEvent, WorkerStatus};
use crate::settings::{OutOfRange, in_range};
use crate::{Group, Message, Payload, Schema};

/// Runs a handler for each of a group's messages, each in its own task.
///
/// A message is acknowledged when its handler returns `Ok`, and retried with backoff if the handler fails,
/// panics or times out. The worker extends the lease while the handler runs, unless that blocks its thread:
/// use `spawn_blocking` for blocking work. If the broker confirms no extension for nine tenths of the
/// visibility timeout, the handler is cancelled, because another consumer is about to get the message.
///
/// ```
/// use std::sync::Arc;
/// use quorate_messaging::{Embedded, Failure, Queue};
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), quorate_messaging::Error> {
/// let ports = Queue::<String>::attach(Arc::new(Embedded::memory()), "ports").await?;
/// ports.send("eighty".to_owned()).await?;
///
/// let shutdown = tokio::time::sleep(std::time::Duration::from_secs(1));
/// ports.worker().concurrency(4).run(shutdown, |message| async move {
///     let port: u16 = message.body.parse().map_err(Failure::permanent_from)?;
///     println!("checking port {port}");
///     Ok(())
/// }).await?;
/// assert_eq!(ports.group().stats().await?.dead_letters, 1);
/// # Ok(())
/// # }
/// ```
///
/// A message from a newer program [waits for a newer worker](crate::Consumer#messages-that-do-not-decode).
///
/// # A message that crashes its worker
///
/// A crash ends an attempt of each message that the worker held, and the broker cannot tell which one caused it. So
/// a message whose previous attempt had no answer runs alone, from its third attempt on, or on its second if that is
/// the last. The worker gives back the messages that it has not started, waits for the running ones, and fetches no
/// others until that message is settled.
///
/// A message that crashes each worker therefore reaches the dead-letter queue alone, and costs the others at most
/// two attempts. That needs a [`deliveries_max`](crate::settings::GroupConfig::deliveries_max) above 1. Other
/// workers in the same process do not pause.
#[derive(Debug)]
#[must_use = "a worker does nothing until it is run"]
pub struct Worker<T> {
    group: Group<T>,
    concurrency: usize,
    handler_timeout: Duration,
    shutdown_timeout: Duration,
}

impl<T: Payload> Worker<T> {
    pub(crate) fn new(group: Group<T>) -> Self {
        let handler_timeout = Duration::from_secs(900);
        let shutdown_timeout = Duration::from_secs(30);
        Self { group, concurrency: 1, handler_timeout, shutdown_timeout }
    }

    /// The most handlers that run at once: 1 to 1 million. Default: 1.
    pub fn concurrency(self, concurrency: usize) -> Self {
        Self { concurrency, ..self }
    }

    /// As [`Consumer::schema`](crate::Consumer::schema).
    pub fn schema(mut self, schema: Schema) -> Self {
        self.group.schema = schema;
        self
    }

    /// As [`Consumer::retry_undecodable`](crate::Consumer::retry_undecodable).
    pub fn retry_undecodable(mut self, delay: Duration) -> Self {
        self.group.undecodable_delay = Some(delay);
        self
    }

    /// How long a handler may run before it is cancelled and counts as failed: above zero. Default: 15
    /// minutes.
    pub fn handler_timeout(self, handler_timeout: Duration) -> Self {
        Self { handler_timeout, ..self }
    }

    /// How long running handlers may continue after shutdown starts. They are then cancelled, and their
    /// messages are given back without using up an attempt. The worker waits half a second more for the
    /// broker to confirm that, and then returns anyway. Default: 30 s.
    pub fn shutdown_timeout(self, shutdown_timeout: Duration) -> Self {
        Self { shutdown_timeout, ..self }
    }

    /// Processes messages until `shutdown` completes, then waits for the running handlers. It retries while
    /// the broker is unavailable.
    ///
    /// Dropping this future cancels the handlers. Their messages are delivered again after the visibility
    /// timeout.
    ///
    /// # Errors
    /// [`Error::Invalid`](crate::Error::Invalid) for a bad setting, or an error of the broker that is not
    /// [transient](crate::Error::is_transient).
    pub async fn run<H, F>(self, shutdown: impl Future, handler: H) -> Result<()>
    where
        H: Fn(Message<T>) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        self.check_ranges().map_err(OutOfRange::into_error)?;
        // Nobody can ask for its health, so it sends no probes.
        self.serve(shutdown, handler, Publisher::new(WorkerStatus::default()), stream::empty().boxed()).await
    }

    /// Like [`run`](Self::run), but in the background until the returned [`Handle`](crate::Handle) is shut
    /// down or dropped.
    ///
    /// # Errors
    /// [`Error::Invalid`](crate::Error::Invalid) for a bad setting.
    ///
    /// # Panics
    /// Outside a Tokio runtime.
    pub fn start<H, F>(self, handler: H) -> Result<RunningWorker>
    where
        H: Fn(Message<T>) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        self.check_ranges().map_err(OutOfRange::into_error)?;
        let publisher = Publisher::new(WorkerStatus::default());
        let observer = publisher.observer();
        let availability = self.group.topic.availability();
        let task = Task::spawn(|shutdown| async move {
            self.serve(shutdown.requested(), handler, publisher, availability).await
        });
        Ok(RunningWorker { observer, task })
    }

    fn check_ranges(&self) -> Result<(), OutOfRange> {
        in_range("concurrency", self.concurrency, 1..=1_000_000)?;
        in_range("handler_timeout", self.handler_timeout, Duration::from_nanos(1)..=Duration::MAX)
    }

    async fn serve<H, F>(
        self,
        shutdown: impl Future,
        handler: H,
        publisher: Publisher<WorkerStatus, WorkerEvent>,
        availability: Availability,
    ) -> Result<()>
    where
        H: Fn(Message<T>) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        let (cancel, cancelled) = watch::channel(());
        let shutdown_timeout = self.shutdown_timeout;
        let shared = Arc::new(Shared::new(self, handler, cancelled, publisher));
        let mut tasks = JoinSet::new();
        let mut session = None;
        let result = tokio::select! {
            biased;
            _ = shutdown => Ok(()),
            error = shared.dispatch(&mut tasks, &mut session) => Err(error),
            () = shared.report_outages(availability) => Ok(()),
            () = shared.expire_deferrals() => Ok(()),
            () = shared.report_stats(), if cfg!(feature = "metrics") => Ok(()),
        };
        let drain = async {
            let Some(session) = session else { return };
            if let Err(error) = session.drain().await {
                tracing::warn!(error = %with_sources(&error), "cannot give back the fetched messages; their leases will time out");
            }
        };
        let mut finished = pin!(futures_util::future::join(drain, tasks.join_all()));
        if timeout(shutdown_timeout, &mut finished).await.is_err() {
            drop(cancel);
            if timeout(RELEASE_TIMEOUT, finished).await.is_err() {
                tracing::warn!("shut down before all messages were settled; their leases will time out");
            }
        }
        result
    }
}

impl<T: Payload> Checkable for Worker<T> {
    fn check(&self) -> Result<(), InvalidConfig> {
        self.check_ranges().map_err(OutOfRange::into_invalid_config)
    }
}

const RELEASE_TIMEOUT: Duration = Duration::from_millis(500);
