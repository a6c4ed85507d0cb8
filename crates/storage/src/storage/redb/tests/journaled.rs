//! The journal, with checkpoints small enough for a small file. A copy of an open file stands for a crash.

use std::path::PathBuf;

use redb::{Database, ReadableDatabase, ReadableTable};

use super::*;

fn open(path: &Path, checkpoint_bytes: usize) -> Redb {
    let (database, file) = Watched::open(path, 100_000).unwrap();
    Redb(Mutex::new(Engine::new(database, Some(file), Some(checkpoint_bytes)).unwrap()))
}

/// Returns the file that a crash would leave.
fn crash(path: &Path) -> PathBuf {
    let crashed = path.with_extension("crashed");
    fs::copy(path, &crashed).unwrap();
    crashed
}

/// The size of the journal in a closed file, or `None` if the file has version 1.
fn journal_bytes(path: &Path) -> Option<usize> {
    let database = Database::open(path).unwrap();
    let transaction = database.begin_read().unwrap();
    let journal = transaction.open_table(tables::JOURNAL).ok()?;
    Some(journal.iter().unwrap().map(|row| row.unwrap().1.value().len()).sum())
}

fn put(key: &'static str, record: &'static str) -> Write {
    Write::Record { key: Key::new(KeyspaceId::new(1), key), record: Some(record.into()) }
}

/// Writes a batch that changes up to six of the keys `0..keys`.
fn write_at_random(storage: &mut Redb, model: &mut Model, rng: &mut Rng, keys: u64) {
    let mut batch = Vec::new();
    for _ in 0..rng.range(1..7) {
        let number = rng.range(0..keys);
        let key = Key::new(KeyspaceId::new(number as u32 % 3), number.to_string());
        let record = rng.chance(750_000).then(|| Bytes::from(vec![rng.next_u64() as u8; rng.index(100)]));
        match &record {
            Some(record) => model.insert(key.clone(), record.clone()),
            None => model.remove(&key),
        };
        batch.push(Write::Record { key, record });
    }
    storage.write(&batch).unwrap();
}

/// Reads all records in small pages, and checks each against a read of its key.
fn paged(storage: &Redb, rng: &mut Rng) -> Model {
    let mut found = Model::new();
    for keyspace in (0..3).map(KeyspaceId::new) {
        let mut from = Vec::new();
        loop {
            let page = storage.scan(keyspace, &from, rng.index(500)).unwrap();
            for (key, record) in page.records {
                assert!(key[..] >= from[..], "keys ascend");
                from = [&key[..], &[0]].concat();
                let key = Key::new(keyspace, key);
                assert_eq!(storage.get(&key).unwrap().as_ref(), Some(&record));
                found.insert(key, record);
            }
            if page.ended {
                break;
            }
        }
    }
    found
}

#[test]
fn reads_and_crashes_see_each_synced_write_and_the_journal_stays_bounded() {
    // With few keys, checkpoints pass keys that are then written again.
    for (seed, keys) in [(1, 5), (2, 40), (3, 400)] {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a");
        let mut storage = open(&path, 12_000);
        let mut model = Model::new();
        let mut rng = Rng::from_seed(seed);
        let mut longest_journal = 0;
        for step in 0..150 {
            for _ in 0..rng.range(1..3) {
                write_at_random(&mut storage, &mut model, &mut rng, keys);
            }
            assert_eq!(paged(&storage, &mut rng), model, "seed {seed}, step {step}");
            storage.sync().unwrap();
            if rng.chance(30_000) {
                storage.check_health().unwrap();
            }
            if rng.chance(100_000) {
                longest_journal = longest_journal.max(journal_bytes(&crash(&path)).unwrap_or(0));
                assert_eq!(contents(&Redb::open(crash(&path)).unwrap()), model, "seed {seed}, step {step}");
            }
            if rng.chance(30_000) {
                let crashed = crash(&path);
                drop(storage);
                fs::rename(crashed, &path).unwrap();
                storage = open(&path, 12_000);
            }
        }
        // Two checkpoints' worth are about 100 changes of 55 bytes, and a restart begins a checkpoint again.
        assert!((1..10_000).contains(&longest_journal), "{longest_journal}");
    }
}

#[test]
fn a_write_that_no_sync_follows_takes_bounded_memory() {
    let directory = tempfile::tempdir().unwrap();
    let mut storage = open(&directory.path().join("a"), 3000);
    let mut model = Model::new();
    let mut rng = Rng::from_seed(1);
    for _ in 0..200 {
        write_at_random(&mut storage, &mut model, &mut rng, 100_000);
    }
    assert_eq!(contents(&storage), model);
    let engine = storage.engine();
    let journal = engine.journal.as_ref().unwrap();
    let in_memory = model.keys().filter(|key| journal.get(key).is_some()).count();
    assert!(in_memory < model.len() / 4, "{in_memory} of {}", model.len());
}

