//! The key-value store on redb, as three processes on loopback with synced logs, beside etcd, d-engine and
//! hiqlite. The leaderless store is measured here too, beside the key-value store and etcd.
//!
//! | Filter | Measures |
//! |---|---|
//! | `kv/node/load` | the README's node, with TLS: rates, the longest put, lone calls, memory after equal work, and idle CPU time |
//! | `kv/node/lifecycle` | the same node: the time to start a cluster, and the gap in writes when the leader is killed |
//! | `kv/node/embedded` | the same node, with the calls made on the leader's own `Member` |
//! | `kv/node/batching` | the same node: plain calls beside batched ones |
//! | `kv/large` | the same node as it grows to `KEYS` (1,000,000) keys of 1 KiB: rates, the longest put, bytes written, disk space, memory and a restart; takes `TURNS` (5, at least 1), writes an SVG to `PLOT`, and runs only if the filter names it |
//! | `quorum/put` | a `Cluster`'s leaderless store at `QUORUM` and `ONE`: the rate, the p99 and the longest put, also with one node killed and with one paused |
//! | `quorum/get` | the same figures for gets, with all nodes up |
//! | `kv/put`, `kv/get` | writes and linearizable reads of random 256-byte values, by 64 remote clients on one connection, with and without batching |
//! | `kv/put_in_memory` | the same writes in batches, with our store in memory |
//! | `kv/connections` | the same writes and reads, with a connection for each client |
//! | `kv/watch` | the time from the start of a put to its arrival, at 1,000 watchers of the key on ten connections |
//! | `kv/integrity` | the CPU time of checksums and the scrub; needs Linux and `perf`, and runs only if the filter names it |
//! | `kv/failover` | delivery times, server memory, lost leases, and missed or repeated events, as 500 clients with 100 watches and a lease each go through three leader kills; needs Linux, and runs only if the filter names it |
//! | `kv/scale` | one member's operations and memory at 1 and 10 million keys; runs only if the filter names it |
//!
//! `QUORATE_ETCD` names etcd 3.5, as `env $(.ci/servers forky)` sets it. `QUORATE_D_ENGINE` and
//! `QUORATE_HIQLITE` name the programs in `benches/d-engine` and `benches/hiqlite`; without them, those rows
//! are skipped. `MILLIS_PER_TURN` defaults to 10,000, and to 15,000 for `kv/node`. Our members and the
//! clients of ours and etcd use mimalloc, or with `--no-default-features` the system's allocator.
//!
//! `quorum` takes `TURNS` (5, at least 1), `MILLIS_PER_TURN` (2,000) and `ETCD_ATTEMPT_MILLIS`, which also
//! limits an attempt of a leaderless put. It needs `sh`.
//!
//! `kv/failover` takes `CLIENTS` (500), `WATCHES_PER_CLIENT` (100), `PUTS_PER_SECOND` (500), `TURNS` (5, at
//! least 1) and `ETCD_ATTEMPT_MILLIS` (250), after which a put to etcd is retried. A turn takes about 25 s
//! for each store, plus setup. `ulimit -n` must be at least three times `CLIENTS`, plus 256.

#[path = "../raft/etcd.rs"]
mod etcd;
mod etcd_calls;
mod failover;
mod integrity;
mod large;
mod load;
mod node;
mod ours;
mod peer_program;
mod quorum;
mod scale;

use futures::future::join_all;
use quorate_benches::{Better, Row, medians, selected, versus};
use quorate_kv::Kv;
use tokio::runtime::{Builder, Runtime};

use self::etcd::Etcd;
use self::load::{CLIENTS, Client, Operation, delivery, fill, throughput};
use self::ours::{KvProcesses, Storage};
use self::peer_program::{D_ENGINE, HIQLITE, PeerCluster};

#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() {
    match quorate_benches::role() {
        Some(role) if role.starts_with(node::ROLE) => node::serve(&role),
        Some(role) => ours::member(&role),
        None => {
            let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
            node::run(&runtime);
            large::run(&runtime);
            quorum::run(&runtime);
            compare(&runtime);
            compare_in_memory(&runtime);
            compare_connections(&runtime);
            integrity::run(&runtime);
            failover::run();
            scale::run();
        }
    }
}

