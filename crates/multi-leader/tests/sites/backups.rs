//! Backup, restore and merge through the Tokio API.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{ClusterId, NodeId, StoreId};
use quorate_multi_leader::{Config, Error, Site};
use quorate_storage::backup::BackupInfo;
use quorate_storage::backup::restore;
use quorate_storage::error::StartError;
use quorate_storage::{SimulatedStorage, StateName, Storage, StorageError, Write};
use quorate_transport::MemoryNetwork;
use tokio::time::sleep;

use super::disks::{copy, foreign_cluster};
use super::last_writer;

async fn start(network: &MemoryNetwork, node: u64, disk: SimulatedStorage) -> Result<Site, StartError> {
    let config = Config { removed_max: 0, ..last_writer(node).link(3 - node) };
    Site::start(Arc::new(network.join(NodeId::new(node))), disk, config).await
}

fn empty(store: u128) -> SimulatedStorage {
    SimulatedStorage::new(StoreId::new(store))
}

#[tokio::test(start_paused = true)]
async fn a_backup_is_restored_for_its_own_node_only() {
    let (network, directory) = (MemoryNetwork::new(ClusterId::new(1)), tempfile::tempdir().unwrap());
    let path = directory.path().join("backup");
    let one = start(&network, 1, empty(11)).await.unwrap();
    let two = start(&network, 2, empty(12)).await.unwrap();
    one.put("old", "1").await.unwrap();
    one.put("deleted", "1").await.unwrap();
    one.backup(&path).await.unwrap();
    one.put("later", "1").await.unwrap();
    one.delete("deleted").await.unwrap();
    sleep(Duration::from_secs(120)).await;
    assert_eq!((one.status().removed, two.status().removed), (0, 0));
    one.shutdown().await;

    let mut disk = empty(13);
    restore(&path, &mut disk).unwrap();
    let elsewhere = MemoryNetwork::new(ClusterId::new(1));
    let other_node = start(&elsewhere, 2, copy(&disk)).await;
    assert!(matches!(other_node, Err(StartError::Config(error)) if error.field() == "node"));
    let mut interrupted = copy(&disk);
    interrupted.write(&[Write::State { name: StateName(0xff01), value: vec![0].into() }]).unwrap();
    let interrupted = start(&elsewhere, 1, interrupted).await;
    assert!(matches!(interrupted, Err(StartError::Storage(StorageError::Damaged { .. }))));

    let one = start(&network, 1, disk).await.unwrap();
    one.put("new", "1").await.unwrap();
    sleep(Duration::from_secs(10)).await;
    for site in [&one, &two] {
        for key in ["old", "later", "new", "deleted"] {
            assert_eq!(site.get(key).await, Ok((key != "deleted").then(|| Bytes::from("1"))), "{key}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn merge_with_admits_another_cluster() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let one = start(&network, 1, empty(11)).await.unwrap();
    let two = start(&network, 2, empty(12)).await.unwrap();
    sleep(Duration::from_secs(3)).await;
    two.shutdown().await;
    let _stranger = start(&network, 2, foreign_cluster(2).swap_remove(1)).await.unwrap();
    sleep(Duration::from_secs(10)).await;
    assert_eq!(one.get("foreign").await, Ok(None));
    assert!(matches!(one.merge_with(3).await, Err(Error::Invalid { field: "peer", .. })));
    one.merge_with(2).await.unwrap();
    sleep(Duration::from_secs(10)).await;
    assert_eq!(one.get("foreign").await, Ok(Some("value".into())));
}

async fn restored(site: &Site, store: u128) -> (SimulatedStorage, BackupInfo) {
    let directory = tempfile::tempdir().expect("a directory");
    let (path, mut disk) = (directory.path().join("backup"), empty(store));
    site.backup(&path).await.expect("the backup is written");
    restore(&path, &mut disk).expect("the backup is restored");
    (disk, BackupInfo::read(&path).expect("the backup is intact"))
}

#[tokio::test(start_paused = true)]
async fn a_backup_of_another_cluster_changes_nothing_in_a_running_one() {
    for is_seeded in [false, true] {
        let [production, staging] = [1, 2].map(|cluster| MemoryNetwork::new(ClusterId::new(cluster)));
        let one = start(&production, 1, empty(11)).await.unwrap();
        let two = start(&production, 2, empty(12)).await.unwrap();
        one.put("key", "production").await.unwrap();
        sleep(Duration::from_secs(10)).await;
        // Staging is either seeded from production's backups, or one site that never met its peer.
        let seed = if is_seeded { restored(&one, 21).await.0 } else { empty(21) };
        let other = start(&staging, 1, seed).await.unwrap();
        other.put("key", "staging").await.unwrap();
        other.put("extra", "staging").await.unwrap();
        if is_seeded {
            let peer = start(&staging, 2, restored(&two, 22).await.0).await.unwrap();
            sleep(Duration::from_secs(10)).await;
            assert_eq!(peer.get("key").await, Ok(Some("staging".into())));
        }
        let (disk, info) = restored(&other, 31).await;
        assert_eq!((info.cluster, info.is_complete()), (Some(ClusterId::new(2)), is_seeded));
        one.shutdown().await;
        let _one = start(&production, 1, disk).await.unwrap();
        sleep(Duration::from_secs(60)).await;
        assert_eq!((two.get("key").await, two.get("extra").await), (Ok(Some("production".into())), Ok(None)));
    }
}
