//! The in-process broker: one state machine over a store in memory or on disk.

mod dead_letters;
mod dedup;
mod engine;
mod format;
mod group;
mod journal;
mod messages;
mod pending;
#[cfg(feature = "wal")]
mod salvage;
mod sparse;
mod state;
mod store;
mod topic;
mod topics;
#[cfg(feature = "wal")]
mod wal;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use async_trait::async_trait;
use quorate_core::internal::with_sources;
use quorate_driver::handle::{Events, Handle, Observer, Publisher, Stop, Task, Unhealthy, Watch};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

use self::engine::{Engine, Names, Request};
use self::group::Receipt;
#[cfg(feature = "wal")]
pub use self::salvage::{Loss, SalvageReport};
use self::state::State;
use self::store::MemoryStore;
use crate::broker::{
    Availability, DeadLetter, Due, Lease, Published, Resolution, Session, Settlement, Stats,
};
use crate::error::{Error, Result};
use crate::handle::{BrokerEvent, BrokerStatus};
use crate::settings::{GroupConfig, TopicConfig};
use crate::{Broker, Message, handover};

/// A [`Broker`] inside this process, in memory or on a write-ahead log. Clones share it.
///
/// A durable broker answers a call after its changes are synced to disk. Concurrent calls share one sync.
/// After an I/O error, every call fails with [`Error::Storage`] until the broker is closed and opened again.
///
/// It runs as a task on the current Tokio runtime, until it is [closed](Self::close) or all its handles are
/// dropped. As a [`Handle`], it is unhealthy while its disk is full, and an I/O error stops it. An idle
/// broker checks every 5 s that its files have not been deleted.
#[derive(Clone, Debug)]
pub struct Embedded {
    /// `None` asks the task to close.
    requests: mpsc::Sender<Option<Request>>,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    task: Task,
    observer: Observer<BrokerStatus, BrokerEvent>,
    /// Whether the application has closed the broker, as opposed to an error stopping it.
    is_closed: AtomicBool,
}

impl Embedded {
    /// A broker whose messages end with the process.
    ///
    /// # Panics
    /// Outside a Tokio runtime.
    pub fn memory() -> Self {
        let engine = Engine::recover(Box::<MemoryStore>::default(), unix_millis())
            .expect("an empty store has nothing to read");
        Self::start(engine, Steps::Inline, false)
    }

    /// Completes the calls in progress, stops the broker and unlocks its directory. Later calls and waiting
    /// consumers get [`Error::Closed`].
    ///
    /// # Errors
    /// [`Error::Storage`] or [`Error::DiskFull`] if the last changes are not stored. The broker stops anyway.
    pub async fn close(&self) -> Result<()> {
        match self.shutdown().await {
            Stop::Shutdown => Ok(()),
            Stop::Failed(error) => Err(error.downcast_ref().cloned().unwrap_or_else(interrupted)),
            _ => Err(interrupted()),
        }
    }

    fn start(engine: Engine, steps: Steps, checks_store: bool) -> Self {
        let (requests, inbox) = mpsc::channel(REQUESTS_MAX);
        let publisher = Publisher::new(BrokerStatus::default());
        let observer = publisher.observer();
        // The inbox carries the shutdown, so that it follows the calls in progress.
        let task = Task::spawn(|_| run(Box::new(engine), inbox, steps, checks_store, publisher));
        Self { requests, shared: Arc::new(Shared { task, observer, is_closed: false.into() }) }
    }

    async fn submit(&self, request: Request) -> Result<()> {
        self.requests.send(Some(request)).await.map_err(|_| {
            let is_closed = self.shared.is_closed.load(Ordering::Relaxed);
            self.status().error.filter(|_| !is_closed).unwrap_or(Error::Closed)
        })
    }

    async fn call<T: Send + 'static>(
        &self,
        operation: impl FnOnce(&mut State) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (responder, response) = oneshot::channel();
        self.submit(Box::new(move |engine| engine.call(operation, responder))).await?;
        response.await.map_err(|_| interrupted())?
    }

    async fn call_group<T: Send + 'static>(
        &self,
        topic: &str,
        group: &str,
        operation: impl FnOnce(&mut State, &str, &str) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let topic = topic.to_owned();
        let group = group.to_owned();
        self.call(move |state| operation(state, &topic, &group)).await
    }
}

impl Handle for Embedded {
    type Status = BrokerStatus;
    type Event = BrokerEvent;

    fn status(&self) -> BrokerStatus {
        self.shared.observer.status()
    }

    fn watch(&self) -> Watch<BrokerStatus> {
        self.shared.observer.watch()
    }

    fn events(&self) -> Events<BrokerEvent> {
        self.shared.observer.events()
    }

    fn health(&self) -> Result<(), Unhealthy> {
        self.shared.task.health()?;
        match self.status() {
            BrokerStatus { error: Some(error), .. } => Err(Unhealthy::stopped(with_sources(&error))),
            BrokerStatus { is_disk_full: true, .. } => Err(Unhealthy::new("the broker's disk is full")),
            _ => Ok(()),
        }
    }

