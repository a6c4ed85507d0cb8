//! Compaction in steps, with steps small enough for a small file, and damage to an open file.

mod crashes;
// Windows does not let a locked file be read.
#[cfg(unix)]
mod journaled;

use std::collections::BTreeMap;
use std::fs;

use quorate_core::Rng;

use super::*;
use crate::StateName;

type Model = BTreeMap<Key, Bytes>;

fn write(storage: &mut Redb, model: &mut Model, numbers: impl Iterator<Item = u64>, fill: Option<u8>) {
    let write = |number: u64| {
        let key = Key::new(KeyspaceId::new(number as u32 % 3), number.to_be_bytes().to_vec());
        let record = fill.map(|fill| Bytes::from(vec![fill; 15_000]));
        match &record {
            Some(record) => model.insert(key.clone(), record.clone()),
            None => model.remove(&key),
        };
        Write::Record { key, record }
    };
    storage.write(&numbers.map(write).collect::<Vec<_>>()).and_then(|()| storage.sync()).unwrap();
}

fn contents(storage: &Redb) -> Model {
    let records = |keyspace| {
        let records = storage.scan(keyspace, &[], usize::MAX).unwrap().records;
        records.into_iter().map(move |(key, record)| (Key::new(keyspace, key), record))
    };
    (0..3).map(KeyspaceId::new).flat_map(records).collect()
}

/// Storage that has begun a copy, after 90 % of its records were removed.
fn copying(path: &Path) -> (Redb, Model) {
    // With a small cache, pages are read back and verified.
    let options = RedbOptions::default().cache_bytes(100_000);
    let mut storage = Redb::open_with(path, options).unwrap();
    let mut model = Model::new();
    storage.engine().compaction.step_bytes = 100_000;
    write(&mut storage, &mut model, 0..400, Some(0));
    write(&mut storage, &mut model, (0..400).filter(|number| number % 10 != 0), None);
    assert!(path.with_extension("compacting").exists());
    (storage, model)
}

#[test]
fn writes_during_a_copy_survive_it_and_a_crash_at_any_step() {
    let directory = tempfile::tempdir().unwrap();
    let [path, copy, crashed] = ["a", "a.compacting", "b"].map(|name| directory.path().join(name));
    let (mut storage, mut model) = copying(&path);
    let mut rng = Rng::from_seed(1);
    let before = fs::metadata(&path).unwrap().len();
    for step in 0.. {
        storage.write(&[Write::State { name: StateName(1), value: vec![step].into() }]).unwrap();
        let numbers = [(); 4].map(|()| rng.next_u64() % 40 * 10);
        write(&mut storage, &mut model, numbers.into_iter(), (step % 3 != 0).then_some(step));
        storage.check_health().unwrap();
        // Windows does not let a locked file be read.
        if cfg!(unix) {
            fs::copy(&path, &crashed).unwrap();
            fs::write(crashed.with_extension("compacting"), "partial").unwrap();
            let reopened = Redb::open(&crashed).unwrap();
            assert!(contents(&reopened) == model && !crashed.with_extension("compacting").exists());
            let [ours, theirs] = [&reopened, &storage].map(|storage| storage.recover().unwrap());
            assert_eq!((ours.store, ours.states), (theirs.store, theirs.states));
        }
        if !copy.exists() {
            assert!(step > 2, "the copy takes several steps");
            break;
        }
    }
    assert!(fs::metadata(&path).unwrap().len() < before / 4);
    assert!(Redb::open(&path).is_err(), "the new file is locked");
    write(&mut storage, &mut model, 0..2, Some(9));
    drop(storage);
    assert!(contents(&Redb::open(&path).unwrap()) == model);
}

#[cfg(unix)]
#[test]
fn a_copy_replaces_no_other_file_and_the_next_open_compacts_instead() {
    let directory = tempfile::tempdir().unwrap();
    let [path, moved] = ["a", "b"].map(|name| directory.path().join(name));
    let (mut storage, mut model) = copying(&path);
    fs::rename(&path, &moved).and_then(|()| fs::write(&path, "other")).unwrap();
    (0..10).for_each(|_| storage.check_health().unwrap());
    write(&mut storage, &mut model, 0..2, Some(9));
    drop(storage);
    assert!(fs::read(&path).unwrap() == b"other" && !path.with_extension("compacting").exists());
    let before = fs::metadata(&moved).unwrap().len();
    assert!(contents(&Redb::open(&moved).unwrap()) == model);
    assert!(fs::metadata(&moved).unwrap().len() < before / 4);
}

