//! Online backup and restore of one node's storage, for all three replication styles.
//!
//! A backup copies the storage page by page, together with the writes made meanwhile. Replaying both in order gives the
//! storage as it was when the last page was copied. The hints of a separate log follow, in the form that they have in
//! the storage.

mod file;
mod info;

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Seek};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use quorate_clocks::{TimeSource, WallSource};
use quorate_core::{Outcome, StoreId};
use quorate_transport::NodeIdentity;

use self::file::{BackupReader, BackupWriter};
pub use self::info::BackupInfo;
use self::info::Description;
use crate::key::after;
use crate::leaderless::hints::shared::WeakHints;
use crate::leaderless::hints::stored::HINTS;
use crate::storage::file::{private, sync_name};
use crate::storage::restored;
use crate::storage::shared::{Inner, Journal, WeakStorage, write_bytes};
use crate::{Key, KeyspaceId, Recovered, Storage, StorageError, Tenant, Write};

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
/// [`Site`](crate::multi_leader::Site). Those methods describe how the restored node rejoins. Use
/// [`BackupInfo::read`] to check first which cluster, node and time the file is from, and whether it is complete.
///
/// Under another [`ClusterId`](crate::ClusterId) than the backup's, the restored nodes form a separate cluster.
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
    let info = BackupReader::new(&mut file).and_then(BackupReader::verify).map_err(&failed)?;

    file.rewind().map_err(&failed)?;
    let mut reader = BackupReader::new(file).map_err(&failed)?;
    storage.write(&[restored::started()])?;
    let mut unsynced = 0;
    while let Some(mut batch) = reader.batch().map_err(&failed)? {
        batch.retain(|write| !restored::is_mark(write));
        storage.write(&batch)?;
        unsynced += batch.iter().map(write_bytes).sum::<usize>();
        // Bounds the memory that the storage needs for unsynced writes.
        if unsynced >= PAGE_BYTES {
            storage.sync()?;
            unsynced = 0;
        }
    }
    storage.write(&restored::finished(info.store, info.cluster))?;
    Ok(storage.sync()?)
}

/// The parts of a running node that a backup reads. They do not keep the node's files open.
#[derive(Clone)]
pub(crate) struct Source {
    pub(crate) local: NodeIdentity,
    pub(crate) storage: WeakStorage,
    /// The hint log, unless it is the one in the storage.
    pub(crate) hints: Option<WeakHints>,
}

/// What a replication style puts into a backup.
struct Contents {
    style: Tenant,
    keyspaces: Vec<KeyspaceId>,
    /// Judges the metadata that is copied.
    is_caught_up: Box<dyn Fn(&Recovered) -> bool + Send>,
}

impl Source {
    /// Copies the metadata, the listed keyspaces and the hints to a new file.
    pub(crate) async fn backup(
        &self,
        style: Tenant,
        keyspaces: Vec<KeyspaceId>,
        is_caught_up: impl Fn(&Recovered) -> bool + Send + 'static,
        path: &Path,
    ) -> Result<(), BackupError> {
        let contents = Contents { style, keyspaces, is_caught_up: Box::new(is_caught_up) };
        let (source, path) = (self.clone(), path.to_owned());
        let task = tokio::task::spawn_blocking(move || Backup::start(source)?.save(&contents, &path));
        task.await.unwrap_or(Err(BackupError::NotRunning))
    }
}

/// A backup in progress. The storage keeps a journal until this is dropped.
struct Backup {
    source: Source,
    store: StoreId,
}

impl Backup {
    fn start(source: Source) -> Result<Self, BackupError> {
        let shared = source.storage.upgrade().ok_or(BackupError::NotRunning)?;
        let mut inner = shared.lock();
        if inner.journal.is_some() {
            return Err(BackupError::Busy);
        }
        let store = inner.storage.recover()?.store;
        inner.journal = Some(Journal::default());
        Ok(Self { source, store })
    }

    fn save(&self, contents: &Contents, path: &Path) -> Result<(), BackupError> {
        let failed = BackupError::file(path);
        let file = private().create_new(true).open(path).map_err(&failed)?;
        let sync = |()| file.sync_all().and_then(|()| sync_name(path)).map_err(&failed);
        let saved = self.copy(contents, &file, path).and_then(sync);
        if saved.is_err() {
            // Best effort: `restore` rejects an incomplete file.
            let _ = std::fs::remove_file(path);
        }
        saved
    }

    fn copy(&self, contents: &Contents, file: &File, path: &Path) -> Result<(), BackupError> {
        let failed = BackupError::file(path);
        let mut writer = BackupWriter::new(BufWriter::new(file), self.store).map_err(&failed)?;
        let has_stored_hints = contents.style == Tenant::Quorums && self.source.hints.is_none();
        for &keyspace in contents.keyspaces.iter().chain(has_stored_hints.then_some(&HINTS)) {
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
        let since_epoch = Duration::from_nanos(WallSource::new().reading().as_nanos());
        let was_caught_up = (contents.is_caught_up)(&recovered);
        batch.extend(recovered.states.into_iter().map(|(name, value)| Write::State { name, value }));
        writer.batch(&batch).map_err(&failed)?;
        let has_all_hints = self.copy_hints(|batch| writer.batch(batch).map_err(&failed))?;
        let (NodeIdentity { cluster, node, .. }, style) = (self.source.local, contents.style);
        if !(was_caught_up && has_all_hints) {
            tracing::warn!(%node, was_caught_up, has_all_hints, "the backup {} is incomplete", path.display());
        }
        let description = Description { cluster, node, since_epoch, style, was_caught_up, has_all_hints };
        writer.finish(description).map_err(&failed)
    }

    /// Copies the hints of a separate log, and returns whether it got all. The records are worth keeping without them.
    fn copy_hints(
        &self,
        mut write: impl FnMut(&[Write]) -> Result<(), BackupError>,
    ) -> Result<bool, BackupError> {
        let Some(weak) = &self.source.hints else { return Ok(true) };
        let hints = || weak.upgrade().ok_or(BackupError::NotRunning);
        let (queued, mut has_all) = (hints()?.indexes(), true);
        if !hints()?.has_keyspace() {
            return Ok(queued.is_empty());
        }
        for (owner, indexes) in queued {
            for index in indexes {
                let exported = hints()?.export(owner, index);
                has_all &= exported.is_ok();
                write(exported.unwrap_or_default().as_slice())?;
            }
        }
        Ok(has_all)
    }

    /// Reads from the storage, and takes the writes made before that moment.
    fn read<T>(
        &self,
        read: impl FnOnce(&dyn Storage) -> Result<T, StorageError>,
    ) -> Result<(Vec<Write>, T), BackupError> {
        let shared = self.source.storage.upgrade().ok_or(BackupError::NotRunning)?;
        let Inner { storage, journal } = &mut *shared.lock();
        let writes = journal.as_mut().and_then(Journal::take).ok_or(BackupError::Overrun)?;
        Ok((writes, read(storage.as_ref())?))
    }
}

impl Drop for Backup {
    fn drop(&mut self) {
        if let Some(shared) = self.source.storage.upgrade() {
            shared.lock().journal = None;
        }
    }
}

const PAGE_BYTES: usize = 1 << 20;
