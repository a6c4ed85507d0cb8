//! Three nodes in one process, with storage and links in memory, beside openraft.
//!
//! The setup is that of openraft's `benchmarks/minimal`: empty commands, each client with one write in flight at the
//! leader, and separate Tokio runtimes for clients and nodes. Each runtime has one worker thread. Our nodes use the
//! default config. Each turn is a new process, so that its CPU time and peak memory belong to one side.
//! `WRITES` overrides the number of writes in a turn.

use std::sync::Arc;

use quorate_benches::{Micros, Sink, alternate, median, selected, setting, versus};
use quorate_raft::{Bytes, Config, Draws, Memory, MemoryHub, Node, RoleKind};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

use crate::{openraft_peer, process};

pub(crate) const ROLE: &str = "memory";

/// A handle to a group's leader.
pub(crate) trait Leader: Clone + Send + 'static {
    /// Writes an empty command and waits until it is applied.
    fn write(&self) -> impl Future<Output = ()> + Send;
}

pub(crate) fn compare() {
    for (clients, writes) in [(1, 5_000), (64, 256_000), (256, 512_000), (1024, 512_000)] {
        let name = format!("raft/memory/clients={clients}");
        if !selected(&name) {
            continue;
        }
        let turn = |side| run_child(side, clients, setting("WRITES", writes));
        let turns = alternate(5, [&mut || turn("quorate"), &mut || turn("openraft")]);
        for (column, (figure, unit)) in FIGURES.into_iter().enumerate() {
            let [ours, peer] = turns.each_ref().map(|turns| median(turns.iter().map(|turn| turn[column])));
            versus(&format!("{name}/{figure}"), ours, peer, openraft_peer::NAME, unit);
        }
    }
}

/// What a child prints.
const FIGURES: [(&str, &str); 3] = [("cpu", "us_cpu/op"), ("wall", "us/op"), ("peak_memory", "MiB")];

fn run_child(side: &str, clients: usize, writes: usize) -> Vec<f64> {
    let mut command = process::this_program(ROLE);
    let output = command.args([side, &clients.to_string(), &writes.to_string()]).output();
    let output = output.expect("this program starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let figures = String::from_utf8_lossy(&output.stdout);
    figures.split_whitespace().map(|figure| figure.parse().expect("a number")).collect()
}

/// Runs one turn. The arguments are the side, the number of clients and the number of writes.
pub(crate) fn child() {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [clients, writes] = [1, 2].map(|at| arguments[at].parse().expect("a number"));
    let servers = one_worker();
    let time = if arguments[0] == "openraft" {
        load(&servers.block_on(openraft_peer::start()), clients, writes)
    } else {
        let nodes = servers.block_on(start());
        let leader = nodes.iter().find(|node| node.status().role == RoleKind::Leader);
        load(leader.expect("a node leads"), clients, writes)
    };
    println!("{} {} {}", time.process, time.wall, process::peak_mib(std::process::id()));
}

fn load(leader: &impl Leader, clients: usize, writes: usize) -> Micros {
    let runtime = one_worker();
    let run = |clients: usize, each: usize| {
        let client = |_| {
            let leader = leader.clone();
            async move {
                for _ in 0..each {
                    leader.write().await;
                }
            }
        };
        runtime.block_on(async { JoinSet::from_iter((0..clients).map(client)).join_all().await });
    };
    run(1, WARM_UP_WRITES);
    let each = writes.div_ceil(clients);
    Micros::per_operation(clients * each, || run(clients, each))
}

fn one_worker() -> Runtime {
    Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("threads can be started")
}

/// Starts a group, and returns its nodes once one of them leads.
async fn start() -> Vec<Node<Sink>> {
    let (hub, mut nodes) = (MemoryHub::new(), Vec::new());
    for id in 1..=3u64 {
        let (config, storage) = (Config::new(id).bootstrap([1, 2, 3]), Memory::new(u128::from(id)));
        let (links, draws) = (Arc::new(hub.links(id)), Draws::random().expect("random numbers"));
        nodes.push(Node::start_with(config, storage, Sink, links, draws).await.expect("the node starts"));
    }
    nodes[0].write().await;
    nodes
}

impl Leader for Node<Sink> {
    async fn write(&self) {
        self.propose(Bytes::new()).await.expect("the write commits");
    }
}

const WARM_UP_WRITES: usize = 1024;
