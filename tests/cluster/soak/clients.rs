//! Clients that record their requests and replies.
//!
//! Quorum reads can violate linearizability only while a write is in flight. Each plain or `causal:` key
//! therefore has one client, which abandons the key after a write with an unknown outcome. Every read must
//! then return the last acknowledged write, so one check covers these keys and the shared `strong:` keys.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use quorate_core::{Outcome, Rng};
use quorate_examples::client::{connect, is_broken, outcome};
use quorate_examples::supervisor::{Cluster, View};
use quorate_sim::check::{Call, History, Value};
use quorate_sim::clients::Recorder;
use redis::RedisResult;
use redis::aio::MultiplexedConnection;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::read;
use crate::PATIENCE;

/// The load. Dropping it ends it.
pub(super) struct Clients {
    recorder: Recorder,
    tasks: JoinSet<()>,
    is_held: watch::Sender<bool>,
    succeeded: watch::Sender<u64>,
}

impl Clients {
    pub(super) fn start(cluster: &Cluster, rng: &mut Rng) -> Self {
        // The pauses of the clients and the length of the test bound it.
        let recorder = Recorder::with_operations_max(usize::MAX);
        let succeeded = watch::Sender::new(0);
        let client = |process| Client {
            process,
            succeeded: succeeded.clone(),
            rng: rng.fork(),
            recorder: recorder.clone(),
            begun: Instant::now(),
            own: (0..KEYS).collect(),
            written: 0,
        };
        let is_held = watch::Sender::new(false);
        let tasks = (0..CLIENTS)
            .map(client)
            .map(|client| client.work(cluster.watch(), is_held.subscribe()))
            .collect();
        Self { recorder, tasks, is_held, succeeded }
    }

    /// Waits for 200 more successful operations.
    pub(super) async fn progress(&self) {
        let goal = *self.succeeded.borrow() + 200;
        let mut succeeded = self.succeeded.subscribe();
        assert!(timeout(PATIENCE, succeeded.wait_for(|count| *count >= goal)).await.is_ok(), "no progress");
    }

    /// Awaits `work`. If that takes long, the clients wait too, because on a busy machine they leave it no
    /// time.
    pub(super) async fn make_room_for<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        if let Ok(result) = timeout(LOADED_MAX, &mut work).await {
            return result;
        }
        self.is_held.send_replace(true);
        let result = work.await;
        self.is_held.send_replace(false);
        result
    }

    /// Stops the load immediately. Operations in flight keep an unknown outcome.
    pub(super) async fn stop(&mut self) {
        self.tasks.shutdown().await;
    }

    /// The keys that the clients have used.
    pub(super) fn keys(&self) -> Vec<String> {
        let history = self.recorder.history();
        let keys = history.operations().iter().filter_map(|operation| match &operation.key {
            Value::Text(key) => Some(key.to_string()),
            _ => None,
        });
        Vec::from_iter(keys.collect::<BTreeSet<_>>())
    }

    /// The history, with a last read of every key in it; the nodes take turns at these.
    pub(super) async fn read_all(self, nodes: &[(u64, SocketAddr)]) -> History {
        let mut history = self.recorder.history();
        for (keys, (_, address)) in self.keys().chunks(KEYS_PER_READ).zip(nodes.iter().cycle()) {
            let values: Vec<Option<i64>> = read(*address, redis::cmd("MGET").arg(keys)).await;
            for (key, value) in keys.iter().zip(values) {
                let read = history.invoke(LAST_READER, key.as_str().into(), Call::Read);
                history.returned(read, value.map_or(Value::Nil, Value::Int));
            }
        }
        history
    }
}

struct Client {
    process: u64,
    succeeded: watch::Sender<u64>,
    rng: Rng,
    recorder: Recorder,
    begun: Instant,
    /// The keys that only this client currently uses.
    own: Vec<u64>,
    written: u64,
}

