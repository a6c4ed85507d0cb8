//! The migration from storage format 1. `tests/stored-data` opens files that the release itself wrote.

use bytes::{BufMut, Bytes};
use quorate_core::{ClusterId, StoreId};
use quorate_single_leader::protocol::{RECORDS, Recovered, upgrade};
use quorate_single_leader::{Config, Error, Promotion};
use quorate_storage::error::StartError;
use quorate_storage::internal::checksum::Location;
use quorate_storage::internal::restored;
use quorate_storage::{Key, SimulatedStorage, StateName, Storage, StorageError, Write};

use super::disks::{LOG, empty, filled, flipped};
use super::group::{Group, invalid_field, settle};
use crate::crashing::Crashing;

const ENTRIES: u64 = 7;

fn pair(index: u64) -> (Bytes, Bytes) {
    (index.to_string().into(), vec![index as u8; 400_000].into())
}

/// The storage of node 1, which leads the first epoch. Its log and its records each take several pages.
fn format_1() -> SimulatedStorage {
    let epoch = [&1u64.to_le_bytes()[..], &101u128.to_le_bytes()].concat();
    let reign = [&101u128.to_le_bytes()[..], &epoch, &[1, 1, 1], &1u64.to_le_bytes(), &[0; 32]].concat();
    let state = |name, value: Vec<u8>| Write::State { name: StateName(name), value: value.into() };
    let mut writes = vec![state(0x100, reign), state(0x102, vec![1])];
    for index in 1..=ENTRIES {
        let ((key, value), mut entry) = (pair(index), epoch.clone());
        [1, key.len(), value.len()].into_iter().for_each(|number| entry.put_u32_le(number as u32));
        entry.extend([&key[..], &value].concat());
        writes.push(Write::Record {
            key: Key::new(LOG, index.to_be_bytes().to_vec()),
            record: Some(entry.into()),
        });
        writes.push(Write::Record { key: Key::new(RECORDS, key), record: Some(value) });
    }
    filled(101, &writes)
}

/// Converts the storage until `batches` batches are written. Returns whether there was more to write.
fn crash_after(batches: usize, disk: &SimulatedStorage) -> bool {
    match upgrade(&mut Crashing { disk: disk.clone(), writes_left: batches }, &Config::new(1, 1..=2)) {
        Ok(()) => false,
        Err(StartError::Storage(StorageError::Full)) => true,
        Err(error) => panic!("{error}"),
    }
}

#[tokio::test(start_paused = true)]
async fn the_migration_resumes_after_a_crash_at_any_batch() {
    for batches in 0.. {
        let mut disk = format_1();
        let is_interrupted = crash_after(batches, &disk);
        assert_eq!(Recovered::read(&disk).is_err(), is_interrupted, "only converted storage is read");
        let mut group = Group::new(|node| Config::new(node, 1..=2));
        group.start(1, disk.clone()).await;
        group.start(2, empty(7)).await;
        settle().await;
        for (key, value) in (1..=ENTRIES).map(pair) {
            assert!(group.node(1).get(key.clone()).await == Ok(Some(value.clone())));
            assert!(group.node(2).get(key).await == Ok(Some(value)));
        }
        let (key, value) = pair(1);
        disk.write(&[Write::Record {
            key: Key::new(RECORDS, key.clone()),
            record: Some(flipped(&value, 0)),
        }])
        .unwrap();
        assert!(group.node(1).get(key).await == Err(Error::Corrupt));
        if !is_interrupted {
            return assert!(batches > 6);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_leaders_format_1_storage_is_refused_by_another_node() {
    let mut group = Group::new(|node| Config::new(node, 1..=2));
    assert_eq!(
        invalid_field(group.try_start(Config::new(2, 1..=2), format_1()).await).as_deref(),
        Some("node")
    );
}

#[test]
fn another_node_writes_nothing_at_any_stage_of_the_migration() {
    for batches in 0.. {
        let disk = format_1();
        if !crash_after(batches, &disk) {
            return assert!(!crash_after(0, &disk), "converted storage needs no write");
        }
        let result = upgrade(&mut Crashing { disk, writes_left: 0 }, &Config::new(2, 1..=2));
        assert_eq!(invalid_field(result).as_deref(), Some("node"));
    }
}

#[tokio::test(start_paused = true)]
async fn storage_of_another_named_cluster_is_not_migrated() {
    let mut disk = format_1();
    let name = StateName(0xff05);
    let entry = [&ClusterId::from_name("other").unwrap().get().to_le_bytes()[..], &[0]].concat();
    disk.write(&[Write::State { name, value: Location::from(name).protect(&entry) }]).unwrap();
    let mut group = Group::new(|node| Config::new(node, 1..=2));
    let before = disk.recover().unwrap().states;
    let started = group.try_start(Config::new(1, 1..=2), disk.clone()).await;
    assert_eq!(invalid_field(started).as_deref(), Some("cluster"));
    assert_eq!(disk.recover().unwrap().states, before);
}

#[tokio::test(start_paused = true)]
async fn a_restored_backup_of_format_1_is_migrated_and_known_as_restored() {
    let mut disk = format_1();
    disk.write(&[restored::started()]).unwrap();
    let result = upgrade(&mut Crashing { disk: disk.clone(), writes_left: 0 }, &Config::new(1, [1]));
    assert!(
        matches!(result, Err(StartError::Storage(StorageError::Damaged { .. }))),
        "an unfinished restore"
    );

    disk.write(&restored::finished(StoreId::new(101), None)).unwrap();
    upgrade(&mut disk, &Config::new(1, [1])).unwrap();
    assert_eq!(restored::source(&disk.recover().unwrap().states).unwrap(), Some(StoreId::new(101)));
    let mut group = Group::new(|node| Config::new(node, [1]));
    group.start(1, disk).await;
    settle().await;
    group.node(1).promote(Promotion::Forced).await.unwrap();
    let (key, value) = pair(1);
    assert!(group.node(1).get(key).await == Ok(Some(value)));
}
