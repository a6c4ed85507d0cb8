//! Runs the conformance kit on the built-in storage engines.

use quorate_core::StoreId;
use quorate_storage::conformance::{self, Subject};
use quorate_storage::{MemoryStorage, SimulatedStorage, StorageError};

struct InMemory(StoreId);

impl Subject for InMemory {
    type Storage = MemoryStorage;

    fn open(&mut self) -> Result<MemoryStorage, StorageError> {
        Ok(MemoryStorage::new(self.0))
    }

    fn crash(&mut self) {}

    fn survives(&self) -> bool {
        false
    }
}

#[test]
fn memory_storage_conforms() {
    conformance::storage(|seed| InMemory(StoreId::new(u128::from(seed) + 1)));
}

struct Simulated {
    storage: SimulatedStorage,
    /// How many unsynced batches survive each crash.
    kept: usize,
}

impl Subject for Simulated {
    type Storage = SimulatedStorage;

    fn open(&mut self) -> Result<SimulatedStorage, StorageError> {
        Ok(self.storage.clone())
    }

    fn crash(&mut self) {
        self.storage.crash(self.kept);
    }

    fn arm(&mut self, seed: u64) {
        if seed % 2 == 0 { self.storage.fail_next_write() } else { self.storage.fail_next_sync() }
    }
}

#[test]
fn simulated_storage_conforms() {
    conformance::storage(|seed| Simulated {
        storage: SimulatedStorage::new(StoreId::new(u128::from(seed) + 1)),
        kept: seed as usize % 4,
    });
}

/// Checks that the kit can fail.
#[test]
fn losing_synced_writes_fails_the_kit() {
    struct Forgetful(SimulatedStorage);
    impl Subject for Forgetful {
        type Storage = SimulatedStorage;
        fn open(&mut self) -> Result<SimulatedStorage, StorageError> {
            Ok(self.0.clone())
        }
        fn crash(&mut self) {
            self.0.wipe(StoreId::new(1));
        }
    }
    let fresh = |_| Forgetful(SimulatedStorage::new(StoreId::new(1)));
    assert!(std::panic::catch_unwind(|| conformance::lives(0..20, fresh)).is_err());
}

#[cfg(feature = "redb")]
#[test]
fn a_file_keeps_its_identity() {
    use quorate_storage::{Redb, Storage};

    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("records.redb");
    let first = Redb::open(&path).expect("it opens").recover().expect("readable").store;
    assert!(Redb::open(&path).expect("it opens again").recover().expect("readable").store == first);
    let other = Redb::open(directory.path().join("other.redb")).expect("it opens");
    assert_ne!(other.recover().expect("readable").store, first);
}