impl Client {
    async fn work(mut self, view: watch::Receiver<View>, mut is_held: watch::Receiver<bool>) {
        // A client that rotates through the nodes soon blocks on a paused one. The other clients keep up the
        // load.
        let moves = if self.process % 2 == 0 { 1_000_000 } else { 10_000 };
        let (mut connections, mut last) = (BTreeMap::new(), None);
        while is_held.wait_for(|is_held| !is_held).await.is_ok() {
            sleep(self.rng.duration(Duration::ZERO..PAUSE_MAX)).await;
            let nodes = view.borrow().serving();
            let address = match last.take() {
                Some(address) if !self.rng.chance(moves) => address,
                _ if nodes.is_empty() => continue,
                _ => nodes[self.rng.index(nodes.len())].1,
            };
            let connection = match connections.entry(address) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => match connect(address, true).await {
                    Ok(connection) => new.insert(connection),
                    Err(_) => continue,
                },
            };
            let result = self.operate(connection).await;
            if result.is_ok() {
                self.succeeded.send_modify(|count| *count += 1);
            }
            match result {
                Err(error) if is_broken(&error) => drop(connections.remove(&address)),
                _ => last = Some(address),
            }
        }
    }

    /// Reads or writes a random key. Keys are retired continually, so that later writes do not mask every
    /// loss.
    async fn operate(&mut self, connection: &mut MultiplexedConnection) -> RedisResult<()> {
        self.written += 1;
        let value = Value::Int((self.written * CLIENTS + self.process) as i64);
        let call = if self.rng.chance(500_000) { Call::Read } else { Call::Write(value) };
        if self.rng.chance(250_000) {
            let number = self.begun.elapsed().as_secs() + self.rng.range(0..SHARED_KEYS);
            return self.ask(connection, format!("strong:{number}"), call).await;
        }
        let call = if self.rng.chance(50_000) { Call::Write(Value::Nil) } else { call };
        let place = self.rng.index(self.own.len());
        let kind = if place % 2 == 0 { "causal" } else { "plain" };
        let key = format!("{kind}:{}:{}", self.process, self.own[place]);
        let result = self.ask(connection, key, call).await;
        if result.as_ref().is_err_and(|error| outcome(error) == Outcome::Unknown) || self.rng.chance(100_000)
        {
            self.own[place] += KEYS;
        }
        result
    }

    async fn ask(&self, connection: &mut MultiplexedConnection, key: String, call: Call) -> RedisResult<()> {
        let ticket = self.recorder.invoke(self.process, key.as_str().into(), call.clone());
        let answer: RedisResult<Vec<i64>> = match call {
            Call::Write(Value::Int(value)) => {
                redis::Cmd::set(key, value).exec_async(connection).await.map(|()| Vec::new())
            }
            Call::Write(_) => redis::Cmd::del(key).exec_async(connection).await.map(|()| Vec::new()),
            // A value that has come back as a sibling belongs in the history; GET would merely fail.
            _ => redis::cmd("SIBLINGS").arg(key).query_async(connection).await,
        };
        match answer.as_deref() {
            Ok([]) => self.recorder.returned(ticket, Value::Nil),
            Ok([value]) => self.recorder.returned(ticket, Value::Int(*value)),
            Ok(values) => self.recorder.returned(ticket, Value::list(values.iter().copied())),
            Err(error) if outcome(error) == Outcome::NotDone => self.recorder.failed(ticket),
            Err(_) => {}
        }
        answer.map(drop)
    }
}

const CLIENTS: u64 = 32;
const KEYS_PER_READ: usize = 64;
const LOADED_MAX: Duration = Duration::from_secs(10);
/// The process in the history that reads every key in the end.
pub(super) const LAST_READER: u64 = CLIENTS;
/// The key prefixes.
pub(super) const KINDS: [&str; 3] = ["plain", "causal", "strong"];
/// How many keys of its own a client uses at a time, and how many all share.
const KEYS: u64 = 4;
const SHARED_KEYS: u64 = 16;
/// The maximum pause between a client's requests. Together, the clients make at most about 3,000 per second.
const PAUSE_MAX: Duration = Duration::from_millis(20);
