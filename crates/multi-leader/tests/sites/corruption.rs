//! Checksums, and the migration from storage format 1.
#![expect(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

use bytes::{BufMut, Bytes};
use quorate_clocks::VersionVector;
use quorate_core::{BootId, Core, StoreId, Time};
use quorate_multi_leader::protocol::{Input, Node, Recovered, upgrade};
use quorate_multi_leader::{Config, Conflicts, Error, Event, Scope, change_conflicts};
use quorate_storage::error::StartError;
use quorate_storage::{SimulatedStorage, StateName, Storage, StorageError, Write};

use super::disks::{
    Bench, CHANGES, LINKS, RECORDS, REMOVED, contents, copy, disk_with, entries, flip, flipped, open,
    restored, set,
};
use super::{delete, last_writer, put};
use crate::crashing::Crashing;

const EXPECTED: [(&str, Option<&str>); 3] = [("a", Some("100")), ("c", Some("300")), ("d", None)];

/// Two sites with the same records.
fn pair() -> [SimulatedStorage; 2] {
    let disks = [1, 2].map(|store| SimulatedStorage::new(StoreId::new(store)));
    let mut bench = Bench::start(&disks, 0);
    for request in [put("a", "100"), put("c", "300"), put("d", "400"), delete("d")] {
        bench.ask(1, request).unwrap();
    }
    bench.wait(2);
    disks
}

/// Site 2 is kept or wiped, and the bit flips before or after site 1 starts.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn each_flipped_bit_of_an_entry_is_an_error_or_is_repaired() {
    let original = pair();
    for keyspace in [RECORDS, CHANGES, REMOVED, LINKS] {
        for entry in entries(&original[0], keyspace) {
            let bits = 0..(entry.0.len() + entry.1.len()) * 8;
            let cases = bits.flat_map(|bit| (0..4).map(move |case| (bit, case)));
            // All cases for a bit of the key, and one for a bit of the value.
            for (bit, case) in cases.filter(|(bit, case)| *bit < entry.0.len() * 8 || bit % 4 == *case) {
                let (is_running, is_wiped) = (case & 1 != 0, case & 2 != 0);
                let peer = if is_wiped { SimulatedStorage::new(StoreId::new(3)) } else { copy(&original[1]) };
                let disks = [copy(&original[0]), peer];
                if !is_running {
                    flip(&disks[0], keyspace, &entry, bit);
                }
                let mut bench = Bench::start(&disks, 1);
                if is_running {
                    bench.load(1);
                    flip(&disks[0], keyspace, &entry, bit);
                }
                let case = format!("keyspace {keyspace}, {entry:?}, bit {bit}, case {case}");
                check(&mut bench, keyspace == RECORDS && is_wiped, &case);
            }
        }
    }
}

fn check(bench: &mut Bench, is_only_copy: bool, case: &str) {
    for is_repaired in [false, !is_only_copy] {
        for (key, value) in EXPECTED {
            let read = bench.get(1, key);
            let is_right = read == Ok(value.map(Bytes::from));
            assert!(is_right || !is_repaired && read == Err(Error::Damaged), "{case}: {key}: {read:?}");
        }
        bench.wait(5);
    }
    for (key, value) in EXPECTED {
        let read = bench.get(2, key);
        assert!(
            read == Ok(value.map(Bytes::from)) || is_only_copy && read == Ok(None),
            "{case}: {key}: {read:?}"
        );
    }
    assert!(entries(&bench.sites[1].1, RECORDS).len() <= EXPECTED.len(), "{case}");
    if is_only_copy {
        assert!(bench.events.iter().any(|event| matches!(event, Event::Damaged { .. })), "{case}");
        assert!(bench.sites[1].0.known(&Scope::everything()).is_empty(), "{case}");
    }
}

#[test]
fn each_flipped_bit_of_the_metadata_stops_the_start() {
    let [disk, _] = pair();
    let original = Recovered::read(&disk).unwrap();
    for (index, (name, value)) in original.states.iter().enumerate() {
        let names = (0..16).map(|bit| (StateName(name.0 ^ 1 << bit), value.clone()));
        for state in names.chain((0..value.len() * 8).map(|bit| (*name, flipped(value, bit)))) {
            let mut recovered = original.clone();
            recovered.states[index] = state;
            let started = Node::new(last_writer(1), &recovered, BootId::new(1), Time::ZERO);
            assert_eq!(
                started.as_ref().err().map(|error| error.field()),
                Some("recovered"),
                "{:?}",
                recovered.states[index]
            );
        }
    }
}

/// A resynchronization deletes the keys that the sender lacks.
#[test]
fn a_record_whose_key_is_corrupt_is_not_deleted_at_a_peer() {
    let disks = pair();
    let old = copy(&disks[1]);
    let mut bench = Bench::start(&disks, 1);
    bench.sites[0].0 = open(Config { removed_max: 0, ..last_writer(1).link(2) }, &disks[0], 1).unwrap();
    bench.sites[0].0.handle(Time::ZERO, Input::Wall(Time::from_millis(1_800_000_000_000)));
    bench.ask(1, delete("c")).unwrap();
    bench.wait(90);
    assert_eq!(entries(&disks[0], RECORDS).len(), 1, "the tombstones are evicted");
    let mut bench = Bench::start(&[disks[0].clone(), old], 2);
    bench.load(1);
    flip(&disks[0], RECORDS, &entries(&disks[0], RECORDS)[0], 4);
    for _ in 0..30 {
        bench.wait(1);
        assert_eq!(bench.get(2, "a"), Ok(Some("100".into())));
    }
    assert_eq!((bench.get(1, "a"), bench.get(2, "c")), (Ok(Some("100".into())), Ok(None)));
}

