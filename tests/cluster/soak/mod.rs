//! Kills and pauses the nodes of both stores under load, and checks the clients' history.

mod clients;
mod copies;
mod counter;
mod operator;

use std::net::SocketAddr;
use std::time::Duration;

use quorate_core::Rng;
use quorate_examples::cli::{RestartAfter, StoreKind};
use quorate_examples::client::connect;
use quorate_examples::console::Console;
use quorate_examples::directory::{Directory, Wanted};
use quorate_examples::supervisor::{Cluster, Plan, REFUSE_AFTER};
use quorate_sim::check::history::Operation;
use quorate_sim::check::{Budget, History, Register, Value, Verdict, linearizable, minimal};
use redis::{Cmd, FromRedisValue};
use tokio::time::{Instant, sleep};

use self::clients::{Clients, KINDS, LAST_READER};
use self::copies::Copies;
use self::counter::Counter;
use self::operator::Operator;
use super::PATIENCE;

#[tokio::test]
async fn killed_nodes_restart_with_all_acknowledged_writes() {
    let mut rng = Rng::from_seed(SEED);
    let cluster = start(directory(StoreKind::Raft, 3)).await;
    let mut clients = Clients::start(&cluster, &mut rng);
    let mut counter = Counter::start(cluster.watch(), rng.fork());
    let faults: [fn(u64) -> Fault; 3] = [
        |leader| Fault { killed: vec![leader], halted: vec![] },
        |leader| Fault { killed: vec![], halted: vec![leader] },
        |_| Fault { killed: vec![1, 2, 3], halted: vec![] },
    ];
    for fault in faults {
        clients.progress().await;
        let view = cluster.wait("a node leads", |view| view.leader.is_some()).await.unwrap();
        let (leader, term) = view.leader.unwrap();
        let fault = fault(leader);
        fault.inject(&cluster).await;
        if fault.killed.len() < 3 {
            let failover =
                cluster.wait("another node leads", |view| view.leader.is_some_and(|new| new.1 > term));
            failover.await.unwrap();
        }
        fault.heal(&cluster).await;
    }
    clients.progress().await;
    clients.stop().await;
    counter.stop().await;

    let nodes = cluster.whole().await.unwrap().serving();
    counter.check(&nodes).await;
    check(&clients.read_all(&nodes).await);
}

/// Nodes are also removed and added. The keys are read last, because reads repair replicas.
#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_soak_loses_nothing_and_converges() {
    let mut rng = Rng::from_seed(SEED);
    let directory = directory(StoreKind::Quorum, 5);
    let copies = Copies::of(&directory);
    let cluster = start(directory).await;
    let nodes = Vec::from_iter(cluster.view().nodes.into_keys());
    let mut clients = Clients::start(&cluster, &mut rng);
    let mut counter = Counter::start(cluster.watch(), rng.fork());
    let mut operator = Operator::start(&cluster, rng.fork());
    let end = Instant::now() + SOAK;
    loop {
        sleep(rng.duration(Duration::ZERO..CALM_MAX)).await;
        if Instant::now() >= end {
            break;
        }
        let fault = Fault::random(&nodes, &mut rng);
        fault.inject(&cluster).await;
        sleep(rng.duration(Duration::ZERO..FAULT_MAX)).await;
        fault.heal(&cluster).await;
    }
    assert!(clients.make_room_for(operator.finish()).await >= 4, "two nodes left and came back");

    // The load stops before the last fault ends, so that the replicas must converge without any client's help.
    let down = choose(&nodes, 2, &mut rng);
    let fault = Fault { killed: vec![down[0]], halted: vec![down[1]] };
    fault.inject(&cluster).await;
    sleep(FAULT_MAX).await;
    clients.stop().await;
    counter.stop().await;
    let deadline = Instant::now() + HEALING_MAX;
    fault.heal(&cluster).await;
    let compared = loop {
        let compared = copies.compare().await.unwrap();
        assert!(Instant::now() < deadline, "the replicas did not converge in time: {compared:?}");
        if compared.apart == 0 {
            break compared;
        }
        sleep(POLL).await;
    };

    let nodes = cluster.whole().await.unwrap().serving();
    counter.check(&nodes).await;
    let history = clients.read_all(&nodes).await;
    check(&history);
    // Empty files would be equal too.
    assert!(compared.keys >= values_read(&history).filter(|read| read.process == LAST_READER).count());
}

/// Keys that are deleted without the clients' knowledge look like lost writes.
#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "slow")]
#[should_panic(expected = "not linearizable at key \"plain:")]
async fn a_soak_finds_an_injected_loss() {
    let cluster = start(directory(StoreKind::Quorum, 3)).await;
    let mut clients = Clients::start(&cluster, &mut Rng::from_seed(SEED));
    clients.progress().await;
    clients.stop().await;
    let nodes = cluster.view().serving();
    let plain = Vec::from_iter(clients.keys().into_iter().filter(|key| key.starts_with("plain:")));
    Cmd::del(plain).exec_async(&mut connect(nodes[0].1, true).await.unwrap()).await.unwrap();
    check(&clients.read_all(&nodes).await);
}

