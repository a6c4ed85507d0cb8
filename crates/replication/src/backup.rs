//! Online backup and restore of one node's storage, for all three replication styles.
//!
//! A backup copies the storage page by page, together with the writes made meanwhile. Replaying both in order gives the
//! storage as it was when the backup ended.

mod file;

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Seek};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_core::{Outcome, StoreId};

use self::file::{BackupReader, BackupWriter};
use crate::key::after;
use crate::storage::file::{private, sync_name};
use crate::storage::restored::{self, STATE_RESTORED};
use crate::storage::shared::{Inner, Journal, WeakStorage};
use crate::{Key, KeyspaceId, Storage, StorageError, Write};

/// Why a backup or restore failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The backup file could not be created, written or read. An existing file is not overwritten.
    #[error("cannot access the backup file {}: {source}", path.display())]
    #[non_exhaustive]
    File {
        /// The backup file.
        path: PathBuf,
        /// The cause. Its kind is `InvalidData` for a file that is corrupt, truncated or not a backup.
        source: io::Error,
    },
    /// The storage failed. After a failed restore, start again with empty storage.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The storage to restore into has been used.
    #[error("nothing was restored: the storage is not empty; restore into new storage")]
    NotEmpty,
    /// Another backup of this node is in progress.
    #[error("no backup was made: another backup of this node is in progress")]
    Busy,
    /// More than 256 MiB of concurrent writes were waiting to be copied.
    #[error(
        "no backup was made: the node writes faster than the backup; use a faster disk or a quieter time"
    )]
    Overrun,
    /// The node stopped.
    #[error("no backup was made: the node is not running")]
    NotRunning,
}

impl BackupError {
    /// Always [`Outcome::NotDone`]: there is no backup file, or no storage that a node starts from.
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }

    fn file(path: &Path) -> impl Fn(io::Error) -> Self {
        move |source| Self::File { path: path.to_owned(), source }
    }
}

/// Restores a backup file into empty storage, for the node that made the backup. Blocks on I/O.
///
/// The file comes from `backup` on a [`Store`](crate::Store), [`Replica`](crate::single_leader::Replica) or
/// [`Site`](crate::multi_leader::Site). Those methods describe how the restored node rejoins.
///
/// # Errors
///
/// Fails without changing the storage if it is not empty, or if the file is corrupt or truncated. No node starts on
/// the storage of an interrupted restore.
pub fn restore(path: impl AsRef<Path>, storage: &mut dyn Storage) -> Result<(), BackupError> {
    let failed = BackupError::file(path.as_ref());
    if !storage.recover()?.states.is_empty() {
        return Err(BackupError::NotEmpty);
    }
    let mut file = BufReader::new(File::open(&path).map_err(&failed)?);
    let mut check = BackupReader::new(&mut file).map_err(&failed)?;
    while check.batch().map_err(&failed)?.is_some() {}

    file.rewind().map_err(&failed)?;
    let mut reader = BackupReader::new(file).map_err(&failed)?;
    storage.write(&[restored::started()])?;
    while let Some(mut batch) = reader.batch().map_err(&failed)? {
        batch.retain(|write| !matches!(write, Write::State { name: STATE_RESTORED, .. }));
        storage.write(&batch)?;
        // Bounds the memory that the storage needs for unsynced writes.
        storage.sync()?;
    }
    storage.write(&[restored::finished(reader.store)])?;
    Ok(storage.sync()?)
}

/// Copies the metadata and the listed keyspaces to a new file.
pub(crate) async fn backup(
    storage: &WeakStorage,
    keyspaces: Vec<KeyspaceId>,
    path: &Path,
) -> Result<(), BackupError> {
    let (storage, path) = (storage.clone(), path.to_owned());
    let task = tokio::task::spawn_blocking(move || Backup::start(storage)?.save(&keyspaces, &path));
    task.await.unwrap_or(Err(BackupError::NotRunning))
}

/// A backup in progress. The storage keeps a journal until this is dropped.
struct Backup {
    storage: WeakStorage,
    store: StoreId,
}

impl Backup {
    fn start(storage: WeakStorage) -> Result<Self, BackupError> {
        let shared = storage.upgrade().ok_or(BackupError::NotRunning)?;
        let mut inner = shared.lock();
        if inner.journal.is_some() {
            return Err(BackupError::Busy);
        }
        let store = inner.storage.recover()?.store;
        inner.journal = Some(Journal::default());
        Ok(Self { storage, store })
    }

    fn save(&self, keyspaces: &[KeyspaceId], path: &Path) -> Result<(), BackupError> {
        let failed = BackupError::file(path);
        let file = private().create_new(true).open(path).map_err(&failed)?;
        let sync = |()| file.sync_all().and_then(|()| sync_name(path)).map_err(&failed);
        let saved = self.copy(keyspaces, &file, path).and_then(sync);
        if saved.is_err() {
            // Best effort: `restore` rejects an incomplete file.
            let _ = std::fs::remove_file(path);
        }
        saved
    }

    fn copy(&self, keyspaces: &[KeyspaceId], file: &File, path: &Path) -> Result<(), BackupError> {
        let failed = BackupError::file(path);
        let mut writer = BackupWriter::new(BufWriter::new(file), self.store).map_err(&failed)?;
        for &keyspace in keyspaces {
            let mut next = Some(Bytes::new());
            while let Some(from) = next {
                let (mut batch, page) = self.read(|storage| storage.scan(keyspace, &from, PAGE_BYTES))?;
                next = page.records.last().filter(|_| !page.ended).map(|(key, _)| after(key));
                let write =
                    |(key, record)| Write::Record { key: Key::new(keyspace, key), record: Some(record) };
                batch.extend(page.records.into_iter().map(write));
                writer.batch(&batch).map_err(&failed)?;
            }
        }
        let (mut batch, recovered) = self.read(|storage| storage.recover())?;
        batch.extend(recovered.states.into_iter().map(|(name, value)| Write::State { name, value }));
        writer.batch(&batch).and_then(|()| writer.finish()).map_err(&failed)
    }

    /// Reads from the storage, and takes the writes made before that moment.
    fn read<T>(
        &self,
        read: impl FnOnce(&dyn Storage) -> Result<T, StorageError>,
    ) -> Result<(Vec<Write>, T), BackupError> {
        let shared = self.storage.upgrade().ok_or(BackupError::NotRunning)?;
        let Inner { storage, journal } = &mut *shared.lock();
        let writes = journal.as_mut().and_then(Journal::take).ok_or(BackupError::Overrun)?;
        Ok((writes, read(storage.as_ref())?))
    }
}

impl Drop for Backup {
    fn drop(&mut self) {
        if let Some(shared) = self.storage.upgrade() {
            shared.lock().journal = None;
        }
    }
}

const PAGE_BYTES: usize = 1 << 20;
