//! The loop of a running worker, and the task of each message.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt, stream};
use quorate_core::internal::with_sources;
use quorate_driver::handle::Publisher;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{Failure, Worker, current};
use crate::broker::{Availability, Session, Settlement};
use crate::error::{Error, Result};
use crate::handle::{WorkerEvent, WorkerStatus};
use crate::held::{Held, Rejection};
use crate::{Message, Payload, telemetry};

/// What the tasks of a running worker share.
pub(super) struct Shared<T, H> {
    worker: Worker<T>,
    handler: H,
    slots: Semaphore,
    cancelled: watch::Receiver<()>,
    publisher: Publisher<WorkerStatus, WorkerEvent>,
    /// Until when the status shows that a message waits for a newer worker.
    deferral_end: watch::Sender<Instant>,
}

impl<T: Payload, H, F> Shared<T, H>
where
    H: Fn(Message<T>) -> F + Send + Sync + 'static,
    F: Future<Output = Result<(), Failure>> + Send + 'static,
{
    pub(super) fn new(
        worker: Worker<T>,
        handler: H,
        cancelled: watch::Receiver<()>,
        publisher: Publisher<WorkerStatus, WorkerEvent>,
    ) -> Self {
        let slots = Semaphore::new(worker.concurrency);
        Self {
            worker,
            handler,
            slots,
            cancelled,
            publisher,
            deferral_end: watch::Sender::new(Instant::now()),
        }
    }

    /// Starts a task for each message until an error is not transient.
    pub(super) async fn dispatch(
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
            tracing::warn!(error = %with_sources(&error), "cannot fetch messages; retrying");
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn dispatch_session(
        self: &Arc<Self>,
        tasks: &mut JoinSet<()>,
        current: &mut Option<Arc<dyn Session>>,
    ) -> Result<std::convert::Infallible> {
        *current = None;
        let mut session = self.join(current).await?;
        // Suspects come in runs, and each would send the rest of a batch back.
        let mut is_cautious = false;
        loop {
            drop(self.slots.acquire().await);
            let max = if is_cautious { 1 } else { self.slots.available_permits() };
            let mut batch = Held::fetch(Arc::clone(&session), max).await?;
            let suspect = Held::take_suspect(&mut batch);
            is_cautious = suspect.is_some();
            if let Some(suspect) = suspect {
                tasks.spawn(Arc::clone(self).process_alone(suspect, batch));
                while tasks.join_next().await.is_some() {}
                session = self.join(current).await?;
                continue;
            }
            self.slots.forget_permits(batch.len());
            for held in batch {
                tasks.spawn(Arc::clone(self).process(held));
            }
            while tasks.try_join_next().is_some() {}
        }
    }

    async fn join(&self, current: &mut Option<Arc<dyn Session>>) -> Result<Arc<dyn Session>> {
        let session = self.worker.group.clone().join().await?;
        *current = Some(Arc::clone(&session));
        self.report(None);
        Ok(session)
    }

    /// Processes a suspect once the worker holds no other message.
    async fn process_alone(self: Arc<Self>, mut suspect: Held, others: Vec<Held>) {
        let sequence = suspect.lease.message.sequence;
        let topic = self.worker.group.topic.name();
        tracing::warn!(topic, sequence, "a message runs alone, because its last attempt had no answer");
        let releasing = suspect.release_others(others);
        let is_alone = async {
            if let Err(error) = releasing.await {
                tracing::warn!(error = %with_sources(&error), "cannot give back the fetched messages; their leases will time out");
            }
            drop(self.slots.acquire_many(self.worker.concurrency.try_into().unwrap_or(u32::MAX)).await);
        };
        let mut cancelled = self.cancelled.clone();
        let is_cancelled = tokio::select! {
            biased;
            _ = cancelled.changed() => true,
            () = keep_leased(&mut suspect) => true,
            () = is_alone => false,
        };
        if !is_cancelled {
            self.slots.forget_permits(1);
            self.process(suspect).await;
        } else if let Err(error) = suspect.settle(Settlement::Release).await {
            self.publisher.emit(WorkerEvent::Unsettled { sequence, error });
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
            Settlement::Defer(_) => "deferred",
            _ => "cancelled",
        };
        telemetry::record_handled(topic, group.name(), result);
        let is_ack = matches!(settlement, Settlement::Ack);
        let settled = if is_ack && has_acknowledged { Ok(()) } else { held.settle(settlement).await };
        if let Err(error) = settled {
            tracing::warn!(topic, group = group.name(), sequence, error = %with_sources(&error), "cannot settle a message");
            self.publisher.emit(WorkerEvent::Unsettled { sequence, error });
        } else if is_ack {
            self.publisher.emit(WorkerEvent::Acknowledged { sequence });
        }
        self.slots.add_permits(1);
    }

    async fn handle(&self, held: &mut Held) -> Settlement {
        let message = match std::panic::catch_unwind(AssertUnwindSafe(|| held.decode(&self.worker.group))) {
            Ok(Ok(message)) => message,
            Ok(Err(Rejection { settlement, reason })) => {
                if let Settlement::Defer(delay) = settlement {
                    self.report_deferral(held.lease.message.sequence, delay, reason);
                }
                return settlement;
            }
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

    fn report_deferral(&self, sequence: u64, delay: Duration, reason: String) {
        let group = &self.worker.group;
        let topic = group.topic.name();
        tracing::warn!(topic, group = group.name(), sequence, reason, "a message waits for a newer worker");
        self.update(|status| status.deferral = Some(reason.clone()));
        // A message that has not come back by then has gone to another worker.
        self.deferral_end.send_modify(|end| *end = (Instant::now() + 2 * delay).max(*end));
        self.publisher.emit(WorkerEvent::Deferred { sequence, reason });
    }

    /// Never returns.
    pub(super) async fn expire_deferrals(&self) {
        let mut ends = self.deferral_end.subscribe();
        while ends.changed().await.is_ok() {
            let mut end = *ends.borrow_and_update();
            while timeout_at(end, ends.changed()).await.is_ok() {
                end = *ends.borrow_and_update();
            }
            self.update(|status| status.deferral = None);
        }
    }

    /// Never returns.
    pub(super) async fn report_outages(&self, availability: Availability) {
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

    pub(super) async fn report_stats(&self) {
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