    async fn shutdown(&self) -> Stop {
        self.shared.is_closed.store(true, Ordering::Relaxed);
        if let Err(TrySendError::Full(_)) = self.requests.try_send(None) {
            // A task of its own, so that the shutdown continues if this future is dropped.
            let requests = self.requests.clone();
            match tokio::runtime::Handle::try_current() {
                Ok(runtime) => drop(runtime.spawn(async move { _ = requests.send(None).await })),
                Err(_) => _ = requests.send(None).await,
            }
        }
        self.shared.task.shutdown().await
    }

    async fn stopped(&self) -> Stop {
        self.shared.task.stopped().await
    }
}

#[async_trait]
impl Broker for Embedded {
    async fn create_topic(&self, topic: &str, config: &TopicConfig) -> Result<()> {
        let topic = topic.to_owned();
        let config = config.clone();
        self.call(move |state| state.create_topic(&topic, config)).await
    }

    async fn delete_topic(&self, topic: &str) -> Result<()> {
        let topic = topic.to_owned();
        self.call(move |state| state.delete_topic(&topic)).await
    }

    async fn create_group(&self, topic: &str, group: &str, config: &GroupConfig) -> Result<()> {
        let config = config.clone();
        self.call_group(topic, group, |state, topic, group| state.create_group(topic, group, config)).await
    }

    async fn delete_group(&self, topic: &str, group: &str) -> Result<()> {
        self.call_group(topic, group, State::delete_group).await
    }

    async fn publish(&self, topic: &str, message: Message) -> Result<Published> {
        let topic = topic.to_owned();
        self.call(move |state| state.publish(&topic, &message, None)).await
    }

    async fn publish_delayed(&self, topic: &str, message: Message, due: Due) -> Result<Published> {
        let topic = topic.to_owned();
        let due = Some((due, wall_clock()));
        self.call(move |state| state.publish(&topic, &message, due)).await
    }

    async fn consume(&self, topic: &str, group: &str) -> Result<Arc<dyn Session>> {
        self.stats(topic, group).await?;
        Ok(Arc::new(EmbeddedSession {
            broker: self.clone(),
            names: Arc::new((topic.to_owned(), group.to_owned())),
        }))
    }

    fn availability(&self, _topic: &str) -> Availability {
        let broker = self.clone();
        Box::pin(futures_util::stream::once(async move {
            broker.stopped().await;
            Err(broker.status().error.unwrap_or(Error::Closed))
        }))
    }

    async fn dead_letters(
        &self,
        topic: &str,
        group: &str,
        after: u64,
        max: usize,
    ) -> Result<Vec<DeadLetter>> {
        self.call_group(topic, group, move |state, topic, group| state.dead_letters(topic, group, after, max))
            .await
    }

    async fn resolve(&self, topic: &str, group: &str, id: u64, resolution: Resolution) -> Result<()> {
        self.call_group(topic, group, move |state, topic, group| state.resolve(topic, group, id, resolution))
            .await
    }

    async fn stats(&self, topic: &str, group: &str) -> Result<Stats> {
        self.call_group(topic, group, State::stats).await
    }

    async fn list(&self, topic: &str, group: &str, after: u64, max: usize) -> Result<Vec<Message>> {
        self.call_group(topic, group, move |state, topic, group| state.list(topic, group, after, max)).await
    }

    async fn oldest_age(&self, topic: &str, group: &str) -> Result<Option<Duration>> {
        self.call_group(topic, group, State::oldest_age).await
    }

    async fn purge(&self, topic: &str, group: &str) -> Result<u64> {
        self.call_group(topic, group, State::purge).await
    }

    async fn resolve_all(&self, topic: &str, group: &str, resolution: Resolution) -> Result<u64> {
        let mut resolved = 0;
        let mut end = None;
        loop {
            let batch = move |state: &mut State, topic: &str, group: &str| {
                state.resolve_batch(topic, group, end, resolution)
            };
            match self.call_group(topic, group, batch).await? {
                (0, _) => return Ok(resolved),
                (count, next) => (resolved, end) = (resolved + count, Some(next)),
            }
        }
    }

    async fn topic_config(&self, topic: &str) -> Result<TopicConfig> {
        let topic = topic.to_owned();
        self.call(move |state| state.topic_config(&topic)).await
    }

    async fn group_config(&self, topic: &str, group: &str) -> Result<GroupConfig> {
        self.call_group(topic, group, State::group_config).await
    }

    async fn ensure_topic(&self, topic: &str, config: &TopicConfig) -> Result<TopicConfig> {
        let topic = topic.to_owned();
        let config = config.clone();
        self.call(move |state| {
            state
                .topic_config(&topic)
                .or_else(|_| state.create_topic(&topic, config.clone()).map(|()| config))
        })
        .await
    }

