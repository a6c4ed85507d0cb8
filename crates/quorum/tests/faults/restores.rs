//! What a backup says about itself, and what its restore may claim.

use std::time::SystemTime;

use quorate_clocks::WallSource;
use quorate_clocks::source::TimeSource;
use quorate_quorum::level::Sloppy;
use quorate_storage::backup::BackupInfo;
use quorate_storage::backup::restore;
use quorate_storage::{Key, Tenant};

use super::*;

/// Backs a node up and restores that into new storage.
async fn restored(store: &Store, id: u128) -> (SimulatedStorage, BackupInfo) {
    let directory = tempfile::tempdir().expect("a directory");
    let (path, mut disk) = (directory.path().join("backup"), disk(id));
    store.backup(&path).await.expect("the backup is written");
    restore(&path, &mut disk).expect("the backup is restored");
    (disk, BackupInfo::read(&path).expect("the backup is intact"))
}

async fn all_restored(stores: &[Store], first: u128) -> Vec<SimulatedStorage> {
    let mut disks = Vec::new();
    for (id, store) in (first..).zip(stores) {
        disks.push(restored(store, id).await.0);
    }
    disks
}

fn network(cluster: u64) -> Network {
    Network { links: MemoryNetwork::new(ClusterId::new(cluster)), ..Network::new() }
}

fn found(node: u64, view: &View) -> Config {
    Config { start: Start::Found, ..config(node, view) }
}

#[tokio::test(start_paused = true)]
async fn a_backup_names_its_cluster_node_and_time() {
    let stores = network(7).bootstrap(&[1, 2].map(disk), &view(2)).await;
    let (_, info) = restored(&stores[1], 9).await;
    assert_eq!((info.cluster, info.node), (Some(ClusterId::new(7)), Some(NodeId::new(2))));
    assert_eq!((info.format, info.store.get(), info.style), (2, 2, Some(Tenant::Quorums)));
    let now = Duration::from_nanos(WallSource::new().reading().as_nanos());
    assert!(info.time.unwrap().duration_since(SystemTime::UNIX_EPOCH).unwrap().abs_diff(now) < GRACE);
    assert!(info.is_complete());
}

