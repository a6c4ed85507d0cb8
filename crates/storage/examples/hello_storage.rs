//! A crash loses only the writes that were not synced: `cargo run --example hello_storage`

use quorate_storage::{Key, KeyspaceId, SimulatedStorage, Storage, StorageError, StoreId, Write};

fn main() -> Result<(), StorageError> {
    let key = Key::new(KeyspaceId::new(1), "user:42");
    let put = |record: &'static str| Write::Record { key: key.clone(), record: Some(record.into()) };
    let mut storage = SimulatedStorage::new(StoreId::new(1));
    storage.write(&[put("synced")])?;
    storage.sync()?;
    storage.write(&[put("unsynced")])?;

    storage.crash(0); // No unsynced batch survives this crash.
    assert_eq!(storage.get(&key)?, Some("synced".into()));
    Ok(())
}
