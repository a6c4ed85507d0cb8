pub(crate) mod current;

use std::any::Any;
use std::fmt::Display;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt, stream};
use quorate_core::{Checkable, InvalidConfig};
use quorate_driver::handle::{Publisher, Task};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::broker::{Availability, Session, Settlement};
use crate::consumer::Held;
use crate::error::{BoxError, Error, Result, with_sources};
use crate::handle::{RunningWorker, WorkerEvent, WorkerStatus};
use crate::settings::{OutOfRange, in_range};
use crate::{Group, Message, Payload, Schema, telemetry};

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

    /// As [`Consumer::retry_undecodable`](crate::Consumer::retry_undecodable). Use it if you deploy by
    /// rolling upgrades.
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
    /// [`Error::Invalid`] for a bad setting, or an error of the broker that is not
    /// [transient](Error::is_transient).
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
    /// [`Error::Invalid`] for a bad setting.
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
        let slots = Semaphore::new(self.concurrency);
        let shared = Arc::new(Shared { slots, worker: self, handler, cancelled, publisher });
        let mut tasks = JoinSet::new();
        let mut session = None;
        let result = tokio::select! {
            biased;
            _ = shutdown => Ok(()),
            error = shared.dispatch(&mut tasks, &mut session) => Err(error),
            () = shared.report_outages(availability) => Ok(()),
            () = shared.report_stats(), if cfg!(feature = "metrics") => Ok(()),
        };
        let drain = async {
            let Some(session) = session else { return };
            if let Err(error) = session.drain().await {
                tracing::warn!(%error, "cannot give back the fetched messages; their leases will time out");
            }
        };
        let mut finished = pin!(futures_util::future::join(drain, tasks.join_all()));
        if timeout(shared.worker.shutdown_timeout, &mut finished).await.is_err() {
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

/// Why a handler failed. `?` converts any error to a failure that is retried with the group's backoff.
///
/// The reason of a failure from an error includes the error's sources, as in "error sending request:
/// connection refused". A dead letter keeps the first 512 bytes.
#[derive(Debug)]
pub struct Failure(Settlement);

impl Failure {
    /// A failure that a retry cannot fix. The message goes to the dead-letter queue. For an error, use
    /// [`permanent_from`](Self::permanent_from), which keeps its sources.
    pub fn permanent(reason: impl Display) -> Self {
        Self(Settlement::DeadLetter(reason.to_string()))
    }

    /// Like [`permanent`](Self::permanent), with an error and its sources as the reason.
    pub fn permanent_from(error: impl Into<BoxError>) -> Self {
        Self::permanent(with_sources(&*error.into()))
    }

    /// Like [`retry_after`](Self::retry_after), with an error and its sources as the reason.
    pub fn retry_after_from(delay: Duration, error: impl Into<BoxError>) -> Self {
        Self::retry_after(delay, with_sources(&*error.into()))
    }

    /// A failure that is retried after `delay`, unless the delivery limit is reached. For an error, use
    /// [`retry_after_from`](Self::retry_after_from), which keeps its sources.
    pub fn retry_after(delay: Duration, reason: impl Display) -> Self {
        Self(Settlement::Nack { delay: Some(delay), reason: reason.to_string() })
    }
}

impl<E: Into<BoxError>> From<E> for Failure {
    fn from(error: E) -> Self {
        Self(Settlement::Nack { delay: None, reason: with_sources(&*error.into()) })
    }
}

/// What the tasks of a running worker share.
struct Shared<T, H> {
    worker: Worker<T>,
    handler: H,
    slots: Semaphore,
    cancelled: watch::Receiver<()>,
    publisher: Publisher<WorkerStatus, WorkerEvent>,
}

impl<T: Payload, H, F> Shared<T, H>
where
    H: Fn(Message<T>) -> F + Send + Sync + 'static,
    F: Future<Output = Result<(), Failure>> + Send + 'static,
{
    /// Starts a task for each message until an error is not transient.
    async fn dispatch(
        self: &Arc<Self>,
        tasks: &mut JoinSet<()>,
        current: &mut Option<Arc<dyn Session>>,
    ) -> Error {
        loop {
            let Err(error) = self.dispatch_session(tasks, current).await;
            self.report(Some(error.clone()));
            if !error.is_transient() {
                return error;
            }
            tracing::warn!(%error, "cannot fetch messages; retrying");
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn dispatch_session(
        self: &Arc<Self>,
        tasks: &mut JoinSet<()>,
        current: &mut Option<Arc<dyn Session>>,
    ) -> Result<std::convert::Infallible> {
        *current = None;
        let session = current.insert(self.worker.group.clone().join().await?);
        self.report(None);
        loop {
            drop(self.slots.acquire().await);
            let batch = Held::fetch(Arc::clone(session), self.slots.available_permits()).await?;
            self.slots.forget_permits(batch.len());
            for held in batch {
                tasks.spawn(Arc::clone(self).process(held));
            }
            while tasks.try_join_next().is_some() {}
        }
    }

    async fn process(self: Arc<Self>, mut held: Held) {
        let group = &self.worker.group;
        let topic = group.topic.name();
        let sequence = held.lease.message.sequence;
        let handling = async |held| (self.handle(held).await, current::is_acknowledging());
        let (settlement, has_acknowledged) =
            current::Current::of(&held.lease, self.worker.handler_timeout).scope(handling(&mut held)).await;
        let result = match &settlement {
            Settlement::Ack => "ok",
            Settlement::Nack { reason, .. } | Settlement::DeadLetter(reason) => {
                tracing::warn!(topic, group = group.name(), sequence, reason, "a message failed");
                self.publisher.emit(WorkerEvent::Failed { sequence, reason: reason.clone() });
                "failed"
            }
            _ => "cancelled",
        };
        telemetry::record_handled(topic, group.name(), result);
        let is_ack = matches!(settlement, Settlement::Ack);
        let settled = if is_ack && has_acknowledged { Ok(()) } else { held.settle(settlement).await };
        if let Err(error) = settled {
            tracing::warn!(topic, group = group.name(), sequence, %error, "cannot settle a message");
            self.publisher.emit(WorkerEvent::Unsettled { sequence, error });
        } else if is_ack {
            self.publisher.emit(WorkerEvent::Acknowledged { sequence });
        }
        self.slots.add_permits(1);
    }

    async fn handle(&self, held: &mut Held) -> Settlement {
        let message = match std::panic::catch_unwind(AssertUnwindSafe(|| held.decode(&self.worker.group))) {
            Ok(Ok(message)) => message,
            Ok(Err(rejection)) => return rejection,
            Err(panic) => return Failure::permanent(describe_panic("decoder", &*panic)).0,
        };
        let handling = AssertUnwindSafe(async { (self.handler)(message).await }).catch_unwind();
        let mut cancelled = self.cancelled.clone();
        let lease_ends = async {
            keep_leased(held).await;
            if current::is_acknowledging() {
                std::future::pending().await
            }
        };
        tokio::select! {
            biased;
            // It comes first, so that a handler takes no further step after a stall that outlasted its lease.
            () = lease_ends => Failure::retry_after(Duration::ZERO, "the lease could not be extended").0,
            result = timeout(self.worker.handler_timeout, handling) => match result {
                Ok(Ok(Ok(()))) => Settlement::Ack,
                Ok(Ok(Err(failure))) => failure.0,
                Ok(Err(panic)) => Failure::from(describe_panic("handler", &*panic)).0,
                Err(_) => Failure::from("the handler exceeded `handler_timeout`").0,
            },
            _ = cancelled.changed() => Settlement::Release,
        }
    }

    fn report(&self, error: Option<Error>) {
        self.update(|status| (status.is_joined, status.error) = (error.is_none(), error));
    }

    /// Never returns.
    async fn report_outages(&self, availability: Availability) {
        let mut availability = availability.chain(stream::pending());
        let mut is_out = false;
        while let Some(result) = availability.next().await {
            if std::mem::replace(&mut is_out, result.is_err()) != is_out {
                self.update(|status| status.outage = result.err());
            }
        }
    }

    /// Changes the status, and emits an event if that begins or ends an outage.
    fn update(&self, change: impl FnOnce(&mut WorkerStatus)) {
        let outage = |status: &WorkerStatus| status.outage.clone().or(status.error.clone());
        let mut event = None;
        self.publisher.update_status(|status| {
            let before = outage(status);
            change(status);
            event = match (before, outage(status)) {
                // Any other error of a fetch stops the worker.
                (None, Some(error)) if status.error.as_ref().is_none_or(Error::is_transient) => {
                    Some(WorkerEvent::Unavailable(error))
                }
                (Some(_), None) => Some(WorkerEvent::Recovered),
                _ => None,
            };
            true
        });
        event.into_iter().for_each(|event| self.publisher.emit(event));
    }

    async fn report_stats(&self) {
        let mut previous = Duration::ZERO;
        loop {
            let start = Instant::now();
            // A failure also shows in the fetches, which report it.
            let _ = self.worker.group.stats().await;
            let _ = self.worker.group.oldest_age().await;
            let took = start.elapsed();
            sleep(stats_pause(std::mem::replace(&mut previous, took), took)).await;
        }
    }
}

/// Extends a lease until it is lost or about to end.
async fn keep_leased(held: &mut Held) {
    let mut pause = held.until_tenths(3);
    loop {
        sleep(pause).await;
        let left = held.until_tenths(9);
        if left.is_zero() {
            return;
        }
        pause = match timeout(left, held.settle(Settlement::Extend)).await {
            Err(_) | Ok(Err(Error::LeaseLost { .. })) => return,
            Ok(Err(_)) => (held.lease.timeout / 10).min(held.until_tenths(9)),
            Ok(Ok(())) => held.until_tenths(3),
        };
    }
}

/// Some brokers count a backlog by reading it. One slow round may be an outage instead, and so may two.
fn stats_pause(previous: Duration, latest: Duration) -> Duration {
    previous.min(latest).saturating_mul(STATS_PAUSE_FACTOR).clamp(STATS_PERIOD, STATS_PAUSE_MAX)
}

fn describe_panic(what: &str, panic: &(dyn Any + Send)) -> String {
    match panic.downcast_ref::<&str>().copied().or(panic.downcast_ref::<String>().map(String::as_str)) {
        Some(text) => format!("the {what} panicked: {text}"),
        None => format!("the {what} panicked"),
    }
}

const RELEASE_TIMEOUT: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
const STATS_PERIOD: Duration = Duration::from_secs(5);
const STATS_PAUSE_FACTOR: u32 = 100;
const STATS_PAUSE_MAX: Duration = Duration::from_secs(120);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_slow_statistics_lengthen_their_pause() {
        let pause =
            |previous, latest| stats_pause(Duration::from_millis(previous), Duration::from_millis(latest));
        let pauses =
            [pause(1, 1), pause(1, 30_000), pause(30_000, 1), pause(300, 400), pause(30_000, 30_000)];
        assert_eq!(pauses.map(|pause| pause.as_secs()), [5, 5, 5, 30, 120]);
    }
}
