//! `Replica` and `Site` over an in-memory network, on Tokio's paused clock.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{ClusterId, NodeId, Outcome, StoreId};
use quorate_multi_leader::{self as multi_leader, Conflicts, Site};
use quorate_quorum as quorum;
use quorate_quorum::Store;
use quorate_quorum::error::{StartError, StopReason};
use quorate_quorum::keyspace::Keyspace;
use quorate_quorum::view::{Member, View};
use quorate_single_leader::{
    Acknowledge, Change, Config, Error, Event, Freshness, Promotion, Replica, SINGLE_LEADER_PROTOCOL,
};
use quorate_storage::{KeyspaceId, SimulatedStorage, StorageError, Tenant};
use quorate_test_support::warnings::Warnings;
use quorate_transport::MemoryNetwork;
use quorate_transport::memory::{MemoryConfig, MemoryTransport};

fn join(network: &MemoryNetwork, node: u64) -> Arc<MemoryTransport> {
    Arc::new(network.join(NodeId::new(node)))
}

fn storage(node: u64) -> SimulatedStorage {
    SimulatedStorage::new(StoreId::new(100 + u128::from(node)))
}

async fn three(network: &MemoryNetwork) -> Vec<Replica> {
    let mut replicas = Vec::new();
    for node in 1..=3 {
        let config = Config::new(node, 1..=3).founded_by(1);
        replicas.push(Replica::start(join(network, node), storage(node), config).await.expect("it starts"));
    }
    replicas
}

fn text(value: &'static str) -> Option<Bytes> {
    Some(Bytes::from_static(value.as_bytes()))
}

#[tokio::test(start_paused = true)]
async fn follower_reads_meet_the_requested_freshness() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let nodes = three(&network).await;
    let written = nodes[0].write(vec![Change::put("a", "1"), Change::put("b", "2")]).await.unwrap();
    let (values, at) = nodes[2].fresh(Freshness::after(written)).read(["b", "a", "c"]).await.unwrap();
    assert_eq!((values, at), (vec![text("2"), text("1"), None], written));
    // The follower asks the leader instead of waiting for a heartbeat.
    nodes[0].delete("a").await.unwrap();
    let start = tokio::time::Instant::now();
    assert_eq!(nodes[1].fresh(Freshness::within(Duration::ZERO)).get("a").await, Ok(None));
    assert!(start.elapsed() < Duration::from_millis(50), "{:?}", start.elapsed());
    // A partitioned follower detects that it is stale.
    network.isolate(NodeId::new(2));
    tokio::time::sleep(Duration::from_secs(2)).await;
    let stale = nodes[1].within(Duration::from_secs(1)).fresh(Freshness::within(Duration::from_secs(1)));
    assert_eq!(stale.get("b").await, Err(Error::Stale));
    assert_eq!(nodes[1].get("b").await, Err(Error::Stale));
    assert_eq!(nodes[1].fresh(Freshness::ANY).get("b").await, Ok(text("2")));
    assert!(nodes[1].status().lag.time >= Duration::from_secs(2));
}

#[tokio::test(start_paused = true)]
async fn only_the_leader_accepts_writes_and_errors_report_their_outcome() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let nodes = three(&network).await;
    nodes[0].put("a", "1").await.unwrap();
    nodes[1].until(|status| status.leader.is_some()).await.unwrap();
    let refused = nodes[1].put("a", "2").await.unwrap_err();
    assert_eq!(
        (refused.outcome(), refused),
        (Outcome::NotDone, Error::NotLeader { leader: Some(NodeId::new(1)) })
    );
    network.isolate(NodeId::new(1));
    let unknown = nodes[0].within(Duration::from_secs(1)).put("a", "3").await.unwrap_err();
    assert_eq!(
        (unknown.outcome(), unknown),
        (Outcome::Unknown, Error::Indeterminate { acked: 0, needed: 1 })
    );
    let alone = nodes[0].acknowledged(Acknowledge::Asynchronous).put("a", "4").await;
    assert!(alone.is_ok(), "{alone:?}");
}

#[tokio::test(start_paused = true)]
async fn a_switchover_loses_no_write() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let nodes = three(&network).await;
    nodes[1].until(|status| status.is_full).await.unwrap();
    let last = nodes[0].acknowledged(Acknowledge::Asynchronous).put("a", "1").await.unwrap();
    let epoch = nodes[1].promote(Promotion::Lossless).await.unwrap();
    assert_eq!(epoch.number, 2);
    assert_eq!(nodes[1].fresh(Freshness::after(last)).get("a").await, Ok(text("1")));
    nodes[1].put("a", "2").await.unwrap();
    assert!(matches!(nodes[0].put("a", "3").await, Err(Error::NotLeader { .. })));
    assert_eq!(nodes[0].fresh(Freshness::within(Duration::ZERO)).get("a").await, Ok(text("2")));
}

