//! A node and its redb file.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on stops where it stands")]

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_replication::multi_leader::{self, Site};
use quorate_replication::{ClusterId, Config, Member, NodeId, Redb, Start, StopReason, Store, View};
use quorate_transport::{MemoryNetwork, MemoryTransport};
use tokio::time::timeout;

fn transport() -> Arc<MemoryTransport> {
    Arc::new(MemoryNetwork::new(ClusterId::new(1)).join(NodeId::new(1)))
}

async fn site(path: &Path) -> Site {
    let site =
        Site::start(transport(), Redb::open(path).unwrap(), multi_leader::Config::new(1)).await.unwrap();
    site.put("first", "1").await.unwrap();
    site
}

#[tokio::test(start_paused = true)]
async fn a_file_may_be_moved_but_takes_no_write_once_it_is_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let [path, moved] = ["records", "moved"].map(|name| directory.path().join(name));
    let site = site(&path).await;
    assert!(Redb::open(&path).is_err());
    fs::rename(&path, &moved).unwrap();
    site.put("second", "2").await.unwrap();
    fs::remove_file(moved).unwrap();
    site.put("third", "3").await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn idle_nodes_stop_when_their_files_are_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let site = site(&directory.path().join("site")).await;
    let mut config = Config::new(NodeId::new(1), View::new(1, [Member::new(NodeId::new(1))]));
    config.start = Start::Found;
    let store =
        Store::start(transport(), Redb::open(directory.path().join("store")).unwrap(), config).await.unwrap();
    store.filled().await.unwrap();
    tokio::time::sleep(Duration::from_secs(5)).await;
    directory.close().unwrap();
    let stopped = async { [site.until(|_| false).await.unwrap_err(), store.ended().await] };
    for reason in timeout(Duration::from_secs(3), stopped).await.unwrap() {
        assert!(
            matches!(reason, StopReason::Storage(_)) && reason.to_string().contains("deleted"),
            "{reason}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_owner_can_read_records_and_backups() {
    let directory = tempfile::tempdir().unwrap();
    let [records, backup] = ["records", "backup"].map(|name| directory.path().join(name));
    site(&records).await.backup(&backup).await.unwrap();
    assert_eq!([records, backup].map(|path| fs::metadata(path).unwrap().mode() & 0o077), [0, 0]);
}
