//! Clients that record timestamped replies.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_core::Outcome;
use quorate_sim::check::{Call, History, Value};
use redis::RedisError;
use redis::aio::MultiplexedConnection;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::KEY;
use crate::client::{connect, outcome};

/// One client request to one node.
#[derive(Clone, Debug)]
pub(super) struct Event {
    pub(super) node: u64,
    pub(super) begun: Duration,
    pub(super) ended: Duration,
    pub(super) what: What,
}

#[derive(Clone, Debug)]
pub(super) enum What {
    /// A read, and the values; `None` without an answer.
    Read(Option<Vec<String>>),
    /// A write and its reported outcome.
    Write(Outcome),
}

/// All observations.
#[derive(Debug, Default)]
pub(super) struct Seen {
    pub(super) events: Vec<Event>,
    pub(super) history: History,
    clients: u64,
}

/// A reader at each node, and writers when they are asked for.
pub(super) struct Watch {
    nodes: BTreeMap<u64, SocketAddr>,
    started: Instant,
    seen: Arc<Mutex<Seen>>,
    stop: watch::Sender<bool>,
    readers: JoinSet<()>,
}

impl Watch {
    pub(super) fn start(nodes: &[(u64, SocketAddr)]) -> Self {
        let (stop, _) = watch::channel(false);
        let (started, seen) = (Instant::now(), Arc::new(Mutex::new(Seen::default())));
        let mut readers = JoinSet::new();
        for (node, address) in nodes {
            let (node, address, seen, stopping) = (*node, *address, seen.clone(), stop.subscribe());
            readers.spawn(async move {
                let mut client = Client { node, address, started, seen, connection: None };
                while !*stopping.borrow() {
                    client.read().await;
                    sleep(READ_EACH).await;
                }
            });
        }
        Self { nodes: nodes.iter().copied().collect(), started, seen, stop, readers }
    }

    pub(super) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// One write through a node.
    pub(super) async fn write(&self, node: u64, value: &str) {
        let Some(address) = self.nodes.get(&node).copied() else { return };
        let seen = self.seen.clone();
        Client { node, address, started: self.started, seen, connection: None }.write(value).await;
    }

    /// Waits until each node's last read satisfies the condition. Returns the values, or `None` on a timeout.
    pub(super) async fn until_all(&self, is_it: impl Fn(&[String]) -> bool) -> Option<Vec<String>> {
        let from = self.now();
        while self.now() < from + AGREE_MAX {
            let last = self.last(from);
            if let Some(values) = last.first().filter(|_| last.len() == self.nodes.len()) {
                if last.iter().all(|read| read == values && is_it(read)) {
                    return Some(values.clone());
                }
            }
            sleep(READ_EACH).await;
        }
        None
    }

    /// Waits until all nodes return the same values for a while.
    pub(super) async fn until_all_agree(&self) -> Option<Vec<String>> {
        loop {
            let agreed = self.until_all(|_| true).await?;
            sleep(STABLE).await;
            if self.until_all(|read| read == agreed).await.is_some() {
                return Some(agreed);
            }
        }
    }

    /// The last answer of each node to reads that were begun since then.
    fn last(&self, since: Duration) -> Vec<Vec<String>> {
        let seen = lock(&self.seen);
        let mut last = BTreeMap::new();
        for event in seen.events.iter().filter(|event| event.begun >= since) {
            if let What::Read(Some(values)) = &event.what {
                last.insert(event.node, values.clone());
            }
        }
        last.into_values().collect()
    }

    pub(super) async fn finish(mut self) -> Seen {
        self.stop.send_replace(true);
        while self.readers.join_next().await.is_some() {}
        std::mem::take(&mut *lock(&self.seen))
    }
}

struct Client {
    node: u64,
    address: SocketAddr,
    started: Instant,
    seen: Arc<Mutex<Seen>>,
    connection: Option<MultiplexedConnection>,
}

impl Client {
    async fn read(&mut self) {
        let (begun, id) = self.begin(Call::Read);
        let mut values: Option<Vec<String>> = self.ask(redis::cmd("SIBLINGS").arg(KEY)).await.ok();
        if let Some(values) = &mut values {
            values.sort();
        }
        let mut seen = lock(&self.seen);
        match &values {
            Some(values) if values.is_empty() => seen.history.returned(id, Value::Nil),
            Some(values) => seen.history.returned(id, values.join(" | ").as_str().into()),
            None => seen.history.failed(id),
        }
        self.note(&mut seen, begun, What::Read(values));
    }

    async fn write(&mut self, value: &str) {
        let (begun, id) = self.begin(Call::Write(value.into()));
        let answer: Result<(), Failure> = self.ask(redis::cmd("SET").arg(KEY).arg(value)).await;
        let outcome = match &answer {
            Ok(()) => Outcome::Done,
            Err(Failure::Refused(error)) => outcome(error),
            Err(Failure::Silent) => Outcome::Unknown,
        };
        let mut seen = lock(&self.seen);
        match outcome {
            Outcome::Done => seen.history.returned(id, Value::Nil),
            Outcome::NotDone => seen.history.failed(id),
            // The write may have taken effect or still may, so it stays pending in the history.
            Outcome::Unknown => {}
        }
        self.note(&mut seen, begun, What::Write(outcome));
    }

    /// Each request is its own process in the history, because an unanswered one may still be in flight.
    fn begin(&self, call: Call) -> (Duration, usize) {
        let mut seen = lock(&self.seen);
        seen.clients += 1;
        let client = seen.clients;
        (self.started.elapsed(), seen.history.invoke(client, KEY.into(), call))
    }

    fn note(&self, seen: &mut Seen, begun: Duration, what: What) {
        seen.events.push(Event { node: self.node, begun, ended: self.started.elapsed(), what });
    }

    async fn ask<T: redis::FromRedisValue>(&mut self, command: &redis::Cmd) -> Result<T, Failure> {
        let asked = async {
            let mut connection = match self.connection.take() {
                Some(connection) => connection,
                None => connect(self.address, false).await.map_err(Failure::Refused)?,
            };
            let answer = command.query_async(&mut connection).await;
            self.connection = Some(connection);
            answer.map_err(Failure::Refused)
        };
        timeout(PATIENCE, asked).await.unwrap_or(Err(Failure::Silent))
    }
}

enum Failure {
    Refused(RedisError),
    Silent,
}

fn lock(seen: &Mutex<Seen>) -> MutexGuard<'_, Seen> {
    seen.lock().unwrap_or_else(PoisonError::into_inner)
}

const READ_EACH: Duration = Duration::from_millis(50);
/// The client timeout. It exceeds the node's, so that the node reports a write's outcome.
const PATIENCE: Duration = Duration::from_secs(3);
const AGREE_MAX: Duration = Duration::from_secs(12);
const STABLE: Duration = Duration::from_millis(300);
