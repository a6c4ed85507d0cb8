//! The atomically replaced files beside the WAL, which hold the parts of snapshots. `quorate-wal` calls them
//! sealed.

use std::sync::{Arc, Mutex, PoisonError, RwLock};

use bytes::Bytes;
use quorate_wal::Sealed;
use quorate_wal::disk::Disk;

use super::backups;
use super::errors::{failed, reading};
use super::mutex::lock;
use crate::storage::streams::{ScratchFile, WriteBackup};
use crate::storage::{SnapshotFiles, StorageError};
use crate::types::entry::Index;

/// The sealed files of the current WAL, or the reason why there is none.
///
/// Each call holds the outer lock, so that none writes while the files are set aside. It works on a clone
/// from the inner one, because a disk need not be `Sync`.
pub(super) struct CurrentFiles<D: Disk>(RwLock<Mutex<Result<Sealed<D>, StorageError>>>);

impl<D: Disk> CurrentFiles<D> {
    pub(super) fn new(sealed: Result<Sealed<D>, StorageError>) -> Self {
        Self(RwLock::new(Mutex::new(sealed)))
    }

    pub(super) fn replace(&self, sealed: Result<Sealed<D>, StorageError>) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = Mutex::new(sealed);
    }

    pub(super) fn with<R>(
        &self,
        work: impl FnOnce(&Sealed<D>) -> Result<R, StorageError>,
    ) -> Result<R, StorageError> {
        let current = self.0.read().unwrap_or_else(PoisonError::into_inner);
        let sealed = lock(&current).clone()?;
        work(&sealed).map_err(|error| root_cause(&sealed, error))
    }
}

/// Only the first call after the loss of a file names it. The later ones say that the WAL has stopped.
pub(super) fn root_cause<D: Disk>(sealed: &Sealed<D>, error: StorageError) -> StorageError {
    match error {
        StorageError::Failed(_) => {
            sealed.check().err().map(failed).filter(StorageError::is_corruption).unwrap_or(error)
        }
        error => error,
    }
}

/// A group's snapshot parts, as checksummed files in the WAL's directory. They bypass the WAL's lock.
pub(super) struct Files<D: Disk> {
    current: Arc<CurrentFiles<D>>,
    prefix: String,
    group: u64,
}

impl<D: Disk> Files<D> {
    pub(super) fn new(current: &Arc<CurrentFiles<D>>, group: u64) -> Self {
        Self { current: Arc::clone(current), prefix: format!("parts-{group}-"), group }
    }

    fn name(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }
}

impl<D: Disk> SnapshotFiles for Files<D> {
    fn write(&self, name: &str, contents: &[u8]) -> Result<(), StorageError> {
        self.current.with(|sealed| sealed.write(&self.name(name), contents).map_err(failed))
    }

    fn read(&self, name: &str) -> Result<Option<Bytes>, StorageError> {
        self.current.with(|sealed| sealed.read(&self.name(name)).map_err(reading))
    }

    fn remove(&self, name: &str) -> Result<(), StorageError> {
        self.current.with(|sealed| sealed.remove(&self.name(name)).map(drop).map_err(failed))
    }

    fn list(&self) -> Result<Vec<String>, StorageError> {
        let names = self.current.with(|sealed| sealed.list().map_err(reading))?;
        Ok(names.iter().filter_map(|name| name.strip_prefix(&self.prefix)).map(str::to_owned).collect())
    }

    fn keep_backup(
        &self,
        index: Index,
        fields: &[String],
        backup: &[u8],
    ) -> Result<Option<String>, StorageError> {
        let not_kept =
            |error| StorageError::Failed(format!("cannot keep a backup of the snapshot at {index}: {error}"));
        self.current.with(|sealed| {
            backups::keep(sealed.disk(), self.group, index, fields, backup).map(Some).map_err(not_kept)
        })
    }

    fn keep_diverged(&self, index: Index, write: WriteBackup<'_>) -> Result<Option<String>, StorageError> {
        let not_kept = |error| StorageError::Failed(format!("cannot write to the log's directory: {error}"));
        self.current.with(|sealed| {
            backups::keep_diverged(sealed.disk(), self.group, index, write).map(Some).map_err(not_kept)
        })
    }

    /// A log that has failed or is damaged may have none. Its node's state must still be backed up.
    fn scratch_file(&self) -> Option<Box<dyn ScratchFile>> {
        self.current.with(|sealed| Ok(backups::scratch_file(sealed.disk()).ok())).ok().flatten()
    }

    fn backed_up_fields(&self) -> Result<Vec<String>, StorageError> {
        let not_listed = |error| StorageError::Failed(format!("cannot list the log's directory: {error}"));
        self.current.with(|sealed| backups::fields(sealed.disk(), self.group).map_err(not_listed))
    }
}

/// The group whose snapshot a file belongs to.
pub(super) fn group_of(file: &str) -> Option<u64> {
    file.strip_prefix("parts-").or(file.strip_prefix("snapshot-"))?.split('-').next()?.parse().ok()
}
