//! Zeroed pages and flipped bits across a `Redb` file.

use std::fs;
use std::path::Path;

use quorate_core::Rng;
use quorate_storage::{Key, KeyspaceId, Redb, RedbOptions, StateName, Storage, StorageError, Write};

const KEYSPACE: KeyspaceId = KeyspaceId::new(1);
const PAGE: usize = 4096;

fn record(index: usize) -> Write {
    let key = Key::new(KEYSPACE, format!("key {index:03}"));
    Write::Record { key, record: Some(vec![index as u8; 100].into()) }
}

/// Writes a file in several commits and returns its bytes.
fn write_file(path: &Path) -> Vec<u8> {
    let mut storage = Redb::open(path).expect("it opens");
    for batch in 0..3 {
        let mut writes: Vec<Write> = (batch..150).step_by(3).map(record).collect();
        writes.push(Write::State { name: StateName(1), value: vec![batch as u8].into() });
        storage.write(&writes).and_then(|()| storage.sync()).expect("writable");
    }
    drop(storage);
    fs::read(path).expect("readable")
}

/// Each used page zeroed, and with single bits flipped. The header page has bits flipped in each of its
/// fields.
fn damaged(intact: &[u8]) -> impl Iterator<Item = (String, Vec<u8>)> {
    let mut rng = Rng::from_seed(1);
    let mut bits: Vec<usize> =
        (72..80).chain((0..320).step_by(4).map(|byte| byte * 8 + rng.index(8))).collect();
    let used = |(page, bytes): (usize, &[u8])| Some((page, bytes.iter().rposition(|byte| *byte != 0)? + 1));
    let pages: Vec<(usize, usize)> = intact.chunks(PAGE).enumerate().filter_map(used).collect();
    for (page, length) in &pages {
        bits.extend([4, 64, *length, *length].map(|within| page * PAGE * 8 + rng.index(within * 8)));
    }
    let zeroed = pages.into_iter().map(move |(page, _)| {
        let mut bytes = intact.to_vec();
        bytes[page * PAGE..][..PAGE].fill(0);
        (format!("page {page}"), bytes)
    });
    zeroed.chain(
        bits.into_iter().map(move |bit| (format!("bit {bit}"), super::disks::flipped(intact, bit).to_vec())),
    )
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_damaged_file_fails_to_open_or_is_complete() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("records.redb");
    let intact = write_file(&path);
    let read = |storage: &Redb| {
        let recovered = storage.recover().unwrap();
        (recovered.store, recovered.states, storage.scan(KEYSPACE, &[], usize::MAX).unwrap())
    };
    let (expected, mut detected) = (read(&Redb::open(&path).unwrap()), 0);
    for (damage, bytes) in damaged(&intact) {
        fs::write(&path, bytes).unwrap();
        match Redb::open(&path) {
            Ok(mut storage) => {
                assert!(read(&storage) == expected, "{damage}");
                storage.write(&[record(200)]).and_then(|()| storage.sync()).expect(&damage);
            }
            Err(error) => detected += usize::from(matches!(error, StorageError::Damaged { .. })),
        }
    }
    assert!(detected > 30, "{detected}");
}

#[cfg(unix)]
#[test]
fn damage_to_an_open_file_panics_in_no_call() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("records.redb");
    let intact = write_file(&path);
    let mut failures = 0;
    for page in (1..intact.len() / PAGE).filter(|page| intact[page * PAGE] != 0) {
        fs::write(&path, &intact).unwrap();
        let mut storage = Redb::open_with(&path, RedbOptions::default().cache_bytes(0)).unwrap();
        let file = fs::File::options().write(true).open(&path).unwrap();
        std::os::unix::fs::FileExt::write_all_at(&file, &[0; PAGE], (page * PAGE) as u64).unwrap();
        let results = [
            storage.recover().map(drop),
            storage.get(&Key::new(KEYSPACE, "key 100")).map(|record| assert!(record.is_some())),
            storage.scan(KEYSPACE, &[], usize::MAX).map(|page| assert_eq!(page.records.len(), 150)),
            storage.write(&(0..150).map(record).collect::<Vec<_>>()),
            storage.sync(),
        ];
        failures += results.iter().filter(|result| result.is_err()).count();
    }
    assert!(failures > 0);
}