fn compare(runtime: &Runtime) {
    let names = ["kv/put/clients=64", "kv/get/clients=64", "kv/watch/watchers=1000"];
    if !names.into_iter().any(selected) {
        return;
    }
    let etcd_name = &Etcd::name();
    let d_engine = PeerCluster::start(D_ENGINE);
    let hiqlite = PeerCluster::start(HIQLITE);
    let (cluster, etcd) = runtime.block_on(async { (KvProcesses::start(), Etcd::start().await) });
    let (ours, peers) =
        runtime.block_on(async { (vec![cluster.connect(); CLIENTS], etcd.clients(CLIENTS).await) });
    let batching = runtime.block_on(batching(&cluster));
    runtime.block_on(async { (fill(&batching).await, fill(&peers).await) });
    for (name, operation) in
        names.into_iter().zip([Operation::Put, Operation::Get]).filter(|(name, _)| selected(name))
    {
        let rate_of =
            |peer: &Option<PeerCluster>| peer.as_ref().map_or(0.0, |peer| peer.throughput(operation));
        let [ours, batched, etcd, d_engine_rate, hiqlite_rate] = medians(
            5,
            [
                &mut || runtime.block_on(throughput(&ours, operation)),
                &mut || runtime.block_on(throughput(&batching, operation)),
                &mut || runtime.block_on(throughput(&peers, operation)),
                &mut || rate_of(&d_engine),
                &mut || rate_of(&hiqlite),
            ],
        );
        let row =
            |peer, peer_name| Row { name, ours, peer, peer_name, unit: "ops/s", better: Better::Higher };
        println!("{}", row(etcd, etcd_name));
        println!("{}", Row { name: &format!("{name}/batching"), ours: batched, ..row(etcd, etcd_name) });
        for (peer, cluster, rate) in [(D_ENGINE, &d_engine, d_engine_rate), (HIQLITE, &hiqlite, hiqlite_rate)]
        {
            match cluster {
                Some(_) => println!("{}", row(rate, peer.name)),
                None => println!("skipped: {name} beside {}: {} is not set", peer.name, peer.variable),
            }
        }
    }
    drop(d_engine);
    drop(hiqlite);
    if selected(names[2]) {
        let ours =
            runtime.block_on(async { Vec::from_iter((0..WATCH_CONNECTIONS).map(|_| cluster.connect())) });
        let peers = runtime.block_on(join_all((0..WATCH_CONNECTIONS).map(|_| etcd.clients(1)))).concat();
        let [ours, etcd] = medians(
            5,
            [&mut || runtime.block_on(delivery(&ours)), &mut || runtime.block_on(delivery(&peers))],
        );
        versus(&format!("{}/p99", names[2]), ours, etcd, etcd_name, "ms");
    }
}

fn compare_in_memory(runtime: &Runtime) {
    let name = "kv/put_in_memory/clients=64/batching";
    if selected(name) {
        let (cluster, etcd) = (KvProcesses::start_on(Storage::Memory), runtime.block_on(Etcd::start()));
        let (ours, peers) =
            runtime.block_on(async { (batching(&cluster).await, etcd.clients(CLIENTS).await) });
        beside_etcd(runtime, &ours, &peers, &[(name, Operation::Put)]);
    }
}

fn compare_connections(runtime: &Runtime) {
    let rows = [("kv/connections=64/put", Operation::Put), ("kv/connections=64/get", Operation::Get)];
    if rows.iter().any(|(name, _)| selected(name)) {
        let (cluster, etcd) = (KvProcesses::start(), runtime.block_on(Etcd::start()));
        let ours = runtime.block_on(async { Vec::from_iter((0..CLIENTS).map(|_| cluster.connect())) });
        let peers = runtime.block_on(join_all((0..CLIENTS).map(|_| etcd.clients(1)))).concat();
        beside_etcd(runtime, &ours, &peers, &rows);
    }
}

async fn batching(cluster: &KvProcesses) -> Vec<Kv> {
    vec![cluster.connect().with_batching().await.expect("a new cluster takes batches"); CLIENTS]
}

fn beside_etcd(runtime: &Runtime, ours: &[impl Client], peers: &[impl Client], rows: &[(&str, Operation)]) {
    runtime.block_on(async { (fill(ours).await, fill(peers).await) });
    for &(name, operation) in rows.iter().filter(|(name, _)| selected(name)) {
        let [ours, peer] = medians(
            5,
            [&mut || runtime.block_on(throughput(ours, operation)), &mut || {
                runtime.block_on(throughput(peers, operation))
            }],
        );
        let peer_name = &Etcd::name();
        println!("{}", Row { name, ours, peer, peer_name, unit: "ops/s", better: Better::Higher });
    }
}

const WATCH_CONNECTIONS: usize = 10;