#[tokio::test(start_paused = true)]
async fn a_returning_leader_reports_its_lost_writes() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let lost = Arc::new(Mutex::new(Vec::new()));
    let told = Arc::clone(&lost);
    let observer = move |event: &Event| {
        if let Event::Lost { changes, .. } = event {
            told.lock().unwrap().extend(changes.clone());
        }
    };
    let config = |node| Config::new(node, 1..=2).acknowledge(Acknowledge::Asynchronous).founded_by(1);
    let (transport, protocol) = (join(&network, 1), SINGLE_LEADER_PROTOCOL);
    let old = Replica::start_observed(transport, protocol, storage(1), config(1), observer).await.unwrap();
    let new = Replica::start(join(&network, 2), storage(2), config(2)).await.unwrap();
    old.put("a", "1").await.unwrap();
    new.until(|status| status.last.index == 2 && status.is_full).await.unwrap();
    network.cut(NodeId::new(1), NodeId::new(2));
    let mark = old.put("a", "2").await.unwrap();
    new.promote(Promotion::Forced).await.unwrap();
    network.heal(NodeId::new(1), NodeId::new(2));
    let status = old.until(|status| status.is_full && status.last.epoch.number == 2).await.unwrap();
    assert_eq!(status.leader, Some(NodeId::new(2)));
    assert_eq!(*lost.lock().unwrap(), [Change::put("a", "2")]);
    assert_eq!(old.get("a").await, Ok(text("1")));
    assert_eq!(old.fresh(Freshness::after(mark)).get("a").await, Err(Error::Lost(mark)));
}

#[tokio::test(start_paused = true)]
async fn a_leader_releases_its_storage_and_resumes_after_a_restart() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let disk = storage(1);
    let config = Config::new(1, [1]).acknowledge(Acknowledge::Asynchronous).founded_by(1);
    let node = Replica::start(join(&network, 1), disk.clone(), config.clone()).await.unwrap();
    node.put("a", "1").await.unwrap();
    assert!(matches!(node.shutdown().await, StopReason::Shutdown));
    assert_eq!(node.put("a", "2").await, Err(Error::NotRunning));
    disk.crash(0);
    let node = Replica::start(join(&network, 1), disk.clone(), config.clone()).await.unwrap();
    assert_eq!(node.get("a").await, Ok(text("1")));
    node.put("a", "2").await.unwrap();
    disk.fail_next_sync();
    assert_eq!(node.put("a", "3").await, Err(Error::Stopped));
    let wrong = Replica::start(join(&network, 2), storage(2), config).await;
    assert!(matches!(wrong, Err(StartError::Config(error)) if error.field() == "node"));
}

/// An oversized message would block all later ones.
#[tokio::test(start_paused = true)]
async fn limits_beyond_those_of_the_transport_are_refused() {
    let mut config = MemoryConfig::default();
    config.body_max = 1 << 20;
    let network = MemoryNetwork::with_config(ClusterId::new(1), config);
    let replica = Replica::start(join(&network, 1), storage(1), Config::new(1, [1, 2]).founded_by(1)).await;
    assert!(matches!(replica, Err(StartError::Config(error)) if error.field() == "entry_bytes_max"));
    let mut config = multi_leader::Config::new(1).conflicts(Conflicts::LastWriter).link(2);
    let site = Site::start(join(&network, 1), storage(1), config.clone()).await;
    assert!(matches!(site, Err(StartError::Config(error)) if error.field() == "record_bytes_max"));
    (config.value_bytes_max, config.record_bytes_max) = (1000, 1500);
    let site = Site::start(join(&network, 1), storage(1), config.conflicts(Conflicts::Keep)).await.unwrap();
    let seen = site.read("key").await.unwrap();
    site.put("key", vec![1; 1000]).await.unwrap();
    let refused = site.put_over("key", vec![2; 1000], &seen).await;
    assert_eq!(refused, Err(multi_leader::Error::TooLong { limit: 1500 }));
}

#[tokio::test(start_paused = true)]
async fn sites_accept_writes_during_a_partition_and_converge() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let disks = [storage(1), storage(2)];
    let config = |node| multi_leader::Config::new(node).link(3 - node).conflicts(Conflicts::Keep);
    let first = Site::start(join(&network, 1), disks[0].clone(), config(1)).await.unwrap();
    let second = Site::start(join(&network, 2), disks[1].clone(), config(2)).await.unwrap();
    network.cut(NodeId::new(1), NodeId::new(2));
    first.put("cart", "book").await.unwrap();
    tokio::time::sleep(Duration::from_millis(5)).await;
    second.put("cart", "pen").await.unwrap();
    network.heal(NodeId::new(1), NodeId::new(2));
    tokio::time::sleep(Duration::from_secs(5)).await;
    let seen = first.read("cart").await.unwrap();
    assert_eq!((seen.values.len(), second.read("cart").await.unwrap().values), (2, seen.values.clone()));
    second.put_over("cart", "book and pen", &seen).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(first.read("cart").await.unwrap().values, ["book and pen"]);
    // The checkpoint survives the restart.
    assert!(matches!(first.shutdown().await, StopReason::Shutdown));
    disks[0].crash(0);
    let first = Site::start(join(&network, 1), disks[0].clone(), config(1)).await.unwrap();
    second.delete("cart").await.unwrap();
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(first.get("cart").await, Ok(None));
}

