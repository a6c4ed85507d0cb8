//! Planned stops under updates.

use quorate_quorum::error::StoreError;
use quorate_quorum::handle::Replicated;
use quorate_transport::faulty::{Faults, Faulty};

use super::*;

/// Four nodes with a round trip of 80 ms, so that some keys have no replica on their coordinator.
async fn slow_cluster() -> Cluster {
    let mut cluster = Cluster::stopped(4);
    for node in 1..=4 {
        let transport = Faulty::new(Arc::new(cluster.network.join(NodeId::new(node))), node);
        let mut faults = Faults::default();
        faults.delay = Duration::from_millis(40);
        transport.set(faults);
        cluster.start_on(Arc::new(transport), cluster.config(node, Start::Found)).await;
    }
    cluster.ready().await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn a_draining_node_finishes_its_own_calls_and_the_updates_of_other_coordinators() {
    let mut cluster = slow_cluster().await;
    let increment = |store: &Store, key: u64, delay: Duration| {
        let views = store.counter(VIEWS).unwrap();
        tokio::spawn(async move {
            sleep(delay).await;
            views.increment(key.to_string(), 1).await
        })
    };
    // At each moment of the drain, some of these are in each phase.
    let delay = |key: u64| Duration::from_millis(key * 10);
    let mut calls = Vec::new();
    for node in 1..=3 {
        calls.extend((0..40).map(|key| increment(cluster.store(node), key, delay(key))));
    }
    calls.push(increment(cluster.store(4), 40, delay(19)));
    sleep(delay(20)).await;
    cluster.store(4).drain().await;
    assert_eq!(increment(cluster.store(4), 40, Duration::ZERO).await.unwrap(), Err(StoreError::NotRunning));
    cluster.stop(4).await;
    for call in calls {
        call.await.unwrap().unwrap();
    }
    let views = cluster.store(1).counter(VIEWS).unwrap();
    assert_eq!(views.get("20").await.unwrap(), 3);
    assert_eq!(views.get("40").await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_safe_shutdown_fails_no_update_of_another_coordinator() {
    let cluster = slow_cluster().await;
    let views = cluster.store(1).counter(VIEWS).unwrap();
    let calls = Vec::from_iter((0..400_u64).map(|key| {
        let views = views.clone();
        tokio::spawn(async move {
            sleep(Duration::from_millis(key * 2)).await;
            views.increment(key.to_string(), 1).await
        })
    }));
    cluster.store(4).shutdown_when_safe(Duration::from_secs(60)).await.unwrap();
    for call in calls {
        call.await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_waits_for_the_restart_of_the_only_node() {
    let mut cluster = Cluster::new(1).await;
    let views = cluster.client("memory:1").counter(VIEWS);
    views.increment("page", 1).await.unwrap();
    let restart = async {
        cluster.store(1).drain().await;
        cluster.restart(1).await;
    };
    let ((), result) = tokio::join!(restart, views.increment("page", 1));
    result.unwrap();
    assert_eq!(views.get("page").await.unwrap(), 2);
}
