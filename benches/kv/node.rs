//! The README's node beside etcd. A turn of puts spans several flushes of the store.

mod processes;
pub(crate) mod services;

use std::time::Duration;

use quorate_benches::{Better, Row, alternate, measure, median, resident_mib, selected, setting, versus};
use quorate_kv::Kv;
use tokio::runtime::Runtime;
use tokio::time::{Instant, sleep};

pub(crate) use self::processes::{ADMIN_ROLE, Nodes, ROLE, disk_mib, serve};
pub(crate) use self::services::Service;
use crate::Etcd;
use crate::failover::etcd::Members;
use crate::failover::{self, Cluster, healthy_leader};
use crate::load::{CLIENTS, Client, Load, Operation, fill, measure_load};

pub(crate) fn run(runtime: &Runtime) {
    if selected("kv/node/load") {
        compare_load(runtime);
    }
    if selected("kv/node/lifecycle") {
        compare_lifecycle(runtime);
    }
    if selected("kv/node/embedded") {
        measure_embedded();
    }
    if selected("kv/node/small") {
        runtime.block_on(measure_small_store());
    }
}

/// The results of one turn.
struct Turn {
    puts: Load,
    gets: Load,
    lone_puts: Load,
    lone_gets: Load,
}

async fn turn(clients: &[impl Client]) -> Turn {
    let time = turn_time();
    Turn {
        puts: measure_load(clients, Operation::Put, time).await,
        gets: measure_load(clients, Operation::Get, time / 5).await,
        lone_puts: measure_load(&clients[..1], Operation::Put, time / 15).await,
        lone_gets: measure_load(&clients[..1], Operation::Get, time / 15).await,
    }
}

struct Figure {
    name: &'static str,
    unit: &'static str,
    better: Better,
    of: fn(&Turn) -> f64,
}

const FIGURES: [Figure; 6] = [
    Figure { name: "longest_put", unit: "ms", better: Better::Lower, of: |turn| turn.puts.longest_millis },
    Figure { name: "p99_put", unit: "ms", better: Better::Lower, of: |turn| turn.puts.p99_millis },
    Figure { name: "puts", unit: "ops/s", better: Better::Higher, of: |turn| turn.puts.per_second },
    Figure { name: "gets", unit: "ops/s", better: Better::Higher, of: |turn| turn.gets.per_second },
    Figure { name: "lone_put", unit: "ms", better: Better::Lower, of: |turn| turn.lone_puts.median_millis },
    Figure { name: "lone_get", unit: "ms", better: Better::Lower, of: |turn| turn.lone_gets.median_millis },
];

fn compare_load(runtime: &Runtime) {
    let peer_name = &Etcd::name();
    let (nodes, etcd) = (Nodes::start(), Members::start());
    let (ours, peers) = runtime.block_on(async {
        healthy_leader(&nodes).await;
        let leader = healthy_leader(&etcd).await;
        (vec![nodes.connect(0); CLIENTS], vec![etcd.connect_to(leader); CLIENTS])
    });
    let [our_idle, peer_idle] = runtime.block_on(idle_percent([nodes.pids(), etcd.pids()]));
    versus("kv/node/load/idle_cpu", our_idle, peer_idle, peer_name, "%_of_a_core");
    let our_memory = runtime.block_on(memory_after_equal_work(&ours, nodes.pids()));
    let peer_memory = runtime.block_on(memory_after_equal_work(&peers, etcd.pids()));
    versus("kv/node/load/member_memory", our_memory, peer_memory, peer_name, "MiB");

    let turns = alternate(5, [&mut || runtime.block_on(turn(&ours)), &mut || runtime.block_on(turn(&peers))]);
    for Figure { name, unit, better, of } in FIGURES {
        let [ours, peer] = turns.each_ref().map(|turns| median(turns.iter().map(of)));
        println!("{}", Row { name: &format!("kv/node/load/{name}"), ours, peer, peer_name, unit, better });
    }
}

/// The CPU time of each cluster's three processes while there is no call.
async fn idle_percent(clusters: [[u32; 3]; 2]) -> [f64; 2] {
    let total = |pids: [u32; 3]| pids.into_iter().map(cpu_seconds).sum::<f64>();
    let before = clusters.map(total);
    sleep(IDLE_TIME).await;
    let after = clusters.map(total);
    [0, 1].map(|at| 100.0 * (after[at] - before[at]) / IDLE_TIME.as_secs_f64())
}

