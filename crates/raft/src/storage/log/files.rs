use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use quorate_wal::{Disk, Sealed};

use super::{failed, reading};
use crate::storage::{SnapshotFiles, StorageError};

/// A group's snapshot parts, as checksummed files in the WAL's directory. They bypass the WAL's lock.
pub(super) struct Files<D: Disk> {
    /// A disk need not be `Sync`, so each call works on a clone.
    sealed: Mutex<Sealed<D>>,
    prefix: String,
}

impl<D: Disk> Files<D> {
    pub(super) fn new(sealed: Sealed<D>, group: u64) -> Self {
        Self { sealed: Mutex::new(sealed), prefix: format!("parts-{group}-") }
    }

    fn sealed(&self) -> Sealed<D> {
        self.sealed.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn name(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }
}

impl<D: Disk> SnapshotFiles for Files<D> {
    fn write(&self, name: &str, contents: &[u8]) -> Result<(), StorageError> {
        self.sealed().write(&self.name(name), contents).map_err(failed)
    }

    fn read(&self, name: &str) -> Result<Option<Bytes>, StorageError> {
        self.sealed().read(&self.name(name)).map_err(reading)
    }

    fn remove(&self, name: &str) -> Result<(), StorageError> {
        self.sealed().remove(&self.name(name)).map(drop).map_err(failed)
    }

    fn list(&self) -> Result<Vec<String>, StorageError> {
        let names = self.sealed().list().map_err(reading)?;
        Ok(names.iter().filter_map(|name| name.strip_prefix(&self.prefix)).map(str::to_owned).collect())
    }
}