/// XORs `mask` into the first byte of each `text` in a file.
#[cfg(unix)]
fn damage(path: &Path, text: &[u8], mask: u8) {
    let mut bytes = fs::read(path).unwrap();
    let found = Vec::from_iter((0..bytes.len()).filter(|at| bytes[*at..].starts_with(text)));
    assert!(!found.is_empty());
    found.into_iter().for_each(|at| bytes[at] ^= mask);
    fs::write(path, bytes).unwrap();
}

/// Storage without a cache, and the key of its only record.
#[cfg(unix)]
fn uncached(path: &Path, is_reopened: bool) -> (Redb, Key) {
    let open = || Redb::open_with(path, RedbOptions::default().cache_bytes(0)).unwrap();
    let mut storage = open();
    let key = Key::new(KeyspaceId::new(1), "alice");
    storage.write(&[Write::Record { key: key.clone(), record: Some("1000".into()) }]).unwrap();
    storage.sync().unwrap();
    if is_reopened {
        drop(storage);
        storage = open();
    }
    (storage, key)
}

#[cfg(unix)]
#[test]
fn a_damaged_key_in_an_open_file_is_not_taken_for_absent_or_rewritten() {
    for (is_reopened, writes) in [(false, false), (true, false), (true, true)] {
        let file = tempfile::NamedTempFile::new().unwrap();
        let (mut storage, key) = uncached(file.path(), is_reopened);
        damage(file.path(), b"alice", 3);
        let beside = Write::Record { key: Key::new(key.keyspace, "bob"), record: Some("1".into()) };
        let result = if writes { storage.write(&[beside]) } else { storage.get(&key).map(drop) };
        assert!(matches!(result, Err(StorageError::Damaged { .. })), "{result:?}");
    }
}

#[cfg(unix)]
#[test]
fn a_flipped_bit_in_an_open_file_is_corrected() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let (storage, key) = uncached(file.path(), true);
    damage(file.path(), b"alice", 4);
    assert_eq!(storage.get(&key).unwrap(), Some("1000".into()));
    drop(storage);
    assert_eq!(Redb::open(file.path()).unwrap().get(&key).unwrap(), Some("1000".into()));
}

#[cfg(unix)]
#[test]
fn damage_to_the_last_sync_is_reported_after_an_idle_node_crashes() {
    let directory = tempfile::tempdir().unwrap();
    let [path, crashed] = ["a", "b"].map(|name| directory.path().join(name));
    let mut storage = Redb::open(&path).unwrap();
    let key = Key::new(KeyspaceId::new(1), "alice");
    storage
        .write(&[Write::Record { key, record: Some("1000".into()) }])
        .and_then(|()| storage.sync())
        .unwrap();
    storage.check_health().unwrap();
    fs::copy(&path, &crashed).unwrap();
    damage(&crashed, b"alice", 1);
    assert!(matches!(Redb::open(&crashed), Err(StorageError::Damaged { .. })));
}

#[test]
fn an_interrupted_creation_leaves_new_storage() {
    let directory = tempfile::tempdir().unwrap();
    let [path, creating] = ["a", "a.creating"].map(|name| directory.path().join(name));
    // A directory under the temporary name interrupts the creation, which must not have touched the file
    // itself.
    fs::create_dir(&creating).unwrap();
    let interrupted = Redb::open(&path);
    if cfg!(unix) {
        assert!(interrupted.is_err());
        assert_eq!(fs::metadata(&path).unwrap().len(), 0);
    }
    drop(interrupted);
    fs::remove_dir(&creating).unwrap();

    // A process that is killed leaves a file without the magic number.
    fs::write(&path, []).unwrap();
    fs::write(&creating, vec![0; 1 << 20]).unwrap();
    let storage = Redb::open(&path).unwrap();
    assert!(!creating.exists());
    assert!(Redb::open(&path).is_err(), "the new file is locked");
    let store = storage.recover().unwrap().store;
    drop(storage);
    assert_eq!(Redb::open(&path).unwrap().recover().unwrap().store, store);
}

#[test]
#[cfg(unix)]
fn a_special_file_is_refused_and_not_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let pipe = directory.path().join("pipe");
    assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    assert!(Redb::open(&pipe).is_err());
    assert!(!fs::metadata(&pipe).unwrap().is_file());
}