    async fn ensure_group(&self, topic: &str, group: &str, config: &GroupConfig) -> Result<GroupConfig> {
        let config = config.clone();
        self.call_group(topic, group, |state, topic, group| {
            if let Ok(stored) = state.group_config(topic, group) {
                return Ok(stored);
            }
            state.create_group(topic, group, config)?;
            state.group_config(topic, group)
        })
        .await
    }
}

struct EmbeddedSession {
    broker: Embedded,
    names: Names,
}

#[async_trait]
impl Session for EmbeddedSession {
    async fn fetch(&self, max: usize) -> Result<Vec<Lease>> {
        let names = Arc::clone(&self.names);
        let (responder, response) = oneshot::channel();
        self.broker.submit(Box::new(move |engine| engine.fetch(names, max.max(1), responder))).await?;
        let give_back = |leases: Vec<Lease>| {
            let broker = self.broker.clone();
            let names = Arc::clone(&self.names);
            handover::detach(leases.first().map_or(Duration::ZERO, |lease| lease.timeout), async move {
                broker.submit(Box::new(move |engine| engine.release(&names, &leases))).await
            });
        };
        handover::receive(response, give_back).await
    }

    async fn settle(&self, lease: &Lease, settlement: Settlement) -> Result<()> {
        let names = Arc::clone(&self.names);
        let receipt = Receipt::of(lease);
        self.broker.call(move |state| state.settle(&names.0, &names.1, receipt, &settlement)).await
    }
}

/// Where the engine's steps run.
#[derive(Clone, Copy)]
enum Steps {
    Inline,
    #[cfg(feature = "wal")]
    Blocking,
}

impl Steps {
    async fn run<T: Send + 'static>(self, step: impl FnOnce() -> T + Send + 'static) -> Result<T> {
        match self {
            Self::Inline => Ok(step()),
            #[cfg(feature = "wal")]
            Self::Blocking => tokio::task::spawn_blocking(step).await.map_err(Error::storage),
        }
    }
}

async fn run(
    mut engine: Box<Engine>,
    mut inbox: mpsc::Receiver<Option<Request>>,
    steps: Steps,
    checks_store: bool,
    publisher: Publisher<BrokerStatus, BrokerEvent>,
) -> Result<()> {
    let started = Instant::now();
    let epoch = engine.now();
    let mut batch = Vec::new();
    let mut is_disk_full = false;
    let mut check_due = std::pin::pin!(sleep_until(started + CHECK_INTERVAL));
    loop {
        let timer = engine.next_timer();
        // A long wait is cut short, so that no stored time can overflow the clock.
        let due = timer.unwrap_or(0).min(engine.now() + WAIT_MILLIS_MAX).saturating_sub(epoch);
        tokio::select! {
            biased;
            () = &mut check_due, if checks_store => {
                check_due.as_mut().reset(Instant::now() + CHECK_INTERVAL);
                batch.push(Some(Box::new(Engine::check_store) as Request));
            }
            count = inbox.recv_many(&mut batch, REQUESTS_MAX) => if count == 0 { break },
            () = sleep_until(started + Duration::from_millis(due)), if timer.is_some() => {}
        }
        if batch.iter().any(Option::is_none) {
            inbox.close();
        }
        let now = epoch + millis(started.elapsed());
        let requests = batch.drain(..).flatten().collect();
        let step = move || {
            engine.step(now, requests);
            engine
        };
        engine = steps.run(step).await?;
        // A caller that gets an error must find it in the status. Answering can fail too.
        report(&engine, &publisher, &mut is_disk_full);
        engine.answer();
        if engine.failure().is_some() {
            report(&engine, &publisher, &mut is_disk_full);
            inbox.close();
        }
        // Many of the callers are about to call again. Letting them run first puts them in one commit.
        tokio::task::yield_now().await;
    }
    steps.run(move || engine.close()).await?
}

/// Publishes a failure, or a change from `was_disk_full`.
fn report(engine: &Engine, publisher: &Publisher<BrokerStatus, BrokerEvent>, was_disk_full: &mut bool) {
    let is_disk_full = engine.is_disk_full();
    if let Some(error) = engine.failure() {
        publisher.update_status(|status| status.error.replace(error.clone()).is_none());
    } else if std::mem::replace(was_disk_full, is_disk_full) != is_disk_full {
        publisher.update_status(|status| {
            status.is_disk_full = is_disk_full;
            true
        });
        publisher.emit(if is_disk_full { BrokerEvent::DiskFull } else { BrokerEvent::DiskFreed });
    }
}

fn interrupted() -> Error {
    Error::storage("the broker's task ended during the call")
}

#[expect(clippy::disallowed_methods, reason = "time stamps and delays outlast the process")]
pub(crate) fn wall_clock() -> SystemTime {
    SystemTime::now()
}

fn unix_millis() -> u64 {
    millis(wall_clock().duration_since(UNIX_EPOCH).unwrap_or_default())
}

fn millis(duration: Duration) -> u64 {
    duration.as_millis().try_into().unwrap_or(u64::MAX)
}

/// Further callers wait for room.
const REQUESTS_MAX: usize = 1024;
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const WAIT_MILLIS_MAX: u64 = 86_400_000;