/// The CPU time of a process's present threads, or zero without Linux's scheduler statistics.
fn cpu_seconds(pid: u32) -> f64 {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let nanos = threads.filter_map(|thread| {
        let statistics = std::fs::read_to_string(thread.path().join("schedstat")).ok()?;
        statistics.split(' ').next()?.parse::<f64>().ok()
    });
    nanos.sum::<f64>() / 1e9
}

/// The resident memory of the median member, after each key was put three times.
async fn memory_after_equal_work(clients: &[impl Client], pids: [u32; 3]) -> f64 {
    for _ in 0..3 {
        fill(clients).await;
    }
    median(pids.map(resident_mib))
}

struct Lifecycle {
    start_millis: f64,
    gap_millis: f64,
}

fn compare_lifecycle(runtime: &Runtime) {
    let peer_name = &Etcd::name();
    let turns = alternate(
        5,
        [&mut || runtime.block_on(lifecycle::<Nodes>()), &mut || runtime.block_on(lifecycle::<Members>())],
    );
    let compare = |name: &str, of: fn(&Lifecycle) -> f64| {
        let [ours, peer] = turns.each_ref().map(|turns| median(turns.iter().map(of)));
        versus(&format!("kv/node/lifecycle/{name}"), ours, peer, peer_name, "ms");
    };
    compare("start_to_first_put", |turn| turn.start_millis);
    compare("failover_gap", |turn| turn.gap_millis);
}

/// Starts a new cluster, and kills its leader between two puts.
async fn lifecycle<C: Cluster>() -> Lifecycle {
    let millis_since = |start: Instant| start.elapsed().as_secs_f64() * 1e3;
    let start = Instant::now();
    let mut cluster = C::start();
    failover::Client::put(&cluster.connect(0), b"key", b"first").await;
    let start_millis = millis_since(start);

    let leader = healthy_leader(&cluster).await;
    let client = cluster.connect(leader);
    failover::Client::put(&client, b"key", b"before").await;
    // The client learns the members, and the cluster finishes its first changes.
    sleep(Duration::from_secs(1)).await;
    let put_after_kill = async {
        let killed = Instant::now();
        failover::Client::put(&client, b"key", b"after").await;
        millis_since(killed)
    };
    // The first poll of `kill_and_restart` kills the leader.
    let ((), gap_millis) = futures::future::join(cluster.kill_and_restart(leader), put_after_kill).await;
    Lifecycle { start_millis, gap_millis }
}

/// The calls share the runtime of their node, as in an application.
fn measure_embedded() {
    let runtime = quorate_benches::runtime();
    let (_nodes, _cluster, member) = runtime.block_on(Nodes::embedded());
    let clients = vec![Kv::clone(&member); CLIENTS];
    runtime.block_on(fill(&clients));
    let [turns] = alternate(5, [&mut || runtime.block_on(turn(&clients))]);
    for Figure { name, unit, of, .. } in FIGURES {
        measure(&format!("kv/node/embedded/{name}"), median(turns.iter().map(of)), unit);
    }
}

/// Ten keys of 4 KiB are rewritten until 400 MB have been put.
async fn measure_small_store() {
    let nodes = Nodes::start();
    healthy_leader(&nodes).await;
    let kv = nodes.connect(0);
    let rewrite = async |key: u8| {
        for round in 0..10_000_u32 {
            kv.put([key], round.to_le_bytes().repeat(1024)).await.expect("the put succeeds");
        }
    };
    futures::future::join_all((0..10).map(rewrite)).await;
    let disk_mib = |suffix| median([0, 1, 2].map(|node| nodes.disk_mib(node, suffix)));
    measure("kv/node/small/directory", disk_mib(""), "MiB");
    measure("kv/node/small/store_file", disk_mib(".redb"), "MiB");
    measure("kv/node/small/member_memory", median(nodes.pids().map(resident_mib)), "MiB");
}

fn turn_time() -> Duration {
    Duration::from_millis(setting("MILLIS_PER_TURN", 15_000))
}

const IDLE_TIME: Duration = Duration::from_secs(10);
