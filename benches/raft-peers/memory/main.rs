//! Three nodes in one process, with storage and links in memory, beside openraft.
//!
//! Each client has one write, or one batch, in flight at the leader. Clients share a Tokio runtime with one
//! worker thread, and nodes have their own. Each turn is a new process, so that its CPU time and peak memory
//! belong to one side. Our nodes have the default config, and openraft's have that of its
//! `benchmarks/minimal`.
//!
//! The `empty` rows write empty commands. The `typed` rows write 256-byte structs: we encode them for a
//! `SerdeStateMachine`, while openraft clones them and encodes nothing. In the `encoded` rows it also encodes
//! each with bincode for its log and its links, and decodes what arrives. With several groups, each client
//! keeps to one.
//!
//! | Variable | Sets | Default |
//! |---|---|---|
//! | `SERVER_WORKERS` | the nodes' worker threads | 1 |
//! | `SNAPSHOT_ENTRIES` | the entries between snapshots, on both sides | each side's own |
//! | `WRITES` | the writes in a turn | depends on the row |
//!
//! `SERVER_WORKERS=16` with `--profile bench-lto` gives the threads and build settings of
//! `benchmarks/minimal`.

mod openraft_peer;
mod workload;

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use quorate_benches::{Micros, alternate, median, peak_mib, role, selected, setting, this_program, versus};
use quorate_raft::config::Draws;
use quorate_raft::links::MemoryHub;
use quorate_raft::status::RoleKind;
use quorate_raft::storage::Memory;
use quorate_raft::{Config, Node};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::workload::{Empty, Puts, Workload};

/// A handle to a group's leader.
trait Leader: Clone + Send + 'static {
    /// Writes a command and waits until it is applied.
    fn write(&self) -> impl Future<Output = ()> + Send;

    /// Writes `count` commands with one call and waits until all are applied.
    fn write_batch(&self, count: usize) -> impl Future<Output = ()> + Send;
}

/// Groups, clients, commands in a batch, and writes in a turn. Each turn of one group includes a snapshot on
/// both sides.
const LOADS: [[usize; 4]; 8] = [
    [1, 1, 1, 40_000],
    [1, 64, 1, 256_000],
    [1, 256, 1, 512_000],
    [1, 1024, 1, 512_000],
    [1, 4096, 1, 512_000],
    [1, 256, 4, 512_000],
    [1, 4096, 4, 512_000],
    [100, 256, 1, 256_000],
];
const WARM_UP_WRITES: usize = 1024;
/// What a child prints.
const FIGURES: [(&str, &str); 3] = [("cpu", "us_cpu/op"), ("wall", "us/op"), ("peak_memory", "MiB")];

fn main() {
    match role().as_deref() {
        Some("empty") => child::<Empty>(),
        Some("typed") => child::<Puts<false>>(),
        Some("encoded") => child::<Puts<true>>(),
        Some(role) => panic!("unknown role {role:?}"),
        None => {
            print_snapshot_intervals();
            for workload in ["empty", "typed", "encoded"] {
                LOADS.into_iter().for_each(|load| compare(workload, load));
            }
        }
    }
}

fn print_snapshot_intervals() {
    let (ours, peer) = (config(1), openraft_peer::config());
    let (Some(our_entries), openraft::SnapshotPolicy::LogsSinceLast(peer_entries)) =
        (ours.snapshot_after_entries, peer.snapshot_policy)
    else {
        unreachable!("both sides snapshot by entry count")
    };
    println!("setting raft/memory/snapshot_interval ours={our_entries} peer={peer_entries} unit=entries");
    let (our_kept, peer_kept) = (ours.snapshot_keep_entries, peer.max_in_snapshot_log_to_keep);
    println!("setting raft/memory/kept_after_snapshot ours={our_kept} peer={peer_kept} unit=entries");
}

fn compare(workload: &str, [groups, clients, batch, writes]: [usize; 4]) {
    let load = format!("{workload}/groups={groups}/clients={clients}/batch={batch}");
    let name = format!("raft/memory/workers={}/{load}", server_workers());
    if !selected(&name) {
        return;
    }
    let turn = |side| run_child(workload, side, [groups, clients, batch, setting("WRITES", writes)]);
    let turns = alternate(5, [&mut || turn("quorate"), &mut || turn("openraft")]);
    for (column, (figure, unit)) in FIGURES.into_iter().enumerate() {
        let [ours, peer] = turns.each_ref().map(|turns| median(turns.iter().map(|turn| turn[column])));
        versus(&format!("{name}/{figure}"), ours, peer, openraft_peer::NAME, unit);
    }
}

