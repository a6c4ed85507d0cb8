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
mod on_disk {
    use std::io;
    use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

    use quorate_storage::Redb;
    use redb::{Database, StorageBackend};

    use super::*;

    /// A file that loses its unsynced writes in a crash.
    #[derive(Clone, Debug, Default)]
    struct Disk(Arc<Mutex<Contents>>);

    #[derive(Debug, Default)]
    struct Contents {
        durable: Vec<u8>,
        current: Vec<u8>,
        /// The number of writes and syncs after which all further ones fail.
        left: Option<u64>,
        is_full: bool,
    }

    impl Disk {
        fn lock(&self) -> MutexGuard<'_, Contents> {
            self.0.lock().unwrap_or_else(PoisonError::into_inner)
        }

        fn count(&self) -> io::Result<()> {
            let mut contents = self.lock();
            let kind = if contents.is_full { io::ErrorKind::StorageFull } else { io::ErrorKind::Other };
            match &mut contents.left {
                Some(0) => Err(io::Error::new(kind, "the disk has failed")),
                Some(left) => {
                    *left -= 1;
                    Ok(())
                }
                None => Ok(()),
            }
        }
    }

    impl StorageBackend for Disk {
        fn len(&self) -> io::Result<u64> {
            Ok(self.lock().current.len() as u64)
        }

        fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
            let contents = self.lock();
            let end = offset as usize + out.len();
            let found = contents.current.get(offset as usize..end);
            out.copy_from_slice(found.ok_or_else(|| io::Error::other("beyond the end"))?);
            Ok(())
        }

        fn set_len(&self, len: u64) -> io::Result<()> {
            self.count()?;
            self.lock().current.resize(len as usize, 0);
            Ok(())
        }

        fn sync_data(&self) -> io::Result<()> {
            self.count()?;
            let mut contents = self.lock();
            contents.durable = contents.current.clone();
            Ok(())
        }

        fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
            self.count()?;
            let mut contents = self.lock();
            let end = offset as usize + data.len();
            let place = contents.current.get_mut(offset as usize..end);
            place.ok_or_else(|| io::Error::other("beyond the end"))?.copy_from_slice(data);
            Ok(())
        }
    }

    impl Subject for Disk {
        type Storage = Redb;

        fn open(&mut self) -> Result<Redb, StorageError> {
            let failed = |error: redb::DatabaseError| StorageError::Failed {
                doing: "opening",
                reason: error.to_string(),
                outcome: quorate_core::Outcome::NotDone,
            };
            Redb::new(Database::builder().create_with_backend(self.clone()).map_err(failed)?)
        }

        fn crash(&mut self) {
            let mut contents = self.lock();
            contents.current = contents.durable.clone();
            contents.left = None;
        }

        fn arm(&mut self, seed: u64) {
            self.lock().left = Some(seed % 300);
        }
    }

    #[test]
    fn a_sync_on_a_full_disk_has_an_unknown_outcome() {
        use quorate_core::Outcome;
        use quorate_storage::{StateName, Storage, Write};
        let mut disk = Disk::default();
        let mut storage = disk.open().unwrap();
        storage.write(&[Write::State { name: StateName(1), value: "value".into() }]).unwrap();
        disk.lock().is_full = true;
        disk.lock().left = Some(0);
        assert_eq!(storage.sync().unwrap_err().outcome(), Outcome::Unknown);
    }

    #[test]
    #[cfg_attr(debug_assertions, ignore = "slow")]
    fn redb_conforms() {
        conformance::cases(|_| Disk::default());
        conformance::lives(0..30, |_| Disk::default());
    }

    #[test]
    fn a_file_keeps_its_identity() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("records.redb");
        use quorate_storage::Storage;
        let first = Redb::open(&path).expect("it opens").recover().expect("readable").store;
        assert!(Redb::open(&path).expect("it opens again").recover().expect("readable").store == first);
        let other = Redb::open(directory.path().join("other.redb")).expect("it opens");
        assert_ne!(other.recover().expect("readable").store, first);
    }
}
