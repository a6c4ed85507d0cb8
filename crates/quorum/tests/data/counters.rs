use quorate_core::Outcome;
use quorate_quorum::Level;
use quorate_quorum::error::StoreError;
use quorate_storage::{Key, Write};
use tokio::task::JoinSet;

use super::*;

#[tokio::test(start_paused = true)]
async fn concurrent_increments_on_replicas_and_other_nodes_all_count() {
    let cluster = Cluster::new(5).await;
    let mut clients = JoinSet::new();
    for client in 0..20 {
        let views = cluster.store(1 + client % 5).counter("views").unwrap();
        clients.spawn(async move {
            for _ in 0..10 {
                views.increment("home", 1).await.unwrap();
            }
        });
    }
    clients.join_all().await;
    assert_eq!(cluster.store(1).counter(VIEWS).unwrap().get("home").await, Ok(200));
}

#[tokio::test(start_paused = true)]
async fn an_increment_without_a_quorum_is_not_done_and_a_dead_replica_delays_none() {
    let cluster = Cluster::new(5).await;
    let views = |node| cluster.store(node).counter(VIEWS).unwrap();
    cluster.network.isolate(NodeId::new(5));
    assert_eq!(views(5).increment("0", 100).await.unwrap_err().outcome(), Outcome::NotDone);

    let started = Instant::now();
    for key in 0..20 {
        views(1).increment(key.to_string(), 1).await.unwrap();
    }
    assert!(started.elapsed() < Duration::from_millis(50), "{:?}", started.elapsed());
    cluster.network.heal_all();
    assert_eq!(views(5).at(Level::ALL).get("0").await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn a_sum_beyond_64_bits_is_an_error_until_it_fits_again() {
    let cluster = Cluster::new(3).await;
    let views = cluster.store(1).counter(VIEWS).unwrap();
    views.increment("home", i64::MAX).await.unwrap();
    views.increment("home", 1).await.unwrap();
    assert!(matches!(views.get("home").await, Err(StoreError::Codec(_))));
    views.increment("home", -2).await.unwrap();
    assert_eq!(views.get("home").await, Ok(i64::MAX - 1));
}

/// Each wiped disk writes under a new actor ID.
#[tokio::test(start_paused = true)]
async fn metadata_stays_bounded_through_restarts_and_replaced_disks() {
    let mut cluster = Cluster::new(3).await;
    let mut largest = 0;
    for round in 0..90 {
        let node = 1 + round % 3;
        cluster.stop(node).await;
        cluster.disks.remove(&node);
        cluster.start(node, Start::Join).await;
        cluster.ready().await;
        cluster.store(node).counter(VIEWS).unwrap().increment("home", 2).await.unwrap();
        cluster.store(node).set(CARTS).unwrap().add("ada", "book").await.unwrap();
        if round % 5 == 0 {
            cluster.restart(node).await;
        }
        sleep(SECOND).await;
        largest = largest.max(cluster.stored_bytes(VIEWS)).max(cluster.stored_bytes(CARTS));
    }
    // Without compaction, 90 writers would take 3,600 bytes. Two generations take 1,400.
    assert!(largest < 1_700, "{largest} bytes");
    assert_eq!(cluster.store(1).counter(VIEWS).unwrap().get("home").await, Ok(180));
    assert_eq!(cluster.store(1).set(CARTS).unwrap().get("ada").await.unwrap().to_vec(), ["book"]);
}

#[tokio::test(start_paused = true)]
async fn another_replica_applies_an_increment_if_the_first_has_a_corrupt_record() {
    let cluster = Cluster::new(3).await;
    let views = cluster.store(1).counter(VIEWS).unwrap();
    views.clone().at(Level::ALL).increment("home", 1).await.unwrap();
    let damage = Write::Record { key: Key::new(VIEWS, "home"), record: Some("garbage".into()) };
    cluster.disks[&1].clone().write(&[damage]).unwrap();
    views.increment("home", 1).await.unwrap();
    assert_eq!(views.get("home").await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn a_scan_finds_a_counter_whose_replicas_are_each_at_zero() {
    let cluster = Cluster::new(3).await;
    let views = |node| cluster.store(node).counter(VIEWS).unwrap();
    views(1).at(Level::ALL).increment("home", 1).await.unwrap();
    cluster.network.cut(NodeId::new(1), NodeId::new(2));
    views(1).increment("home", -1).await.unwrap();
    views(2).increment("home", -1).await.unwrap();
    cluster.network.heal_all();
    cluster.network.isolate(NodeId::new(3));
    assert_eq!(views(1).scan_range(.., 10).await.unwrap().entries, [("home".into(), Ok(-1))]);
}
