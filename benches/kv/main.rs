//! The key-value store on redb, as three processes on loopback with synced logs, beside etcd, d-engine and
//! hiqlite. The leaderless store is measured here too, beside the key-value store and etcd.
//!
//! | Filter | Measures |
//! |---|---|
//! | `kv/node/load` | the README's node, with TLS: rates, the longest put, lone calls, memory after equal work, and idle CPU time |
//! | `kv/node/lifecycle` | the same node: the time to start a cluster, and the gap in writes when the leader is killed |
//! | `kv/node/embedded` | the same node, with the calls made on the leader's own `Member` |
//! | `kv/large` | the same node as it grows to `KEYS` (1,000,000) keys of 1 KiB: rates, the longest put, bytes written, disk space, memory and a restart; takes `TURNS` (5, at least 1), writes an SVG to `PLOT`, and runs only if the filter names it |
//! | `quorum/put` | a `Cluster`'s leaderless store at `QUORUM` and `ONE`: the rate, the p99 and the longest put, also with one node killed and with one paused |
//! | `quorum/get` | the same figures for gets, with all nodes up |
//! | `kv/put`, `kv/get` | writes and linearizable reads of random 256-byte values, by 64 remote clients on one connection |
//! | `kv/put_in_memory` | the same writes, with our store in memory |
//! | `kv/connections` | the same writes and reads, with a connection for each client |
//! | `kv/watch` | the time from the start of a put to its arrival, at 1,000 watchers of the key on ten connections |
//! | `kv/integrity` | the CPU time of checksums and the scrub; needs Linux and `perf`, and runs only if the filter names it |
//! | `kv/failover` | delivery times, server memory, lost leases, and missed or repeated events, as 500 clients with 100 watches and a lease each go through three leader kills; needs Linux, and runs only if the filter names it |
//! | `kv/scale` | one member's operations and memory at 1 and 10 million keys; runs only if the filter names it |
//! | `ops/lease`, `ops/lock` | renewals, grants, hand-overs of a lock or an election, and the start of jobs |
//! | `ops/write`, `ops/typed` | deletes, transactions, compare-and-set, contended updates, and typed values |
//! | `ops/watch` | puts beside quiet watches, watches with previous values, and mirrors |
//! | `ops/data` | a count, scans, a mirror's load, a backup, a restore and the rebuild of a node, at 100 MB and 1 GB |
//! | `ops/admin` | `quorate-admin` on the same data: the status, single keys and a listing |
//! | `ops/machine` | a serde state machine: writes during a snapshot, commands, queries, a restore and a restart |
//! | `ops/quorum` | the leaderless store: sets, maps, counters, typed values, a fill, scans, a restore and a restart |
//! | `ops/quorum/growth` | the rate and the memory in each fifth of one fill with `KEYS` (1,000,000) keys |
//! | `ops/sharded` | the sharded key-value store: a fill, puts, gets, scans, the status, a restore and a restart |
//! | `ops/embedded` | most rows above, with the calls made on a node; also `Cluster::call` and the status |
//! | `ops/single_leader`, `ops/multi_leader` | a fill of three nodes in one process, and the replicas' lag |
//! | `ops/messaging` | the fan-out of a durable topic to its groups |
//!
//! `QUORATE_ETCD` names etcd 3.5, as `env $(.ci/servers forky)` sets it. `QUORATE_D_ENGINE` and
//! `QUORATE_HIQLITE` name the programs in `benches/d-engine` and `benches/hiqlite`; without them, those rows
//! are skipped. `MILLIS_PER_TURN` defaults to 10,000, and to 15,000 for `kv/node`. Our members and the
//! clients of ours and etcd use mimalloc, or with `--no-default-features` the system's allocator.
//!
//! An `ops` row runs only if its name starts with a filter, and there can be several filters. It uses the
//! README's node, beside etcd if that has the operation. It runs at its usual size times each of `SCALES`
//! (`1,10`), and takes `TURNS` (5, at least 1) and `MILLIS_PER_TURN` (2,000). In a `restore` row, `time` runs
//! until three new nodes are ready, and `backup` and `verify` are the commands before it.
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
mod etcd_messages;
mod failover;
mod integrity;
mod large;
mod load;
mod node;
mod ops;
mod ours;
mod peer_program;
mod quorum;
mod scale;

use std::process::ExitCode;

use futures::future::join_all;
use quorate_benches::{Better, Row, medians, selected, versus};
use tokio::runtime::{Builder, Runtime};

use self::etcd::Etcd;
use self::load::{CLIENTS, Client, Operation, delivery, fill, throughput};
use self::ours::{KvProcesses, Storage};
use self::peer_program::{D_ENGINE, HIQLITE, PeerCluster};

#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    match quorate_benches::role() {
        Some(role) if role == node::ADMIN_ROLE => return quorate::admin::run(std::env::args_os()),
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
            ops::run(&runtime);
        }
    }
    ExitCode::SUCCESS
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
    runtime.block_on(async { (fill(&ours).await, fill(&peers).await) });
    for (name, operation) in
        names.into_iter().zip([Operation::Put, Operation::Get]).filter(|(name, _)| selected(name))
    {
        let rate_of =
            |peer: &Option<PeerCluster>| peer.as_ref().map_or(0.0, |peer| peer.throughput(operation));
        let [ours, etcd, d_engine_rate, hiqlite_rate] = medians(
            5,
            [
                &mut || runtime.block_on(throughput(&ours, operation)),
                &mut || runtime.block_on(throughput(&peers, operation)),
                &mut || rate_of(&d_engine),
                &mut || rate_of(&hiqlite),
            ],
        );
        let row =
            |peer, peer_name| Row { name, ours, peer, peer_name, unit: "ops/s", better: Better::Higher };
        println!("{}", row(etcd, etcd_name));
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
    let name = "kv/put_in_memory/clients=64";
    if selected(name) {
        let (cluster, etcd) = (KvProcesses::start_on(Storage::Memory), runtime.block_on(Etcd::start()));
        let (ours, peers) =
            runtime.block_on(async { (vec![cluster.connect(); CLIENTS], etcd.clients(CLIENTS).await) });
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
