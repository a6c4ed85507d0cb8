//! Corrupt storage.

use quorate_storage::{Key, Write};
use quorate_test_support::warnings::Warnings;

use super::*;

#[tokio::test(start_paused = true)]
async fn a_corrupt_record_is_logged() {
    let log = Warnings::capture();
    let (network, mut disks) = (Network::new(), [1, 2, 3].map(disk));
    let stores = network.bootstrap(&disks, &view(3)).await;
    write_keys(&stores[0], Level::ALL).await;
    disks[0].write(&[Write::Record { key: Key::new(NAMES, "0"), record: Some("garbage".into()) }]).unwrap();
    assert_keys(&stores[0]).await;
    assert!(log.contains("corrupt"));
}

#[cfg(feature = "redb")]
#[test]
fn opening_a_file_with_a_zeroed_page_does_not_panic() {
    use quorate_storage::{Redb, StorageError};
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("records.redb");
    let write = Write::Record { key: Key::new(NAMES, "key"), record: Some("value".into()) };
    let mut storage = Redb::open(&path).unwrap();
    storage.write(&[write]).and_then(|()| storage.sync()).unwrap();
    drop(storage);
    let (intact, mut detected) = (std::fs::read(&path).unwrap(), 0);
    for (at, page) in intact.chunks(4096).enumerate().filter(|(_, page)| page.iter().any(|byte| *byte != 0)) {
        let mut bytes = intact.clone();
        bytes[at * 4096..][..page.len()].fill(0);
        let path = directory.path().join(at.to_string());
        std::fs::write(&path, bytes).unwrap();
        match Redb::open(&path).and_then(|storage| storage.get(&Key::new(NAMES, "key"))) {
            Ok(record) => assert_eq!(record, Some("value".into()), "page {at}"),
            Err(error) => detected += usize::from(matches!(error, StorageError::Damaged { .. })),
        }
    }
    assert!(detected > 0);
}

#[cfg(feature = "redb")]
#[test]
fn a_file_that_cannot_be_opened_is_named_and_left_unchanged() {
    use quorate_storage::Redb;
    let directory = tempfile::tempdir().unwrap();
    let [in_use, foreign, unmounted] =
        ["in-use", "foreign", "absent/file"].map(|name| directory.path().join(name));
    let _open = Redb::open(&in_use).unwrap();
    std::fs::write(&foreign, "notes").unwrap();
    for path in [&in_use, &foreign, &unmounted] {
        let error = Redb::open(path).unwrap_err().to_string();
        assert!(error.contains(path.to_str().unwrap()), "{error}");
    }
    assert_eq!(std::fs::read(&foreign).unwrap(), b"notes");
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_flipped_bit_in_any_metadata_entry_stops_the_start() {
    let (network, disks) = (Network::new(), [1, 2, 3].map(disk));
    let stores = network.bootstrap(&disks, &view(3)).await;
    write_keys(&stores[0], Level::ALL).await;
    stores[0].shutdown().await;
    for (name, value) in disks[0].recover().unwrap().states {
        for bit in 0..value.len() * 8 {
            let (mut damaged, mut value) = (copy(&disks[0]), value.to_vec());
            value[bit / 8] ^= 1 << (bit % 8);
            damaged.write(&[Write::State { name, value: value.into() }]).unwrap();
            assert_eq!(
                invalid_field(network.try_start(&damaged, config(1, &view(3))).await).as_deref(),
                Some("recovered")
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_record_under_a_corrupt_key_is_not_served_or_spread() {
    let (network, mut disks) = (Network::new(), [1, 2, 3].map(disk));
    let stores = network.bootstrap(&disks, &view(3)).await;
    names(&stores[0]).at(Level::ALL).put("a", "value").await.unwrap();
    let record = disks[0].get(&Key::new(NAMES, "a")).unwrap();
    disks[0].write(&[Write::Record { key: Key::new(NAMES, "c"), record }]).unwrap();
    assert_eq!(names(&stores[0]).get("c").await, Ok(None));
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(disks.each_ref().map(records), [1; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_session_replaces_a_corrupt_record_beside_a_dead_replica() {
    let (network, mut disks) = (Network::new(), [1, 2, 3].map(disk));
    let stores = network.bootstrap(&disks, &view(3)).await;
    names(&stores[0]).at(Level::ALL).put("key", "old").await.unwrap();
    stores[2].shutdown().await;
    settle().await;
    disks[0].write(&[Write::Record { key: Key::new(NAMES, "key"), record: Some("garbage".into()) }]).unwrap();
    names(&stores[1]).in_session(&stores[1].session()).put("key", "new").await.unwrap();
    assert_eq!(names(&stores[0]).get("key").await, Ok(Some("new".into())));
}