/// Storage of format 1, with more than one page of records. The last is a tombstone.
fn format_1(value: &[u8]) -> SimulatedStorage {
    let store = StoreId::new(1);
    let counts = [6u64, 6, 0, 1, 6, 0].map(u64::to_le_bytes).concat().into();
    let mut writes = vec![Write::State { name: StateName(0x200), value: counts }];
    for change in 1..=6u64 {
        let (key, number) = (Bytes::from(change.to_string()), Bytes::from(change.to_be_bytes().to_vec()));
        let context = VersionVector::from_counts([(store, change)]).unwrap().to_bytes();
        let mut record = change.to_le_bytes().to_vec();
        record.put_u32_le(context.len() as u32);
        record.put_slice(&context);
        record.put_u16_le(1);
        record.put_u128_le(store.get());
        record.put_slice(&[change.to_le_bytes(); 2].concat());
        if change == 6 {
            record.put_u32_le(u32::MAX);
            writes.push(set(REMOVED, number.clone(), Some(key.clone())));
        } else {
            record.put_u32_le(value.len() as u32);
            record.put_slice(value);
        }
        writes.extend([set(RECORDS, key.clone(), Some(record.into())), set(CHANGES, number, Some(key))]);
    }
    disk_with(store, &writes)
}

/// Converts the storage of site 1 until `batches` batches are written. Returns whether there was more to write.
fn crash_after(disk: &SimulatedStorage, batches: usize) -> bool {
    match upgrade(&mut Crashing { disk: disk.clone(), writes_left: batches }, &last_writer(1)) {
        Ok(()) => false,
        Err(StartError::Storage(StorageError::Full)) => true,
        Err(error) => panic!("{error}"),
    }
}

/// The field for which the conversion is refused before it writes.
fn refused_field(config: &Config, disk: &SimulatedStorage) -> String {
    match upgrade(&mut Crashing { disk: disk.clone(), writes_left: 0 }, config) {
        Err(StartError::Config(error)) => error.field().to_owned(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_migration_survives_a_crash_after_each_batch() {
    let value = Bytes::from(vec![7; 400_000]);
    for batches in 0.. {
        let mut disk = format_1(&value);
        let is_interrupted = crash_after(&disk, batches);
        assert_eq!(open(last_writer(1), &disk, 1).is_err(), is_interrupted, "only converted storage opens");
        crash_after(&disk, batches / 2 + 1);
        upgrade(&mut disk, &last_writer(1)).unwrap();
        assert!(!crash_after(&disk, 0), "converted storage needs no write");
        let mut bench = Bench::start(&[disk.clone(), SimulatedStorage::new(StoreId::new(2))], 99);
        bench.wait(2);
        for (site, key) in [1, 2].into_iter().flat_map(|site| (1..=6).map(move |key| (site, key))) {
            assert!(
                bench.get(site, &key.to_string()) == Ok((key < 6).then(|| value.clone())),
                "{batches}: {key}"
            );
        }
        assert_eq!((bench.sites[0].0.status().removed, &bench.events[..]), (1, &[][..]));
        if !is_interrupted {
            assert!(batches > 4);
            break;
        }
    }
}

#[test]
fn a_record_that_was_migrated_does_not_pass_as_format_1() {
    let value = Bytes::from(vec![7; 400_000]);
    let mut disk = format_1(&value);
    let (key, unprotected) = entries(&disk, RECORDS).swap_remove(0);
    assert!(crash_after(&disk, 4));
    assert_ne!(entries(&disk, RECORDS)[0].1, unprotected);
    disk.write(&[set(RECORDS, key, Some(unprotected))]).unwrap();
    upgrade(&mut disk, &last_writer(1)).unwrap();
    assert!(Bench::start(&[disk], 9).get(1, "1") == Err(Error::Damaged));
}

#[test]
fn format_1_storage_with_a_link_to_this_node_is_another_nodes() {
    let (store, mut writes) = contents(&format_1(b"value"));
    let checkpoint = [&2u128.to_le_bytes()[..], &[1, 0, 0, 0], &[0; 10]].concat();
    writes.push(set(LINKS, 2u64.to_be_bytes().to_vec().into(), Some(checkpoint.into())));
    let mut disk = disk_with(store, &writes);
    assert_eq!(refused_field(&last_writer(2).link(1), &disk), "node");
    upgrade(&mut disk, &last_writer(1).link(2)).unwrap();
    assert!(open(last_writer(1).link(2), &disk, 0).is_ok());
}

#[test]
fn an_interrupted_migration_is_bound_to_its_node_and_policy() {
    let value = Bytes::from(vec![7; 400_000]);
    let mut disk = format_1(&value);
    assert!(crash_after(&disk, 4));
    let keep = Config::new(1).conflicts(Conflicts::Keep);
    assert_eq!(refused_field(&last_writer(2), &disk), "node");
    assert_eq!(refused_field(&keep, &disk), "conflicts");
    change_conflicts(&mut disk, Conflicts::Keep).unwrap();
    upgrade(&mut disk, &keep).unwrap();
    change_conflicts(&mut disk, Conflicts::LastWriter).unwrap();
    assert!(Bench::start(&[disk], 9).get(1, "5") == Ok(Some(value)));
}

#[test]
fn a_restored_backup_of_format_1_keeps_the_origin_of_its_writes() {
    let mut disk = restored(&format_1(b"value"), StoreId::new(9));
    upgrade(&mut disk, &last_writer(1)).unwrap();
    let mut bench = Bench::start(&[disk], 9);
    assert_eq!(bench.get(1, "1"), Ok(Some("value".into())));
    assert_eq!(bench.sites[0].0.known(&Scope::everything()).get(StoreId::new(1)), 6);
}