#[tokio::test(start_paused = true)]
async fn a_backup_of_another_cluster_changes_nothing_in_a_running_one() {
    for kind in ["unrelated", "same cluster ID", "seeded from backups", "copied files"] {
        let disks = [1, 2, 3].map(disk);
        let (production, staging) = (network(1), network(if kind == "same cluster ID" { 1 } else { 2 }));
        let staging = Network { wall: production.wall, ..staging };
        let stores = production.bootstrap(&disks, &view(3)).await;
        write_keys(&stores[0], Level::ALL).await;
        let seeds = match kind {
            "seeded from backups" => all_restored(&stores, 11).await,
            "copied files" => disks.iter().map(copy).collect(),
            _ => [11, 12, 13].map(disk).into(),
        };
        let others = staging.bootstrap(&seeds, &view(3)).await;
        names(&others[0]).at(Level::ALL).put("0", "staging").await.unwrap();
        stores[0].shutdown().await;
        for (id, start) in [(21, Start::Found), (22, Start::Join)] {
            let (disk, _) = restored(&others[0], id).await;
            // The second start must not forget where the storage is from.
            for _ in 0..2 {
                let node = production.start(&disk, Config { start, ..config(1, &view(3)) }).await;
                settle().await;
                assert_keys(&stores[1]).await;
                assert_eq!(mismatch(names(&node).get("0").await), Some("cluster"), "{kind}, {start:?}");
                assert!(!node.status().is_full);
                node.shutdown().await;
            }
        }
        let node = production.start(&disk(23), config(1, &view(3))).await;
        node.filled().await.unwrap();
        assert_keys(&node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_restored_node_joins_its_new_cluster_late() {
    let old = network(1).bootstrap(&[1, 2, 3].map(disk), &view(3)).await;
    write_keys(&old[0], Level::ALL).await;
    let (network, disks) = (network(2), all_restored(&old, 11).await);
    let early = network.bootstrap(&disks[..2], &view(3)).await;
    for store in &early {
        store.forsake(NodeId::new(3));
    }
    settle().await;
    assert_keys(&early[0]).await;
    let late = network.start(&disks[2], found(3, &view(3))).await;
    settle().await;
    assert!(late.status().is_full && !network.has_refused("cluster"));
}

#[tokio::test(start_paused = true)]
async fn a_backup_of_a_node_that_had_not_caught_up_catches_up_first() {
    for stage in ["just started", "met no peer", "met one peer"] {
        let (old, without_repair) = (network(1), |config| Config { anti_entropy: None, ..config });
        let mut stores = old.bootstrap(&[1, 2, 3].map(disk), &view(3)).await;
        write_keys(&stores[0], Level::ALL).await;
        let mut disks = all_restored(&stores[..2], 11).await;
        for store in &stores[usize::from(stage == "met one peer")..] {
            store.shutdown().await;
        }
        stores[2] = old.start(&disk(4), config(3, &view(3))).await;
        if stage != "just started" {
            settle().await;
        }
        let (incomplete, info) = restored(&stores[2], 13).await;
        assert_eq!((info.was_caught_up, info.is_complete()), (Some(false), false));
        disks.push(incomplete);

        let new = Network { wall: old.wall, ..network(1) };
        let start = |node: u64| new.start(&disks[node as usize - 1], without_repair(found(node, &view(3))));
        let (one, three) = tokio::join!(start(1), start(3));
        settle().await;
        assert!(!three.status().is_full, "{stage}");
        let two = start(2).await;
        settle().await;
        assert!([&one, &two, &three].iter().all(|store| store.status().is_full), "{stage}");
        assert_eq!(records(&disks[2]), KEYS, "{stage}");
        assert!(!new.has_refused("cluster"), "{stage}");
    }
}

#[tokio::test(start_paused = true)]
async fn backups_from_the_middle_of_a_view_change_finish_its_transfer() {
    let (old, first) = (network(1), View::new(1, members(1..=2)));
    let stores = old.bootstrap(&[1, 2].map(disk), &first).await;
    write_keys(&stores[0], Level::ALL).await;
    // Both adopt the joint view, and no record moves.
    let joint = first.joint(members([1]));
    old.links.isolate(NodeId::new(1));
    for store in &stores {
        store.submit(joint.clone()).await;
    }
    let (new, disks) = (network(1), all_restored(&stores, 11).await);
    assert!(records(&disks[0]) < KEYS);
    let stores = new.bootstrap(&disks, &joint).await;
    assert_eq!((stores[0].status().filled, records(&disks[0])), (joint.epoch, KEYS));
}

#[tokio::test(start_paused = true)]
async fn a_backup_from_before_a_view_change_catches_up_first() {
    let (old, first) = (network(1), View::new(2, members(1..=3)));
    let stores = old.bootstrap(&[1, 2, 3].map(disk), &first).await;
    write_keys(&stores[0], Level::ALL).await;
    let (early, joint) = (restored(&stores[0], 11).await.0, first.joint(members(1..=2)));
    assert!(records(&early) < KEYS);
    stores[0].submit(joint.clone()).await;
    stores[0].submit(joint.complete()).await;
    settle().await;
    let (new, late) = (Network { wall: old.wall, ..network(1) }, restored(&stores[1], 12).await.0);
    let config = |node| Config { anti_entropy: None, ..found(node, &first) };
    let (one, _two) = tokio::join!(new.start(&early, config(1)), new.start(&late, config(2)));
    tokio::time::timeout(GRACE, one.filled()).await.unwrap().unwrap();
    assert_eq!(records(&early), KEYS);
}

/// The only copy of each write is a hint on node 2.
#[tokio::test(start_paused = true)]
async fn hints_are_restored() {
    let config = |node| Config {
        strategy: Box::new(|_: &Key, all: &[Member], _: usize, owners: &mut Vec<NodeId>| {
            owners.push(all[0].node)
        }),
        ..found(node, &View::new(1, members(1..=2)))
    };
    let (mut disks, wall) = (vec![disk(1), disk(2)], Network::new().wall);
    // The second backup has both restored and new hints.
    for (round, keys) in [(1, 0..KEYS / 2), (2, KEYS / 2..KEYS)] {
        let network = Network { wall, ..network(1) };
        let mut two = config(2);
        two.hints.bytes_per_second = 1024;
        let one = network.start(&disks[0], config(1)).await;
        let two = network.start(&disks[1], two).await;
        tokio::try_join!(one.filled(), two.filled()).expect("they run");
        network.links.isolate(NodeId::new(1));
        for key in keys {
            assert_eq!(
                names(&two).put_sloppy(key.to_string(), "value", Sloppy { nodes: 1 }).await,
                Ok((0, 1))
            );
        }
        assert!(restored(&two, 99).await.1.is_complete());
        disks = all_restored(&[one, two], round * 10).await;
    }
    assert!(records(&disks[0]) < KEYS / 2);
    let network = Network { wall, ..network(1) };
    let one = network.start(&disks[0], config(1)).await;
    let two = network.start(&disks[1], config(2)).await;
    settle().await;
    assert_keys(&one).await;
    two.shutdown().await;
    assert_eq!(network.start(&disks[1], config(2)).await.progress().hints_queued, 0);
}

#[cfg(feature = "wal")]
#[tokio::test(start_paused = true)]
async fn hints_on_disk_are_imported_once_and_only_by_their_node_and_cluster() {
    let (directory, production) = (tempfile::tempdir().unwrap(), network(1));
    let start = async |network: &Network, disk: &SimulatedStorage| {
        let hints = quorate_quorum::hints::HintsOnDisk::open(directory.path()).unwrap();
        network.builder(disk, found(1, &view(3))).hints(hints).start().await
    };
    let disks = [1, 2, 3].map(disk);
    let one = start(&production, &disks[0]).await.unwrap();
    let _two = production.start(&disks[1], found(2, &view(3))).await;
    let three = production.start(&disks[2], found(3, &view(3))).await;
    settle().await;
    three.shutdown().await;
    write_keys(&one, Level::QUORUM).await;
    settle().await;
    let (backup, _) = restored(&one, 11).await;
    one.shutdown().await;
    move_hints_to_log(&disks[0], directory.path());
    assert_eq!(invalid_field(start(&network(1), &disks[2]).await).as_deref(), Some("node"));
    assert_eq!(invalid_field(start(&network(2), &disk(21)).await).as_deref(), Some("hints"));
    assert_eq!(invalid_field(start(&network(1), &backup).await).as_deref(), Some("hints"));

    let one = start(&production, &disks[0]).await.unwrap();
    assert_eq!(one.progress().hints_queued, KEYS);
    one.shutdown().await;
    disks[0].crash(0);
    let one = production.start(&disks[0], config(1, &view(3))).await;
    assert_eq!(one.progress().hints_queued, KEYS, "the storage has them");
    let _three = production.start(&disks[2], config(3, &view(3))).await;
    settle().await;
    assert_eq!(one.progress().hints_delivered, KEYS as u64);
    one.shutdown().await;
    assert!(start(&network(2), &disk(22)).await.is_ok(), "no hint is left");
}
