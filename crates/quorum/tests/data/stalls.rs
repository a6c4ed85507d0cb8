//! Disks that stall under a running `Store`.

use quorate_driver::simulation::{self, DiskStall};
use quorate_quorum::keyspace::Context;

use super::*;

/// Three idle nodes, of which the `stalled` ones have had that fault for long enough to report it. It needs a
/// simulation.
async fn cluster_with(stall: &DiskStall, stalled: &[u64]) -> Cluster {
    let mut cluster = Cluster::stopped(3);
    for node in 1..=3 {
        let start = cluster.start(node, Start::Found);
        if stalled.contains(&node) { stall.scope(start).await } else { start.await }
    }
    cluster.ready().await;
    sleep(5 * SECOND).await;
    stall.set(true);
    sleep(8 * SECOND).await;
    assert_eq!(cluster.healthy(), [1, 2, 3].map(|node| !stalled.contains(&node)));
    cluster
}

#[tokio::test(start_paused = true)]
async fn an_idle_node_with_a_stalled_disk_has_a_peer_apply_its_update() {
    let _simulation = simulation::enter(1);
    let cluster = cluster_with(&DiskStall::default(), &[3]).await;
    cluster.store(3).counter(VIEWS).unwrap().increment("home", 1).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_idle_node_with_a_stalled_disk_has_a_peer_assign_its_dot() {
    let _simulation = simulation::enter(1);
    let cluster = cluster_with(&DiskStall::default(), &[3]).await;
    let notes = cluster.store(3).causal_named("notes").unwrap();
    notes.put("ada", "note", &Context::default()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_client_avoids_a_seed_with_a_stalled_disk() {
    let _simulation = simulation::enter(1);
    let cluster = cluster_with(&DiskStall::default(), &[1]).await;
    let sessions = cluster.client("memory:1").last_writer(SESSIONS);
    for _ in 0..5 {
        sessions.put("ada", "session").await.unwrap();
        sleep(3 * SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_update_waits_while_all_disks_are_stalled() {
    let _simulation = simulation::enter(1);
    let stall = DiskStall::default();
    let cluster = cluster_with(&stall, &[1, 2, 3]).await;
    tokio::spawn(async move {
        sleep(2 * SECOND).await;
        stall.set(false);
    });
    let views = cluster.store(1).counter(VIEWS).unwrap();
    views.increment("home", 1).await.unwrap();
    assert_eq!(views.get("home").await, Ok(1));
}
