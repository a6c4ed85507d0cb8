//! Nodes that start on an older copy of their storage, or on a restored backup.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::NodeId;
use quorate_single_leader::{Acknowledge, Config, Error, Event, Freshness, Promotion};
use quorate_storage::backup::BackupInfo;
use quorate_storage::backup::restore;
use quorate_storage::error::StartError;
use quorate_storage::{SimulatedStorage, StateName, Storage, StorageError, Write};

use super::disks::{copy, empty};
use super::group::{Group, invalid_field, map, settle};

/// Backs a node up and restores that into new storage.
pub(super) async fn restored(group: &Group, node: u64) -> SimulatedStorage {
    let directory = tempfile::tempdir().expect("a directory");
    let (path, mut disk) = (directory.path().join("backup"), empty(900 + u128::from(node)));
    group.node(node).backup(&path).await.expect("the backup is written");
    restore(&path, &mut disk).expect("the backup is restored");
    disk
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_restored_node_catches_up_before_the_group_resumes_writing() {
    for mode in [Acknowledge::Asynchronous, Acknowledge::SemiSynchronous(1), Acknowledge::Synchronous] {
        for (nodes, node, is_backup) in (0..8).map(|case| (2 + case / 4, 1 + case % 2, case & 2 != 0)) {
            let config = move |node| Config::new(node, 1..=nodes).acknowledge(mode);
            let mut group = Group::new(config).bootstrap(100).await;
            group.node(1).put("a", "1").await.unwrap();
            let old = if is_backup { restored(&group, node).await } else { copy(&group.disk(node)) };
            let token = group.node(1).put("b", "2").await.unwrap();
            settle().await;
            group.start(node, old).await;
            let fresh = group.node(node).fresh(Freshness::within(Duration::ZERO));
            let (written, read) = tokio::join!(group.node(1).put("c", "3"), fresh.get("b"));
            assert!(written.unwrap() > token);
            assert_eq!(read, Ok(Some("2".into())));
            group.assert_all(&[("a", "1"), ("b", "2"), ("c", "3")]).await;
            assert!(group.saw(node, |event| *event == Event::Restored));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_restored_leader_waits_for_the_only_follower_that_a_write_needs() {
    let mut group = Group::of(2).await;
    let old = copy(&group.disk(1));
    group.node(1).put("a", "1").await.unwrap();
    group.node(2).shutdown().await;
    group.start(1, old).await;
    assert_eq!(group.node(1).put("b", "2").await, Err(Error::Stale));
    group.start(2, group.disk(2)).await;
    group.assert_all(&[("a", "1")]).await;
}

#[tokio::test(start_paused = true)]
async fn promoting_an_older_copy_at_once_loses_nothing() {
    let mut group = Group::of(2).await;
    let old = copy(&group.disk(2));
    group.node(1).put("a", "1").await.unwrap();
    group.start(2, old).await;
    group.node(2).promote(Promotion::Lossless).await.unwrap();
    group.assert_all(&[("a", "1")]).await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_keeps_the_writes_that_a_restored_leader_has_written_over() {
    let mut group = Group::of(3).await;
    let old = copy(&group.disk(1));
    group.network.isolate(NodeId::new(3));
    let token = group.node(1).put("a", "1").await.unwrap();
    group.node(2).shutdown().await;
    group.network.heal_all();
    group.start(1, old).await;
    // This is also what a plain restart looks like with one node down, so the write succeeds.
    group.node(1).put("b", "2").await.unwrap();
    assert_eq!(group.node(1).fresh(Freshness::after(token)).get("a").await, Err(Error::Lost(token)));
    group.start(2, group.disk(2)).await;
    settle().await;
    assert!(group.saw(2, |event| matches!(event, Event::Diverged { .. })));
    assert_eq!((group.records(1), group.records(2)), (map(&[("b", "2")]), map(&[("a", "1")])));
    group.start(2, empty(7)).await;
    group.assert_all(&[("b", "2")]).await;
}

#[tokio::test(start_paused = true)]
async fn a_lost_group_is_rebuilt_from_a_backup() {
    let mut lost = Group::of(3).await;
    let kept = lost.node(1).put("a", "1").await.unwrap();
    settle().await;
    let disks = [restored(&lost, 1).await, restored(&lost, 2).await, empty(7)];
    lost.node(3).promote(Promotion::Lossless).await.unwrap();
    let gone = lost.node(3).put("b", "2").await.unwrap();

    let mut group = Group::new(|node| Config::new(node, 1..=3));
    for (node, disk) in (1..).zip(disks) {
        group.start(node, disk).await;
    }
    assert!(matches!(group.node(2).promote(Promotion::Lossless).await, Err(Error::Unfenced { .. })));
    group.node(2).promote(Promotion::Forced).await.unwrap();
    group.node(2).put("c", "3").await.unwrap();
    group.assert_all(&[("a", "1"), ("c", "3")]).await;
    assert_eq!(group.node(3).fresh(Freshness::after(kept)).get("a").await, Ok(Some("1".into())));
    assert_eq!(group.node(3).fresh(Freshness::after(gone)).get("b").await, Err(Error::Lost(gone)));

    // The rebuilt group is another cluster instance, as a staging copy must be.
    lost.start(2, copy(&group.disk(2))).await;
    settle().await;
    assert!(lost.node(3).status().leads);
    assert_eq!([1, 3].map(|node| lost.records(node)), [(); 2].map(|()| map(&[("a", "1"), ("b", "2")])));
}

#[tokio::test(start_paused = true)]
async fn a_single_node_leads_from_its_backup() {
    let mut group = Group::of(1).await;
    group.node(1).put("a", "1").await.unwrap();
    let disk = restored(&group, 1).await;
    let gone = group.node(1).put("b", "2").await.unwrap();
    group.start(1, disk).await;
    group.node(1).put("c", "3").await.unwrap();
    assert_eq!(group.node(1).fresh(Freshness::after(gone)).get("b").await, Err(Error::Lost(gone)));
    group.start(1, group.disk(1)).await;
    group.assert_all(&[("a", "1"), ("c", "3")]).await;
}

#[tokio::test(start_paused = true)]
async fn another_nodes_backup_and_an_unfinished_restore_are_refused() {
    let mut group = Group::of(2).await;
    let mut disk = restored(&group, 1).await;
    assert_eq!(
        invalid_field(group.try_start(Config::new(2, [1, 2]), disk.clone()).await).as_deref(),
        Some("node")
    );
    disk.write(&[Write::State { name: StateName(0xff01), value: vec![0].into() }]).unwrap();
    let started = group.try_start(Config::new(1, [1, 2]), disk).await;
    assert!(matches!(started, Err(StartError::Storage(StorageError::Damaged { .. }))));
}

#[tokio::test(start_paused = true)]
async fn a_backup_of_a_group_that_was_seeded_from_this_one_changes_nothing() {
    let mut production = Group::of(2).await;
    production.node(1).put("key", "production").await.unwrap();
    settle().await;
    let mut staging = Group::new(|node| Config::new(node, 1..=2));
    staging.network = quorate_transport::MemoryNetwork::new(quorate_core::ClusterId::new(2));
    for node in [1, 2] {
        staging.start(node, restored(&production, node).await).await;
    }
    staging.node(1).promote(Promotion::Forced).await.unwrap();
    staging.node(1).put("key", "staging").await.unwrap();
    staging.assert_all(&[("key", "staging")]).await;
    production.start(1, restored(&staging, 1).await).await;
    settle().await;
    assert_eq!(production.records(2), map(&[("key", "production")]));
    assert!(!production.node(1).status().is_full);
    // A restored node follows a rebuild of its group, which staging must not pass for.
    production.start(2, restored(&production, 2).await).await;
    production.node(1).promote(Promotion::Forced).await.unwrap();
    settle().await;
    assert_eq!(production.records(2), map(&[("key", "production")]));
}

#[tokio::test(start_paused = true)]
async fn a_backup_says_whether_the_node_had_caught_up() {
    let (mut group, directory) = (Group::of(2).await, tempfile::tempdir().unwrap());
    group.network.isolate(NodeId::new(2));
    group.start(2, empty(200)).await;
    for node in [1, 2] {
        let path = directory.path().join(node.to_string());
        group.node(node).backup(&path).await.unwrap();
        let info = BackupInfo::read(&path).unwrap();
        assert_eq!((info.node, info.is_complete()), (Some(NodeId::new(node)), node == 1));
    }
    group.start(2, restored(&group, 2).await).await;
    settle().await;
    assert!(!group.node(2).status().is_full);
}

#[tokio::test(start_paused = true)]
async fn no_log_position_repeats_after_all_nodes_go_back_to_copies() {
    for nodes in [3, 5] {
        let mut group = Group::of(nodes).await;
        group.node(1).put("key", "copied").await.unwrap();
        let mut copies = Vec::new();
        for node in 1..=nodes {
            group.node(node).shutdown().await;
            copies.push(copy(&group.disk(node)));
        }
        let mut marks = BTreeSet::new();
        for _ in 0..2 {
            for (node, disk) in (1..).zip(&copies) {
                group.start(node, copy(disk)).await;
            }
            settle().await;
            assert!(marks.insert(group.node(1).put("key", "restarted").await.unwrap()));
            group.node(2).promote(Promotion::Lossless).await.unwrap();
            assert!(marks.insert(group.node(2).put("key", "promoted").await.unwrap()));
            for node in 1..=nodes {
                group.node(node).shutdown().await;
            }
        }
    }
}
