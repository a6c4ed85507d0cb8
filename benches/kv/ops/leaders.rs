//! Single-leader and multi-leader replication: three nodes in this process, on redb and an in-memory network.

use std::sync::Arc;

use futures::future::join_all;
use quorate::replication::multi_leader::{self, Site};
use quorate::replication::single_leader::{self, Freshness, Replica};
use quorate::replication::storage::Redb;
use quorate::transport::MemoryNetwork;
use quorate_kv::Bytes;
use tempfile::TempDir;
use tokio::time::Instant;

use super::calls::{Sample, VALUE_BYTES, eventually, for_each, key, value};
use super::table::{Size, Table};
use crate::load::CLIENTS;

pub(super) async fn rows() {
    let mut table = Table::fresh();
    table.row("single_leader/fill", KEYS, single_leader).await;
    table.row("multi_leader/fill", KEYS, multi_leader).await;
}

async fn single_leader((): &mut (), keys: usize) -> Sample {
    let (network, directory) = (MemoryNetwork::new(1.into()), TempDir::new().expect("a temporary directory"));
    let mut replicas = Vec::new();
    for node in NODES {
        let config = single_leader::Config::new(node, NODES).founded_by(1);
        let replica = Replica::start(Arc::new(network.join(node.into())), storage(&directory, node), config);
        replicas.push(replica.await.expect("the replica starts"));
    }
    for replica in &replicas {
        replica.until(|status| status.is_full).await.expect("the replica runs");
    }
    let put =
        async |number| replicas[0].put(key("", number), value(number, VALUE_BYTES)).await.expect("it leads");
    let sample = for_each(0..keys, CLIENTS, async |number| {
        put(number).await;
    })
    .await;
    let filled = Instant::now();
    let follower = replicas[2].fresh(Freshness::after(put(0).await));
    let get = async |number| eventually(async || follower.get(key("", number)).await).await;
    get(0).await;
    let sample = read_back(sample.with_time("lag", filled.elapsed()), keys, get).await;
    join_all(replicas.iter().map(Replica::shutdown)).await;
    sample
}

/// Each site takes a third of the writes.
async fn multi_leader((): &mut (), keys: usize) -> Sample {
    let (network, directory) = (MemoryNetwork::new(1.into()), TempDir::new().expect("a temporary directory"));
    let mut sites = Vec::new();
    for node in NODES {
        let peers = NODES.into_iter().filter(|peer| *peer != node);
        let config = peers.fold(multi_leader::Config::new(node), multi_leader::Config::link);
        let config = config.conflicts(multi_leader::Conflicts::Keep);
        let site = Site::start(Arc::new(network.join(node.into())), storage(&directory, node), config);
        sites.push(site.await.expect("the site starts"));
    }
    let sample = for_each(0..keys, CLIENTS, async |number| {
        sites[number % 3].put(key("", number), value(number, VALUE_BYTES)).await.expect("the put succeeds");
    })
    .await;
    let filled = Instant::now();
    let get = async |number| {
        let found =
            async || sites[0].get(key("", number)).await.expect("the site runs").ok_or("it is missing");
        Some(eventually(found).await)
    };
    join_all((keys - CLIENTS..keys).map(&get)).await;
    let sample = read_back(sample.with_time("lag", filled.elapsed()), keys, get).await;
    join_all(sites.iter().map(Site::shutdown)).await;
    sample
}

/// Checks each key, and adds the time that those reads took.
async fn read_back(sample: Sample, keys: usize, get: impl AsyncFn(usize) -> Option<Bytes>) -> Sample {
    let start = Instant::now();
    for_each(0..keys, CLIENTS, async |number| {
        assert_eq!(get(number).await.expect("the key exists"), value(number, VALUE_BYTES));
    })
    .await;
    sample.with_time("read_all", start.elapsed())
}

fn storage(directory: &TempDir, node: u64) -> Redb {
    Redb::open(directory.path().join(node.to_string())).expect("the file opens")
}

const KEYS: Size = ("keys", 5000);
const NODES: [u64; 3] = [1, 2, 3];
