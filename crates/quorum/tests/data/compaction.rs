//! Copies of a key that have missed a compaction.

use quorate_quorum::Level;
use quorate_quorum::crdt::Counter;
use quorate_quorum::error::{Error, Outcome, Refusal, StoreError};
use quorate_storage::backup::restore;

use super::*;

fn views(cluster: &Cluster, node: u64) -> Counter {
    cluster.store(node).counter(VIEWS).unwrap()
}

/// Replaces a node's disk, and adds one to the counter under the node's new actor ID.
async fn add_writer(cluster: &mut Cluster, node: u64) {
    cluster.stop(node).await;
    cluster.disks.remove(&node);
    cluster.start(node, Start::Join).await;
    cluster.store(node).ready().await.unwrap();
    views(cluster, node).increment("home", 1).await.unwrap();
}

/// A counter at 16, whose next writer causes a compaction.
async fn nearly_compacted() -> Cluster {
    let mut cluster = Cluster::new(3).await;
    // A node hands over only the records of the last half of this period.
    cluster.grace = 3600 * SECOND;
    for round in 0..16 {
        add_writer(&mut cluster, 1 + round % 3).await;
    }
    sleep(SECOND).await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn an_increment_counts_after_a_restore_of_backups_from_before_and_after_a_compaction() {
    let mut cluster = nearly_compacted().await;
    let directory = tempfile::tempdir().unwrap();
    let file = |node: u64| directory.path().join(node.to_string());
    for node in [2, 3] {
        cluster.store(node).backup(file(node)).await.unwrap();
    }
    add_writer(&mut cluster, 1).await;
    sleep(5 * SECOND).await;
    cluster.store(1).backup(file(1)).await.unwrap();

    for node in 1..=3 {
        cluster.stop(node).await;
        let mut disk = SimulatedStorage::new(StoreId::new(node.into()));
        restore(file(node), &mut disk).unwrap();
        cluster.disks.insert(node, disk);
    }
    for node in 1..=3 {
        cluster.start(node, Start::Found).await;
    }
    cluster.ready().await;
    views(&cluster, 2).increment("home", 100).await.unwrap();
    assert_eq!(views(&cluster, 1).at(Level::ALL).get("home").await, Ok(117));
}

#[tokio::test(start_paused = true)]
async fn a_removed_node_hands_over_its_increment_after_a_compaction() {
    let mut cluster = nearly_compacted().await;
    cluster.network.isolate(NodeId::new(3));
    views(&cluster, 3).at(Level::ONE).increment("home", 100).await.unwrap();
    cluster.store(1).remove_node(3).await.unwrap();
    add_writer(&mut cluster, 1).await;
    sleep(4 * SECOND).await;

    cluster.network.heal_all();
    converge().await;
    assert_eq!(views(&cluster, 1).get("home").await, Ok(117));
}

/// Adds enough writers on node 1 for two compactions of a nearly compacted counter, which is then at 35.
async fn compact_twice(cluster: &mut Cluster) {
    for _ in 0..19 {
        add_writer(cluster, 1).await;
        sleep(2 * SECOND).await;
    }
}

/// A stopped cluster on restored storage. The backups of the nodes in `old` are two compactions behind the
/// others, which are at 35.
async fn restored_with_old_backups(old: &[u64]) -> Cluster {
    let mut cluster = nearly_compacted().await;
    let directory = tempfile::tempdir().unwrap();
    let file = |node: u64| directory.path().join(node.to_string());
    for node in old {
        cluster.store(*node).backup(file(*node)).await.unwrap();
    }
    compact_twice(&mut cluster).await;
    for node in (1..=3).filter(|node| !old.contains(node)) {
        cluster.store(node).backup(file(node)).await.unwrap();
    }
    for node in 1..=3 {
        cluster.stop(node).await;
        let mut disk = SimulatedStorage::new(StoreId::new(node.into()));
        restore(file(node), &mut disk).unwrap();
        cluster.disks.insert(node, disk);
    }
    cluster
}

#[tokio::test(start_paused = true)]
async fn an_increment_on_a_copy_that_has_missed_two_compactions_is_not_acknowledged_and_lost() {
    for old in [&[3][..], &[2, 3]] {
        let mut cluster = restored_with_old_backups(old).await;
        for node in 1..=3 {
            cluster.start(node, Start::Found).await;
        }
        cluster.ready().await;
        views(&cluster, 3).increment("home", 100).await.unwrap();
        converge().await;
        assert_eq!(views(&cluster, 1).get("home").await, Ok(135));

        // The end of the wait is stored too.
        cluster.stop(1).await;
        cluster.restart(2).await;
        cluster.restart(3).await;
        views(&cluster, 3).increment("home", 1000).await.unwrap();
    }
}

/// A restored cluster that runs without node 1, which has the only new backup.
async fn restored_without_the_newest_backup() -> Cluster {
    let mut cluster = restored_with_old_backups(&[2, 3]).await;
    for node in [2, 3] {
        cluster.start(node, Start::Found).await;
    }
    sleep(5 * SECOND).await;
    cluster.store(2).forsake(NodeId::new(1));
    cluster.ready().await;
    assert_update_waits(&cluster).await;
    cluster
}

async fn assert_update_waits(cluster: &Cluster) {
    for level in [Level::ONE, Level::QUORUM] {
        let error = views(cluster, 3).at(level).increment("home", 7).await.unwrap_err();
        assert_eq!(error, StoreError::from(Error::Refused(Refusal::Restored)));
        assert_eq!(error.outcome(), Outcome::NotDone);
    }
    assert_eq!(cluster.store(3).progress().unmerged, [NodeId::new(1)]);
    assert_eq!(views(cluster, 3).get("home").await, Ok(16));
    cluster.sessions(3).put("3f9a", "alice").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn updates_wait_for_the_newest_backup_across_a_restart() {
    let mut cluster = restored_without_the_newest_backup().await;
    cluster.restart(2).await;
    cluster.restart(3).await;
    assert_update_waits(&cluster).await;

    cluster.start(1, Start::Found).await;
    cluster.ready().await;
    views(&cluster, 3).increment("home", 100).await.unwrap();
    converge().await;
    assert_eq!(views(&cluster, 1).at(Level::ALL).get("home").await, Ok(135));
}

#[tokio::test(start_paused = true)]
async fn updates_stop_waiting_for_a_backup_when_its_node_is_removed() {
    let cluster = restored_without_the_newest_backup().await;
    cluster.store(2).remove_node(1).await.unwrap();
    views(&cluster, 3).increment("home", 100).await.unwrap();
    assert_eq!(views(&cluster, 2).get("home").await, Ok(116));
    assert_eq!(cluster.store(3).progress().unmerged, []);
}

#[tokio::test(start_paused = true)]
async fn updates_stop_waiting_for_a_backup_when_its_node_starts_on_empty_storage() {
    let mut cluster = restored_without_the_newest_backup().await;
    cluster.disks.remove(&1);
    cluster.start(1, Start::Join).await;
    cluster.ready().await;
    views(&cluster, 3).increment("home", 100).await.unwrap();
    assert_eq!(views(&cluster, 1).get("home").await, Ok(116));
}

#[tokio::test(start_paused = true)]
async fn a_removed_node_that_has_missed_two_compactions_finishes_its_handover() {
    let mut cluster = nearly_compacted().await;
    cluster.network.isolate(NodeId::new(3));
    views(&cluster, 3).at(Level::ONE).increment("home", 100).await.unwrap();
    cluster.store(1).remove_node(3).await.unwrap();
    compact_twice(&mut cluster).await;

    cluster.network.heal_all();
    sleep(120 * SECOND).await;
    assert!(cluster.disks[&3].scan(VIEWS, &[], usize::MAX).unwrap().records.is_empty());
    assert_eq!(views(&cluster, 1).get("home").await, Ok(35));
}
