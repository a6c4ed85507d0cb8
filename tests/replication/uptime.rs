//! Nodes that have been running for more than a year.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use quorate_core::{ClusterId, NodeId, StoreId};
use quorate_multi_leader::{self as multi_leader, Site};
use quorate_quorum::Store;
use quorate_quorum::config::{Config, Start};
use quorate_quorum::keyspace::Keyspace;
use quorate_quorum::view::{Member, View};
use quorate_single_leader::{self as single_leader, Freshness, Replica};
use quorate_storage::{KeyspaceId, MemoryStorage};
use quorate_transport::MemoryNetwork;
use quorate_transport::memory::MemoryTransport;
use tokio::sync::oneshot;
use tokio::time::{advance, sleep};

#[tokio::test(start_paused = true)]
async fn a_leaderless_store_sleeps_and_serves_after_400_days() {
    let (keyspace, mut handles) = (KeyspaceId::new(1), Vec::new());
    for (node, transport, storage) in two_nodes() {
        let view = View::new(2, [1, 2].map(NodeId::new).map(Member::new));
        let mut config = Config::new(NodeId::new(node), view).keyspace(keyspace, Keyspace::LAST_WRITER);
        config.start = Start::Found;
        handles.push(Store::start(transport, storage, config).await.unwrap().last_writer(keyspace).unwrap());
    }
    sleep(Duration::from_secs(1)).await;
    handles[0].put("key", "young").await.unwrap();
    idle_after_400_days().await;
    handles[0].put("key", "old").await.unwrap();
    assert_eq!(handles[1].get("key").await, Ok(Some("old".into())));
}

#[tokio::test(start_paused = true)]
async fn a_single_leader_group_sleeps_and_serves_after_400_days() {
    let mut replicas = Vec::new();
    for (node, transport, storage) in two_nodes() {
        let config = single_leader::Config::new(node, 1..=2).founded_by(1);
        replicas.push(Replica::start(transport, storage, config).await.unwrap());
    }
    replicas[0].put("key", "young").await.unwrap();
    idle_after_400_days().await;
    let written = replicas[0].put("key", "old").await.unwrap();
    assert_eq!(replicas[1].fresh(Freshness::after(written)).get("key").await, Ok(Some("old".into())));
}

#[tokio::test(start_paused = true)]
async fn multi_leader_sites_sleep_and_serve_after_400_days() {
    let mut sites = Vec::new();
    for (node, transport, storage) in two_nodes() {
        let config =
            multi_leader::Config::new(node).conflicts(multi_leader::Conflicts::LastWriter).link(3 - node);
        sites.push(Site::start(transport, storage, config).await.unwrap());
    }
    sites[0].put("key", "young").await.unwrap();
    sleep(Duration::from_secs(1)).await;
    idle_after_400_days().await;
    sites[0].put("key", "old").await.unwrap();
    sleep(Duration::from_secs(1)).await;
    assert_eq!(sites[1].get("key").await, Ok(Some("old".into())));
}

fn two_nodes() -> [(u64, Arc<MemoryTransport>, MemoryStorage); 2] {
    let network = MemoryNetwork::new(ClusterId::new(1));
    [1, 2].map(|node| {
        (node, Arc::new(network.join(NodeId::new(node))), MemoryStorage::new(StoreId::new(node.into())))
    })
}

/// Jumps 400 days ahead, then lets 5 s pass. The paused clock advances only while all tasks sleep, so a task
/// that spins would block it forever. A watchdog thread turns that into a failure.
async fn idle_after_400_days() {
    let ((_finished, watched), (alarm, spins)) = (mpsc::channel::<()>(), oneshot::channel());
    std::thread::spawn(move || alarm.send(watched.recv_timeout(Duration::from_secs(30))));
    advance(Duration::from_secs(400 * 24 * 3600)).await;
    tokio::select! {
        () = sleep(Duration::from_secs(5)) => {}
        _ = spins => panic!("a node spins instead of sleeping"),
    }
}
