//! Random sequences of batches, syncs and crashes, checked against a model.

use bytes::Bytes;
use quorate_core::{Rng, StoreId};

use super::Subject;
use crate::{Key, KeyspaceId, MemoryStorage, StateName, Storage, StorageError, Write};

/// The observable contents of a storage.
#[derive(PartialEq, Debug)]
struct Seen {
    states: Vec<(StateName, Bytes)>,
    records: Vec<(Key, Bytes)>,
}

/// Runs a storage through several crashes. After each, it must equal the model at some batch between the last
/// sync and the crash.
pub(super) fn check<S: Subject>(subject: &mut S, seed: u64) {
    let mut rng = Rng::from_seed(seed);
    let mut survivor = MemoryStorage::new(StoreId::new(1));
    let crashes = if subject.survives() { CRASHES } else { 1 };
    for crash in 0..crashes {
        let is_armed = subject.survives() && rng.chance(500_000);
        if is_armed {
            subject.arm(rng.next_u64());
        }
        let candidates = live(subject, &survivor, &mut rng, is_armed, seed);
        if !subject.survives() {
            return;
        }
        subject.crash();
        let storage = match subject.open() {
            Ok(storage) => storage,
            Err(error) => panic!("the storage breaks rule 2: seed {seed}, it can't be opened: {error}"),
        };
        let seen = look(&storage, &mut rng).expect("what survived can be read");
        drop(storage);
        let found = candidates.into_iter().find(|candidate| see(candidate, &mut rng) == seen);
        let Some(found) = found else {
            panic!("the storage breaks rule 2 or 3: seed {seed}, after crash {crash}, it has\n{seen:#?}")
        };
        survivor = found;
    }
}

/// Runs until the next crash, and returns the states that may survive it.
fn live<S: Subject>(
    subject: &mut S,
    survivor: &MemoryStorage,
    rng: &mut Rng,
    is_armed: bool,
    seed: u64,
) -> Vec<MemoryStorage> {
    let mut model = survivor.clone();
    let mut candidates = vec![model.clone()];
    let mut storage = match subject.open() {
        Ok(storage) => storage,
        Err(_) if is_armed => return candidates,
        Err(error) => panic!("seed {seed}: it can't be opened: {error}"),
    };
    for _ in 0..rng.range(1..15) {
        let batch: Vec<Write> = (0..rng.range(1..6)).map(|_| draw(rng)).collect();
        let result = storage.write(&batch);
        model.write(&batch).expect("a storage in memory doesn't fail");
        candidates.push(model.clone());
        if !proceeds(&result, is_armed, seed) {
            return candidates;
        }
        if rng.chance(300_000) {
            if !proceeds(&storage.sync(), is_armed, seed) {
                return candidates;
            }
            candidates.drain(..candidates.len() - 1);
        }
        match look(&storage, rng) {
            Ok(seen) => assert_eq!(seen, see(&model, rng), "seed {seed}: the storage breaks rule 1 or 4"),
            Err(error) => assert!(is_armed, "seed {seed}: {error}"),
        }
    }
    candidates
}

/// Whether the call succeeded. Only a subject with fault injection may fail.
fn proceeds(result: &Result<(), StorageError>, is_armed: bool, seed: u64) -> bool {
    if let Err(error) = result {
        assert!(is_armed, "seed {seed}: {error}");
    }
    result.is_ok()
}

fn draw(rng: &mut Rng) -> Write {
    let value = |rng: &mut Rng| Bytes::from(vec![rng.next_u64() as u8; rng.index(300)]);
    if rng.chance(150_000) {
        return Write::State { name: StateName(rng.range(1..4) as u16), value: value(rng) };
    }
    let keyspace = KeyspaceId::new(rng.range(1..4) as u32);
    let name = vec![b'a' + rng.index(4) as u8; rng.index(4)];
    let record = (!rng.chance(250_000)).then(|| value(rng));
    Write::Record { key: Key::new(keyspace, name), record }
}

fn see(model: &MemoryStorage, rng: &mut Rng) -> Seen {
    look(model, rng).expect("a storage in memory doesn't fail")
}

/// Reads all contents, with scans of the given size.
fn look(storage: &impl Storage, rng: &mut Rng) -> Result<Seen, StorageError> {
    let mut states = storage.recover()?.states;
    states.sort_unstable_by_key(|(name, _)| *name);
    let mut records = Vec::new();
    for keyspace in (0..5).map(KeyspaceId::new) {
        let mut from = Vec::new();
        loop {
            let scanned = storage.scan(keyspace, &from, rng.index(1000))?;
            let Some((last, _)) = scanned.records.last() else { break };
            from = last.to_vec();
            from.push(0);
            for (key, record) in scanned.records {
                let key = Key::new(keyspace, key);
                assert_eq!(storage.get(&key)?.as_ref(), Some(&record), "a scan and a read agree");
                records.push((key, record));
            }
            if scanned.ended {
                break;
            }
        }
    }
    Ok(Seen { states, records })
}

/// The number of crashes per seed.
const CRASHES: u64 = 6;
