//! The file of a leaderless store: opening it, setting a damaged one aside, and restoring a backup into it.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_storage::backup::{BackupInfo, restore};
use quorate_storage::{Recovered, Redb, RedbOptions, Storage, StorageError};

use crate::cluster::error::BoxError;
use crate::cluster::restore::StagedBackup;

/// The methods that open or write it block.
pub(super) struct StoreFile {
    path: PathBuf,
    cache_bytes: usize,
    pub(super) storage: Redb,
    pub(super) recovered: Recovered,
}

impl StoreFile {
    pub(super) fn open(path: PathBuf, has_peers: bool, cache_bytes: usize) -> Result<Self, BoxError> {
        let damaged = path.with_extension(DAMAGED);
        let storage = match open_storage(&path, cache_bytes) {
            Err(error @ StorageError::Damaged { .. }) if has_peers && !damaged.exists() => {
                tracing::error!(%error, file = %damaged.display(), "setting a damaged store aside; check the disk, and delete the file later");
                fs::rename(&path, &damaged)?;
                open_storage(&path, cache_bytes)?
            }
            storage => storage?,
        };
        Ok(Self { recovered: storage.recover()?, storage, path, cache_bytes })
    }

    /// Whether it has a member's or a restored state.
    pub(super) fn has_data(&self) -> bool {
        self.recovered.states.iter().any(|(name, _)| name.0 < FIRST_DRIVER_STATE)
    }

    /// The earlier file that was set aside, if there is one.
    pub(super) fn damaged(&self) -> Option<PathBuf> {
        let damaged = self.path.with_extension(DAMAGED);
        if damaged.exists() { Some(damaged) } else { None }
    }

    /// Replaces the file, which is empty or holds a part of the same backup. The store has not run on it.
    pub(super) fn restore(self, backup: StagedBackup) -> Result<Self, BoxError> {
        let Self { path, cache_bytes, storage, .. } = self;
        BackupInfo::read_whole_store(backup.path())?;
        drop(storage);
        fs::remove_file(&path)?;
        let mut storage = open_storage(&path, cache_bytes)?;
        restore(backup.path(), &mut storage)?;
        backup.finish()?;
        Ok(Self { recovered: storage.recover()?, storage, path, cache_bytes })
    }
}

fn open_storage(path: &Path, cache_bytes: usize) -> Result<Redb, StorageError> {
    Redb::open_with(path, RedbOptions::default().journal(true).cache_bytes(cache_bytes / CACHE_SHARE))
}

/// An allocator can hold a few times the size of redb's cache, and the operating system caches the same pages.
const CACHE_SHARE: usize = 4;
const DAMAGED: &str = "damaged";
/// A node that waits for its peers writes only states from this one on.
const FIRST_DRIVER_STATE: u16 = 0xff00;
