//! Clients that read and write shared registers on each running node, and record the history.

use std::collections::BTreeMap;

use quorate_core::Rng;
use quorate_sim::check::{Budget, Call, Register, Value, Verdict, linearizable};
use quorate_sim::clients::Recorder;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client, Cmd, RedisResult};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::PATIENCE;

pub(super) struct Load {
    recorder: Recorder,
    succeeded: watch::Sender<i64>,
    nodes: BTreeMap<u64, (u16, JoinSet<()>)>,
    rng: Rng,
}

impl Load {
    pub(super) fn start() -> Self {
        let recorder = Recorder::with_operations_max(usize::MAX);
        Self { recorder, succeeded: watch::Sender::new(0), nodes: BTreeMap::new(), rng: Rng::from_seed(1) }
    }

    pub(super) fn add(&mut self, node: u64, port: u16) {
        let clients =
            (0..2).map(|_| client(port, self.rng.fork(), self.recorder.clone(), self.succeeded.clone()));
        self.nodes.insert(node, (port, clients.collect()));
    }

    pub(super) fn remove(&mut self, node: u64) {
        self.nodes.remove(&node);
    }

    pub(super) fn port(&self, node: u64) -> u16 {
        self.nodes[&node].0
    }

    /// Waits for 200 more successful operations.
    pub(super) async fn progress(&self) {
        let goal = *self.succeeded.borrow() + 200;
        let mut succeeded = self.succeeded.subscribe();
        assert!(timeout(PATIENCE, succeeded.wait_for(|count| *count >= goal)).await.is_ok(), "no progress");
    }

    /// Ends the load, reads each key once more through `node`, and checks the history.
    pub(super) async fn check(&mut self, node: u64) {
        self.progress().await;
        let mut connection = connect(self.port(node)).await.unwrap();
        self.nodes.clear();
        let succeeded = *self.succeeded.borrow();
        for key in 0..succeeded / OPERATIONS_PER_KEY + 3 {
            operate(&mut connection, &self.recorder, 0, key, None).await.unwrap();
        }
        let verdict = linearizable(&Register::default(), &self.recorder.history(), &Budget::default());
        assert!(matches!(verdict, Verdict::Holds(_)), "{verdict:?}");
        println!("{succeeded} successful operations are linearizable");
    }
}

async fn client(port: u16, mut rng: Rng, recorder: Recorder, succeeded: watch::Sender<i64>) {
    let Ok(mut connection) = connect(port).await else { return };
    loop {
        // The keys move on, so that later writes do not hide a lost one.
        let key = *succeeded.borrow() / OPERATIONS_PER_KEY + rng.index(3) as i64;
        let id = rng.next_u64() >> 1;
        match operate(&mut connection, &recorder, id, key, rng.chance(500_000).then_some(id as i64)).await {
            Ok(()) => succeeded.send_modify(|count| *count += 1),
            Err(error) if error.code().is_none() => return,
            Err(_) => {}
        }
    }
}

async fn connect(port: u16) -> RedisResult<MultiplexedConnection> {
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(Some(PATIENCE))
        .set_response_timeout(Some(PATIENCE));
    Client::open(("127.0.0.1", port))?.get_multiplexed_async_connection_with_config(&config).await
}

async fn operate(
    connection: &mut MultiplexedConnection,
    recorder: &Recorder,
    process: u64,
    key: i64,
    write: Option<i64>,
) -> RedisResult<()> {
    let ticket =
        recorder.invoke(process, key.into(), write.map_or(Call::Read, |value| Call::Write(value.into())));
    let answer: RedisResult<Option<i64>> = match write {
        Some(value) => Cmd::set(key, value).exec_async(connection).await.map(|()| None),
        None => Cmd::get(key).query_async(connection).await,
    };
    match &answer {
        Ok(value) => recorder.returned(ticket, value.map_or(Value::Nil, Value::Int)),
        Err(error) if matches!(error.code(), Some("TRYAGAIN" | "CLUSTERDOWN")) => recorder.failed(ticket),
        Err(_) => {}
    }
    answer.map(drop)
}

const OPERATIONS_PER_KEY: i64 = 20;
