//! The conformance kit, on a disk that fails and loses its unsynced writes.

use std::io;
use std::sync::Arc;

use redb::{BackendError, Database, StorageBackend};

use super::*;
use crate::conformance::{self, Subject};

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
    /// The setting of the journal, if the storage has one.
    checkpoint_bytes: Option<usize>,
}

impl Disk {
    fn with_journal(checkpoint_bytes: usize) -> Self {
        let disk = Self::default();
        disk.lock().checkpoint_bytes = Some(checkpoint_bytes);
        disk
    }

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
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.lock().current.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let contents = self.lock();
        let end = offset as usize + out.len();
        let found = contents.current.get(offset as usize..end);
        out.copy_from_slice(found.ok_or_else(|| io::Error::other("beyond the end"))?);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.count()?;
        self.lock().current.resize(len as usize, 0);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.count()?;
        let mut contents = self.lock();
        contents.durable = contents.current.clone();
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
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
            outcome: Outcome::NotDone,
        };
        let mut database = Database::builder().create_with_backend(self.clone()).map_err(failed)?;
        let checkpoint_bytes = self.lock().checkpoint_bytes;
        if checkpoint_bytes.is_none() {
            database.check_integrity().map_err(failed)?;
        }
        Ok(Redb(Mutex::new(Engine::new(database, None, checkpoint_bytes)?)))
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
    for mut disk in [Disk::default(), Disk::with_journal(1000)] {
        let mut storage = disk.open().unwrap();
        storage.write(&[Write::State { name: StateName(1), value: "value".into() }]).unwrap();
        disk.lock().is_full = true;
        disk.lock().left = Some(0);
        assert_eq!(storage.sync().unwrap_err().outcome(), Outcome::Unknown);
        assert!(storage.sync().is_err());
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn redb_conforms() {
    conformance::cases(|_| Disk::default());
    conformance::lives(0..30, |_| Disk::default());
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn redb_conforms_with_a_journal() {
    conformance::cases(|_| Disk::with_journal(journal::CHECKPOINT_BYTES));
    conformance::lives(0..60, |seed| Disk::with_journal(100 << (seed % 8)));
}