#[test]
fn closing_reopening_and_a_quiet_time_each_remove_the_journal() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a");
    let mut storage = Redb::open_with(&path, RedbOptions::default().journal(true)).unwrap();
    storage.write(&[put("a", "1"), Write::State { name: StateName(1), value: "state".into() }]).unwrap();
    let recovered = storage.recover().unwrap();
    assert_eq!(recovered.states, [(StateName(1), "state".into())]);
    storage.sync().unwrap();

    let crashed = crash(&path);
    assert!(journal_bytes(&crashed).is_some());
    let reopened = Redb::open(&crashed).unwrap().recover().unwrap();
    assert_eq!((reopened.store, reopened.states), (recovered.store, recovered.states));
    assert_eq!(journal_bytes(&crashed), None);

    storage.check_health().unwrap();
    assert_eq!(journal_bytes(&crash(&path)), None);

    storage.write(&[put("b", "2")]).and_then(|()| storage.sync()).unwrap();
    drop(storage);
    assert_eq!(journal_bytes(&path), None);
    let storage = Redb::open(&path).unwrap();
    assert_eq!((contents(&storage).len(), storage.recover().unwrap().store), (2, recovered.store));
}

#[test]
fn a_health_check_moves_a_bounded_number_of_small_records() {
    let directory = tempfile::tempdir().unwrap();
    let mut storage = open(&directory.path().join("a"), journal::CHECKPOINT_BYTES);
    let mut model = Model::new();
    write(&mut storage, &mut model, 0..2000, None);
    storage.check_health().unwrap();
    let engine = storage.engine();
    let journal = engine.journal.as_ref().unwrap();
    let left: usize = (0..3).map(|keyspace| journal.range(KeyspaceId::new(keyspace), &[]).count()).sum();
    assert_eq!(left, 2000 - 512);
}

#[test]
fn opening_with_a_journal_leaves_its_records_in_the_journal() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a");
    let mut storage = open(&path, journal::CHECKPOINT_BYTES);
    let mut model = Model::new();
    write(&mut storage, &mut model, 0..10, Some(1));

    // Moving them would need space, which a node that has stopped on a full disk lacks.
    let crashed = crash(&path);
    let reopened = open(&crashed, journal::CHECKPOINT_BYTES);
    assert!(contents(&reopened) == model);
    let copy = directory.path().join("b");
    fs::copy(&crashed, &copy).unwrap();
    assert!(journal_bytes(&copy).is_some_and(|bytes| bytes > 10 * 15_000));
}

#[test]
fn a_small_store_returns_the_space_of_its_journal() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a");
    let mut storage = open(&path, journal::CHECKPOINT_BYTES);
    let mut model = Model::new();
    write(&mut storage, &mut model, 0..200, Some(1));
    (0..30).for_each(|_| storage.check_health().unwrap());
    write(&mut storage, &mut model, 1..200, None);
    (0..30).for_each(|_| storage.check_health().unwrap());
    assert!(contents(&storage) == model);
    assert!(fs::metadata(&path).unwrap().len() < 3 << 20);
}

#[test]
fn a_compacted_copy_keeps_the_journal() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a");
    let copy = path.with_extension("compacting");
    let mut storage = open(&path, 50_000);
    let mut model = Model::new();
    let mut rng = Rng::from_seed(1);
    storage.engine().compaction.step_bytes = 100_000;
    write(&mut storage, &mut model, 0..400, Some(0));
    write(&mut storage, &mut model, (0..400).filter(|number| number % 10 != 0), None);
    while !copy.exists() {
        storage.check_health().unwrap();
    }
    while copy.exists() {
        write_at_random(&mut storage, &mut model, &mut rng, 40);
        storage.sync().unwrap();
    }
    assert!(journal_bytes(&crash(&path)).is_some());
    assert!(contents(&Redb::open(crash(&path)).unwrap()) == model);
    drop(storage);
    assert!(contents(&Redb::open(&path).unwrap()) == model);
}

#[test]
fn a_damaged_row_is_reported_and_not_replayed() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a");
    let mut storage = open(&path, journal::CHECKPOINT_BYTES);
    // Damage to the last commit would look like an unfinished sync.
    for write in [put("alice", "1000"), put("bob", "1")] {
        storage.write(&[write]).and_then(|()| storage.sync()).unwrap();
    }
    let crashed = crash(&path);
    damage(&crashed, b"alice", 1);
    assert!(matches!(Redb::open(&crashed), Err(StorageError::Damaged { .. })));
}