fn run_child(workload: &str, side: &str, load: [usize; 4]) -> Vec<f64> {
    let output = this_program(workload).arg(side).args(load.map(|number| number.to_string())).output();
    let output = output.expect("this program starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let figures = String::from_utf8_lossy(&output.stdout);
    figures.split_whitespace().map(|figure| figure.parse().expect("a number")).collect()
}

/// Runs one turn. The arguments are the side and a row of [`LOADS`].
fn child<W: Workload>() {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [groups, load @ ..] = [1, 2, 3, 4].map(|at| arguments[at].parse().expect("a number"));
    let servers = runtime(server_workers());
    let time = if arguments[0] == "openraft" {
        run(&servers.block_on(join_all((0..groups).map(|_| openraft_peer::start::<W>()))), load)
    } else {
        let groups = servers.block_on(join_all((0..groups).map(|_| start::<W>())));
        let leaders = groups.iter().map(|nodes| {
            nodes.iter().find(|node| node.0.status().role == RoleKind::Leader).expect("a node leads").clone()
        });
        run(&Vec::from_iter(leaders), load)
    };
    println!("{} {} {}", time.process, time.wall, peak_mib(std::process::id()));
}

fn run(leaders: &[impl Leader], [clients, batch, writes]: [usize; 3]) -> Micros {
    let runtime = runtime(1);
    let run = |clients: usize, calls: usize| {
        let client = |number: usize| {
            let leader = leaders[number % leaders.len()].clone();
            async move {
                for _ in 0..calls {
                    if batch == 1 { leader.write().await } else { leader.write_batch(batch).await }
                }
            }
        };
        runtime.block_on(async { JoinSet::from_iter((0..clients).map(client)).join_all().await });
    };
    run(leaders.len(), WARM_UP_WRITES.div_ceil(leaders.len() * batch));
    let calls = writes.div_ceil(clients * batch);
    Micros::per_operation(clients * calls * batch, || run(clients, calls))
}

fn runtime(workers: usize) -> Runtime {
    Builder::new_multi_thread().worker_threads(workers).enable_all().build().expect("threads can be started")
}

fn server_workers() -> usize {
    setting("SERVER_WORKERS", 1)
}

fn snapshot_entries() -> Option<u64> {
    std::env::var("SNAPSHOT_ENTRIES").ok().map(|entries| entries.parse().expect("a number"))
}

fn config(id: u64) -> Config {
    let mut config = Config::new(id).members([(1, ""), (2, ""), (3, "")]);
    // What the default comes to, so that it can be printed.
    config.snapshot_after_entries = snapshot_entries().or(Some(32_768));
    config
}

/// Starts a group, and returns its nodes once one of them leads.
async fn start<W: Workload>() -> Vec<Ours<W>> {
    let (hub, mut nodes, started) = (MemoryHub::new(), Vec::new(), Instant::now());
    for id in 1..=3u64 {
        let (links, draws) = (Arc::new(hub.links(id)), Draws::random().expect("random numbers"));
        let node = Node::start_with(config(id), Memory::new(u128::from(id)), W::our_machine(), links, draws);
        nodes.push(Ours(node.await.expect("the node starts")));
    }
    // Until format 2.1 is committed, a typed command is encoded twice.
    while nodes.iter().any(|node| node.0.status().format_revision == 0) {
        assert!(started.elapsed() < Duration::from_secs(30), "the group reaches format 2.1");
        nodes[0].write().await;
    }
    nodes
}

struct Ours<W: Workload>(Node<W::Machine>);

impl<W: Workload> Clone for Ours<W> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<W: Workload> Leader for Ours<W> {
    async fn write(&self) {
        self.0.propose(W::our_command()).await.expect("the write commits");
    }

    async fn write_batch(&self, count: usize) {
        for result in self.0.propose_batch((0..count).map(|_| W::our_command())).await {
            result.expect("the write commits");
        }
    }
}
