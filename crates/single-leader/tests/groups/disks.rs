//! What operators and failing hardware do to storage.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::{Rng, StoreId};
use quorate_single_leader::protocol::RECORDS;
use quorate_storage::{Key, KeyspaceId, SimulatedStorage, Storage, Write};

pub(super) const LOG: KeyspaceId = KeyspaceId::new(1);
pub(super) const CHECKSUMS: KeyspaceId = KeyspaceId::new(2);
pub(super) const STAGED: KeyspaceId = KeyspaceId::new(3);

pub(super) fn empty(store: u128) -> SimulatedStorage {
    SimulatedStorage::new(StoreId::new(store))
}

pub(super) fn scan(disk: &SimulatedStorage, keyspace: KeyspaceId) -> BTreeMap<Bytes, Bytes> {
    disk.scan(keyspace, &[], usize::MAX).expect("readable").records.into_iter().collect()
}

/// Everything on the disk, as the writes that recreate it.
pub(super) fn contents(disk: &SimulatedStorage) -> Vec<Write> {
    let states = disk.recover().expect("readable").states;
    let mut writes: Vec<Write> =
        states.into_iter().map(|(name, value)| Write::State { name, value }).collect();
    for keyspace in [RECORDS, LOG, CHECKSUMS, STAGED] {
        let write = |(key, value)| Write::Record { key: Key::new(keyspace, key), record: Some(value) };
        writes.extend(scan(disk, keyspace).into_iter().map(write));
    }
    writes
}

pub(super) fn filled(store: u128, writes: &[Write]) -> SimulatedStorage {
    let mut disk = empty(store);
    disk.write(writes).and_then(|()| disk.sync()).expect("writable");
    disk
}

/// A copy of the file, with the same store ID.
pub(super) fn copy(disk: &SimulatedStorage) -> SimulatedStorage {
    filled(disk.recover().expect("readable").store.get(), &contents(disk))
}

pub(super) fn flipped(bytes: &[u8], bit: usize) -> Bytes {
    let mut bytes = bytes.to_vec();
    bytes[bit / 8] ^= 1 << (bit % 8);
    bytes.into()
}

/// Flips a random bit in the key or value of `item`, and returns the keys that this affects.
pub(super) fn flip(disk: &SimulatedStorage, item: &Write, rng: &mut Rng) -> Vec<Bytes> {
    let in_key = rng.chance(300_000);
    let mut flip = |bytes: &Bytes| flipped(bytes, rng.index(bytes.len() * 8));
    let writes = match item.clone() {
        Write::State { value, .. } if value.is_empty() => Vec::new(),
        Write::State { name, value } => vec![Write::State { name, value: flip(&value) }],
        Write::Record { key, record } if in_key => {
            let moved = Key::new(key.keyspace, flip(&key.bytes));
            vec![Write::Record { key, record: None }, Write::Record { key: moved, record }]
        }
        Write::Record { key, record } => vec![Write::Record { key, record: record.as_ref().map(flip) }],
    };
    let mut disk = disk.clone();
    disk.write(&writes).and_then(|()| disk.sync()).expect("writable");
    let key = |write| if let Write::Record { key, .. } = write { Some(key.bytes) } else { None };
    writes.into_iter().filter_map(key).collect()
}
