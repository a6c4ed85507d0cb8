//! The migration from storage format 1. `tests/stored-data` opens files that the release itself wrote.

use bytes::{BufMut, Bytes};
use quorate_core::{BootId, Core, Time};
use quorate_single_leader::protocol::{Input, Node, Output, RECORDS, Recovered};
use quorate_single_leader::{Config, Error};
use quorate_storage::io::Work;
use quorate_storage::{Key, SimulatedStorage, StateName, Storage, Write};

use super::disks::{LOG, empty, filled, flipped};
use super::group::{Group, invalid_field, settle};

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

/// Runs a node until it has written `batches` batches. Returns whether it had more to write.
fn crash_after(batches: usize, disk: &mut SimulatedStorage) -> bool {
    let recovered = Recovered::read(disk).expect("readable");
    let mut node = Node::new(Config::new(1, 1..=2), &recovered, BootId::new(1), Time::ZERO).expect("valid");
    while let Some(output) = node.poll() {
        let Output::Work(work) = output else { continue };
        if matches!(work, Work::Persist { .. }) && disk.unsynced() == batches {
            return true;
        }
        node.handle(Time::ZERO, Input::Finished(work.carry_out(disk).expect("it does not fail")));
    }
    false
}

#[tokio::test(start_paused = true)]
async fn the_migration_resumes_after_a_crash_at_any_batch() {
    for batches in 0.. {
        let mut disk = format_1();
        let is_interrupted = crash_after(batches, &mut disk);
        disk.sync().unwrap();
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