fn directory(store: StoreKind, nodes: u64) -> Directory {
    Directory::open(None, Wanted { nodes: Some(nodes), store: Some(store), ..Wanted::default() }).unwrap()
}

/// Starts a cluster whose dead nodes stay down until their fault is healed.
async fn start(directory: Directory) -> Cluster {
    let plan = Plan {
        program: env!("CARGO_BIN_EXE_quorate-cluster").into(),
        restart_after: RestartAfter::Never,
        console: Console::silent(),
        refuse_after: REFUSE_AFTER,
        faulty: false,
    };
    let cluster = Cluster::start(directory, plan);
    cluster.whole().await.unwrap();
    cluster
}

/// Repeats a read until the node answers it.
async fn read<T: FromRedisValue>(address: SocketAddr, command: &Cmd) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let attempt = async { command.query_async(&mut connect(address, true).await?).await };
        match attempt.await {
            Ok(answer) => return answer,
            Err(error) => assert!(Instant::now() < deadline, "{address} does not answer: {error}"),
        }
        sleep(POLL).await;
    }
}

/// A set of nodes that are down at the same time.
#[derive(Debug)]
struct Fault {
    killed: Vec<u64>,
    halted: Vec<u64>,
}

impl Fault {
    /// Usually one node. Sometimes two, which leaves some keys without a quorum, or all.
    fn random(nodes: &[u64], rng: &mut Rng) -> Self {
        let count = match rng.index(10) {
            0 => nodes.len(),
            1..4 => 2,
            _ => 1,
        };
        let (killed, halted) = choose(nodes, count, rng).into_iter().partition(|_| rng.chance(600_000));
        Self { killed, halted }
    }

    async fn inject(&self, cluster: &Cluster) {
        println!("{self:?}");
        for node in &self.halted {
            cluster.halt(*node, true).await.unwrap();
        }
        cluster.kill(self.killed.clone()).await.unwrap();
        let gone = "the killed nodes are gone";
        cluster
            .wait(gone, |view| self.killed.iter().all(|node| view.nodes[node].redis.is_none()))
            .await
            .unwrap();
    }

    async fn heal(&self, cluster: &Cluster) {
        for node in &self.halted {
            cluster.halt(*node, false).await.unwrap();
        }
        for node in &self.killed {
            cluster.start_again(*node).await.unwrap();
        }
        cluster.whole().await.unwrap();
    }
}

fn choose(nodes: &[u64], count: usize, rng: &mut Rng) -> Vec<u64> {
    let mut left = nodes.to_vec();
    (0..count).map(|_| left.swap_remove(rng.index(left.len()))).collect()
}

/// Checks that the history is linearizable. An undecided history does not pass.
fn check(history: &History) {
    let model = Register::default();
    match linearizable(&model, history, &Budget::default()) {
        Verdict::Holds(_) => {}
        Verdict::Unknown(open) => panic!("undecided at key {}", open.key),
        Verdict::Violated(found) => {
            let lines = minimal(&model, history, &found, MINIMAL_EFFORT).lines(|id| {
                let Operation { process, call, invoked, reply, .. } = &history.operations()[id];
                format!("client {process} at {invoked}: {call}, {reply:?}")
            });
            panic!("not linearizable at key {}:\n  {}", found.key, lines.join("\n  "));
        }
    }
    // A store that refuses everything loses nothing.
    for kind in KINDS {
        let mut under_load = values_read(history).filter(|read| read.process != LAST_READER);
        let is_of_kind = |read: &Operation| matches!(&read.key, Value::Text(key) if key.starts_with(kind));
        assert!(under_load.any(is_of_kind), "no value of a {kind} key was read under load");
    }
}

/// The reads that found a value.
fn values_read(history: &History) -> impl Iterator<Item = &Operation> {
    history.operations().iter().filter(|read| matches!(read.output(), Some(Value::Int(_))))
}

#[test]
#[should_panic(expected = "was read under load")]
fn an_empty_history_does_not_pass() {
    check(&History::default());
}

const SEED: u64 = 7;
const SOAK: Duration = Duration::from_secs(5);
/// How long all nodes are up between two faults.
const CALM_MAX: Duration = Duration::from_secs(2);
/// The maximum length of a fault. Some pauses outlast failure detection.
const FAULT_MAX: Duration = Duration::from_secs(4);
/// The time limit for replicas to converge after healing, including the restart of killed nodes.
const HEALING_MAX: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(250);
/// About a second.
const MINIMAL_EFFORT: u64 = 10_000_000;
