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
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use async_trait::async_trait;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};

use self::engine::{Engine, Names, Request};
use self::group::Receipt;
#[cfg(feature = "wal")]
pub use self::salvage::{Loss, SalvageReport};
use self::state::State;
use self::store::MemoryStore;
use crate::broker::{Due, Lease, Resolution, Session, Settlement};
use crate::error::{Error, Result};
use crate::{Broker, DeadLetter, GroupConfig, Message, Published, Stats, TopicConfig, handover};

/// A [`Broker`] inside this process, in memory or on a write-ahead log. Clones share it.
///
/// A durable broker answers a call after its changes are synced to disk. Concurrent calls share one sync. After an I/O
/// error, every call fails with [`Error::Storage`] until the broker is closed and opened again.
///
/// It runs as a task on the current Tokio runtime, until it is [closed](Self::close) or all its handles are dropped.
#[derive(Clone, Debug)]
pub struct Embedded {
    /// `None` asks the task to close.
    requests: mpsc::Sender<Option<Request>>,
    closed: watch::Receiver<Option<Result<()>>>,
}

impl Embedded {
    /// A broker whose messages end with the process.
    ///
    /// # Panics
    /// Outside a Tokio runtime.
    pub fn memory() -> Self {
        let engine = Engine::recover(Box::<MemoryStore>::default(), unix_millis())
            .expect("an empty store has nothing to read");
        Self::start(engine, Steps::Inline)
    }

    /// Completes the calls in progress, stops the broker and unlocks its directory. Later calls and waiting
    /// consumers get [`Error::Closed`].
    ///
    /// # Errors
    /// [`Error::Storage`] or [`Error::DiskFull`] if the last changes are not stored. The broker stops anyway.
    pub async fn close(&self) -> Result<()> {
        let _ = self.requests.send(None).await;
        let mut closed = self.closed.clone();
        let result = closed.wait_for(Option::is_some).await.map_err(|_| interrupted())?;
        result.clone().unwrap_or(Ok(()))
    }

    fn start(engine: Engine, steps: Steps) -> Self {
        let (requests, inbox) = mpsc::channel(REQUESTS_MAX);
        let (report, closed) = watch::channel(None);
        tokio::spawn(async move { report.send(Some(run(Box::new(engine), inbox, steps).await)) });
        Self { requests, closed }
    }

    async fn submit(&self, request: Request) -> Result<()> {
        self.requests.send(Some(request)).await.map_err(|_| Error::Closed)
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
        let (topic, group) = (topic.to_owned(), group.to_owned());
        self.call(move |state| operation(state, &topic, &group)).await
    }
}

#[async_trait]
impl Broker for Embedded {
    async fn create_topic(&self, topic: &str, config: &TopicConfig) -> Result<()> {
        let (topic, config) = (topic.to_owned(), config.clone());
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
        let (topic, due) = (topic.to_owned(), Some((due, wall_clock())));
        self.call(move |state| state.publish(&topic, &message, due)).await
    }

    async fn consume(&self, topic: &str, group: &str) -> Result<Arc<dyn Session>> {
        self.stats(topic, group).await?;
        Ok(Arc::new(EmbeddedSession {
            broker: self.clone(),
            names: Arc::new((topic.to_owned(), group.to_owned())),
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
        let (mut resolved, mut end) = (0, None);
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
        let (topic, config) = (topic.to_owned(), config.clone());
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
            let stored = state.group_config(topic, group);
            stored.or_else(|_| state.create_group(topic, group, config.clone()).map(|()| config))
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
        let (names, (responder, response)) = (Arc::clone(&self.names), oneshot::channel());
        self.broker.submit(Box::new(move |engine| engine.fetch(names, max.max(1), responder))).await?;
        let give_back = |leases: Vec<Lease>| {
            let (broker, names) = (self.broker.clone(), Arc::clone(&self.names));
            handover::detach(leases.first().map_or(Duration::ZERO, |lease| lease.timeout), async move {
                broker.submit(Box::new(move |engine| engine.release(&names, &leases))).await
            });
        };
        handover::receive(response, give_back).await
    }

    async fn settle(&self, lease: &Lease, settlement: Settlement) -> Result<()> {
        let (names, receipt) = (Arc::clone(&self.names), Receipt::of(lease));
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
) -> Result<()> {
    let (started, epoch) = (Instant::now(), engine.now());
    let mut batch = Vec::new();
    loop {
        let timer = engine.next_timer();
        // A long wait is cut short, so that no stored time can overflow the clock.
        let due = timer.unwrap_or(0).min(engine.now() + WAIT_MILLIS_MAX).saturating_sub(epoch);
        tokio::select! {
            biased;
            count = inbox.recv_many(&mut batch, REQUESTS_MAX) => if count == 0 { break },
            () = sleep_until(started + Duration::from_millis(due)), if timer.is_some() => {}
        }
        if batch.iter().any(Option::is_none) {
            inbox.close();
        }
        let (now, requests) = (epoch + millis(started.elapsed()), batch.drain(..).flatten().collect());
        let step = move || {
            engine.step(now, requests);
            engine
        };
        engine = steps.run(step).await?;
        engine.answer();
        // Many of the callers are about to call again. Letting them run first puts them in one commit.
        tokio::task::yield_now().await;
    }
    steps.run(move || engine.close()).await?
}

fn interrupted() -> Error {
    Error::storage("the broker's task ended during the call")
}

#[expect(clippy::disallowed_methods, reason = "time stamps and delays outlast the process")]
fn wall_clock() -> SystemTime {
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
const WAIT_MILLIS_MAX: u64 = 86_400_000;