/// The old leader is down, and the new one has no follower.
#[tokio::test(start_paused = true)]
async fn a_leader_without_followers_serves_reads_of_any_freshness() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let disks = [storage(1), storage(2)];
    let config = |node| Config::new(node, [1, 2]).founded_by(1);
    let start =
        |node: u64| Replica::start(join(&network, node), disks[node as usize - 1].clone(), config(node));
    let (old, new) = (start(1).await.unwrap(), start(2).await.unwrap());
    old.write(vec![Change::put("a", "1"), Change::put("b", "1")]).await.unwrap();
    old.shutdown().await;
    new.promote(Promotion::Forced).await.unwrap();
    assert_eq!(new.get("a").await, Err(Error::Stale));
    let new = new.fresh(Freshness::ANY);
    let any_after = |mark| Freshness { after: Some(mark), ..Freshness::ANY };
    let (values, at) = new.read(["a", "b"]).await.unwrap();
    assert_eq!(values, [text("1"), text("1")]);
    assert_eq!(new.fresh(any_after(at)).get("a").await, Ok(text("1")));
    // An unreplicated write is visible only if it was acknowledged.
    assert!(matches!(new.put("b", "2").await, Err(Error::Indeterminate { acked: 0, needed: 1 })));
    assert_eq!(new.get("b").await, Err(Error::Unacknowledged));
    assert_eq!(new.get("a").await, Ok(text("1")));
    assert_eq!(new.fresh(Freshness::within(Duration::ZERO)).get("a").await, Err(Error::Unacknowledged));
    let alone = new.acknowledged(Acknowledge::Asynchronous).put("c", "3").await.unwrap();
    assert_eq!(new.fresh(any_after(alone)).get("c").await, Ok(text("3")));
    // The same holds after a restart.
    new.shutdown().await;
    drop(new);
    let new = start(2).await.unwrap().fresh(Freshness::ANY);
    assert_eq!(new.get("a").await, Ok(text("1")));
    let old = start(1).await.unwrap();
    assert_eq!(new.fresh(Freshness::within(Duration::ZERO)).get("b").await, Ok(text("2")));
    assert_eq!(old.fresh(Freshness::after(alone)).read(["b", "c"]).await.unwrap().0, [text("2"), text("3")]);
}

#[tokio::test(start_paused = true)]
async fn a_replaced_leader_does_not_confirm_its_leadership() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let nodes = three(&network).await;
    nodes[0].put("a", "1").await.unwrap();
    assert_eq!(nodes[0].promote(Promotion::Lossless).await.unwrap().number, 1);
    network.isolate(NodeId::new(1));
    nodes[1].promote(Promotion::Lossless).await.unwrap();
    tokio::time::sleep(Duration::from_millis(1)).await;
    let refused = nodes[0].promote(Promotion::Lossless).await;
    assert_eq!(refused, Err(Error::Unfenced { fenced: 0, needed: 1 }));
    let promotion = nodes[0].promote(Promotion::Lossless);
    let (refused, ()) = tokio::join!(promotion, async { network.heal_all() });
    assert_eq!(refused, Err(Error::Outbid));
}

/// Polls a future once and drops it. Returns whether it completed.
async fn polled_once<T>(future: impl Future<Output = T>) -> bool {
    let mut future = pin!(future);
    poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx).is_ready())).await
}

#[tokio::test(start_paused = true)]
async fn a_request_continues_after_its_future_is_dropped() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let nodes = three(&network).await;
    nodes[1].until(|status| status.is_full).await.unwrap();
    assert!(!polled_once(nodes[0].put("a", "1")).await);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(nodes[2].get("a").await, Ok(text("1")));
    assert!(!polled_once(nodes[1].promote(Promotion::Lossless)).await);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(nodes[1].status().leads);
    let site = Site::start(
        join(&network, 4),
        storage(4),
        multi_leader::Config::new(4).conflicts(Conflicts::LastWriter),
    )
    .await
    .unwrap();
    assert!(!polled_once(site.put("a", "1")).await);
    assert_eq!(site.get("a").await, Ok(text("1")));
}

