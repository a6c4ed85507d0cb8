//! A node and its redb file.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on stops where it stands")]

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{ClusterId, NodeId};
use quorate_multi_leader::{self as multi_leader, Site};
use quorate_quorum::Store;
use quorate_quorum::config::{Config, Start};
use quorate_quorum::error::StopReason;
use quorate_quorum::view::{Member, View};
use quorate_storage::{Key, KeyspaceId, Redb, RedbOptions, Storage, Write};
use quorate_test_support::warnings::Warnings;
use quorate_transport::MemoryNetwork;
use quorate_transport::memory::MemoryTransport;
use tokio::time::timeout;

const KEYSPACE: KeyspaceId = KeyspaceId::new(100);

fn transport() -> Arc<MemoryTransport> {
    Arc::new(MemoryNetwork::new(ClusterId::new(1)).join(NodeId::new(1)))
}

async fn site(path: &Path) -> Site {
    let site = Site::start(
        transport(),
        Redb::open(path).unwrap(),
        multi_leader::Config::new(1).conflicts(multi_leader::Conflicts::LastWriter),
    )
    .await
    .unwrap();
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

fn write(storage: &mut Redb, numbers: impl Iterator<Item = u32>, bytes: Option<usize>) {
    let write = |number: u32| Write::Record {
        key: Key::new(KEYSPACE, number.to_be_bytes().to_vec()),
        record: bytes.map(|bytes| vec![1; bytes].into()),
    };
    for batch in numbers.map(write).collect::<Vec<_>>().chunks(500) {
        storage.write(batch).and_then(|()| storage.sync()).unwrap();
    }
}

/// Removes 90 % of the records, and compares the file with what redb's compaction makes of it.
async fn space_comes_back(count: u32, bytes: usize) {
    let directory = tempfile::tempdir().unwrap();
    let [path, compacted] = ["records", "compacted"].map(|name| directory.path().join(name));
    let size = |path| fs::metadata(path).unwrap().len();
    let mut storage = Redb::open_with(&path, RedbOptions::default().cache_bytes(4 << 20)).unwrap();
    write(&mut storage, 0..count, Some(bytes));
    let full = size(&path);
    write(&mut storage, (0..count).filter(|number| number % 10 != 0), None);
    let site = Site::start(
        transport(),
        storage,
        multi_leader::Config::new(1).conflicts(multi_leader::Conflicts::LastWriter),
    )
    .await
    .unwrap();
    tokio::time::sleep(Duration::from_secs(30)).await;
    site.put("key", "value").await.unwrap();
    fs::copy(&path, &compacted).unwrap();
    redb::Database::open(&compacted).unwrap().compact(redb::CompactionMode::Balanced).unwrap();
    let sizes = (full, size(&path), size(&compacted));
    assert!(sizes.1 < sizes.0 / 3 && sizes.1 < 3 * sizes.2, "{sizes:?}");
    site.shutdown().await;
    let left = Redb::open(&path).unwrap().scan(KEYSPACE, &[], usize::MAX).unwrap();
    assert_eq!(left.records.len(), count as usize / 10);
}

#[tokio::test(start_paused = true)]
async fn a_small_file_shrinks_after_removals() {
    space_comes_back(1000, 7000).await;
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_large_file_shrinks_after_removals() {
    space_comes_back(16_000, 7000).await;
}

#[test]
fn repairs_are_logged_and_a_clean_start_is_not() {
    let directory = tempfile::tempdir().unwrap();
    let log = Warnings::capture();
    let [path, crashed] = ["records", "crashed"].map(|name| directory.path().join(name));
    drop(Redb::open(&path).unwrap());
    let mut storage = Redb::open(&path).unwrap();
    assert!(!log.contains("redb"));
    write(&mut storage, 0..1, Some(1000));
    let mut bytes = fs::read(&path).unwrap();
    fs::write(&crashed, &bytes).unwrap();
    drop(Redb::open(&crashed).unwrap());
    assert!(log.contains("not closed cleanly") && !log.contains("rolls it back"));

    let record = bytes.windows(1000).position(|window| window == [1; 1000]).unwrap();
    bytes[record + 500] = 0;
    fs::write(&crashed, &bytes).unwrap();
    drop(Redb::open(&crashed).unwrap());
    assert!(log.contains("rolls it back"));
}