/// One style would misread or delete the records of another.
#[tokio::test(start_paused = true)]
async fn storage_with_another_owner_is_refused() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let disks = [storage(1), storage(2), storage(3)];
    let keys = KeyspaceId::new(0);
    let config = Config::new(1, [1]).acknowledge(Acknowledge::Asynchronous).founded_by(1);
    let replica = || Replica::start(join(&network, 1), disks[0].clone(), config.clone());
    let site = |disk: usize| {
        Site::start(
            join(&network, 1),
            disks[disk].clone(),
            multi_leader::Config::new(1).conflicts(Conflicts::LastWriter),
        )
    };
    let store = |disk: usize| {
        let mut config = quorum::Config::new(NodeId::new(1), View::new(1, [Member::new(NodeId::new(1))]));
        config.start = quorum::config::Start::Found;
        let config = config.keyspace(keys, Keyspace::LAST_WRITER);
        Store::start(join(&network, 1), disks[disk].clone(), config)
    };
    let taken = |error: Option<StartError>| match error {
        Some(StartError::Storage(StorageError::Taken(tenant))) => tenant,
        other => panic!("{other:?}"),
    };
    let first = replica().await.unwrap();
    first.put("a", "1").await.unwrap();
    first.shutdown().await;
    let second = site(1).await.unwrap();
    second.put("a", "1").await.unwrap();
    second.shutdown().await;
    let third = store(2).await.unwrap();
    third.last_writer(keys).unwrap().put("a", "1").await.unwrap();
    third.shutdown().await;
    assert_eq!(taken(site(0).await.err()), Tenant::SingleLeader);
    assert_eq!(taken(store(0).await.err()), Tenant::SingleLeader);
    assert_eq!(taken(store(1).await.err()), Tenant::MultiLeader);
    assert_eq!(taken(site(2).await.err()), Tenant::Quorums);
    assert_eq!(replica().await.unwrap().get("a").await, Ok(text("1")));
}

#[tokio::test(start_paused = true)]
async fn a_single_node_works_with_the_defaults_and_a_missing_log_is_reported() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let alone =
        Replica::start(join(&network, 1), storage(1), Config::new(1, [1]).founded_by(1)).await.unwrap();
    alone.put("a", "1").await.unwrap();
    assert_eq!(alone.get("a").await, Ok(text("1")));
    let stranger = Replica::start(join(&network, 2), storage(2), Config::new(2, [2, 3]).founded_by(7)).await;
    assert!(matches!(stranger, Err(StartError::Config(error)) if error.field() == "start"));
    let unfounded = Replica::start(join(&network, 3), storage(3), Config::new(3, [2, 3])).await.unwrap();
    assert_eq!(unfounded.promote(Promotion::Forced).await, Err(Error::Unfounded));
    assert_eq!(unfounded.get("a").await, Err(Error::Unfounded));
}

#[tokio::test(start_paused = true)]
async fn a_rejected_start_gives_the_values() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let config = |node| Config::new(node, 1..=3).founded_by(1);
    let disk = storage(2);
    Replica::start(join(&network, 2), disk.clone(), config(2)).await.unwrap().shutdown().await;
    let error = Replica::start(join(&network, 3), disk, config(3)).await.unwrap_err().to_string();
    assert!(error.contains("this is node 3, the storage's node is 2"), "{error}");

    let small = Config { batch_bytes_max: 17, ..config(1) };
    let error = Replica::start(join(&network, 1), storage(1), small).await.unwrap_err();
    assert_eq!(error.to_string(), "invalid config: `batch_bytes_max` is 17; allowed: 1 KiB or more");
}

/// The configured mode would have preserved the write.
#[tokio::test(start_paused = true)]
async fn a_write_in_a_weaker_mode_can_be_lost_and_that_is_logged() {
    let warnings = Warnings::capture();
    let network = MemoryNetwork::new(ClusterId::new(1));
    let nodes = three(&network).await;
    nodes[0].put("a", "1").await.unwrap();
    nodes[1].until(|status| status.last.index == 2).await.unwrap();
    network.isolate(NodeId::new(1));
    for _ in 0..5 {
        nodes[0].acknowledged(Acknowledge::Asynchronous).put("b", "secret").await.unwrap();
    }
    nodes[1].promote(Promotion::Lossless).await.unwrap();
    network.heal_all();
    nodes[0].until(|status| status.is_full && status.last.epoch.number == 2).await.unwrap();
    assert_eq!(nodes[0].read(["a", "b"]).await.unwrap().0, [text("1"), None]);
    // Repeated warnings are logged at powers of two.
    let told = warnings.messages();
    let lost = |index| format!("rolled back the write at log index {index}, which was lost in a failover");
    assert_eq!(told, [lost(3), lost(4), lost(6)]);
}
