//! Copies a running node's storage.

use std::io::{self, BufWriter};
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use quorate_clocks::source::{TimeSource, WallSource};
use quorate_core::StoreId;
use quorate_core::internal::fs::NewFile;
use quorate_transport::NodeIdentity;
use tokio::task::JoinHandle;

use super::file::BackupWriter;
use super::info::Description;
use super::{BackupError, PAGE_BYTES};
use crate::internal::LOG_TARGET;
use crate::internal::keys::after;
use crate::internal::shared::{Inner, Journal, WeakStorage};
use crate::{Key, KeyspaceId, Recovered, Storage, StorageError, Tenant, Write};

/// The parts of a running node that a backup reads. They do not keep the node's files open.
#[derive(Clone)]
pub struct Source {
    /// The node.
    pub local: NodeIdentity,
    /// Its storage.
    pub storage: WeakStorage,
}

/// What a replication style puts into a backup.
struct Contents {
    style: Tenant,
    keyspaces: Vec<KeyspaceId>,
    /// Judges the metadata that is copied.
    is_caught_up: Box<dyn Fn(&Recovered) -> bool + Send>,
}

impl Source {
    /// Copies the metadata and the listed keyspaces to a new file.
    pub async fn backup(
        &self,
        style: Tenant,
        keyspaces: Vec<KeyspaceId>,
        is_caught_up: impl Fn(&Recovered) -> bool + Send + 'static,
        path: &Path,
    ) -> Result<(), BackupError> {
        let contents = Contents { style, keyspaces, is_caught_up: Box::new(is_caught_up) };
        let source = self.clone();
        let path = path.to_owned();
        let task = tokio::task::spawn_blocking(move || Backup::start(source)?.save(&contents, &path));
        task.await.unwrap_or(Err(BackupError::NotRunning))
    }

    /// Writes the same bytes to `writer`, on a thread that may block.
    pub fn stream(
        &self,
        style: Tenant,
        keyspaces: Vec<KeyspaceId>,
        is_caught_up: impl Fn(&Recovered) -> bool + Send + 'static,
        writer: impl io::Write + Send + 'static,
    ) -> JoinHandle<Result<(), BackupError>> {
        let contents = Contents { style, keyspaces, is_caught_up: Box::new(is_caught_up) };
        let source = self.clone();
        tokio::task::spawn_blocking(move || {
            Backup::start(source)?.copy(&contents, writer, Path::new("(download)"))
        })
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
        let new = NewFile::create(path).map_err(&failed)?;
        self.copy(contents, BufWriter::new(&new.file), path)?;
        new.finish().map_err(&failed)
    }

    fn copy(&self, contents: &Contents, file: impl io::Write, path: &Path) -> Result<(), BackupError> {
        let failed = BackupError::file(path);
        let mut writer = BackupWriter::new(file, self.store).map_err(&failed)?;
        for &keyspace in &contents.keyspaces {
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
        let NodeIdentity { cluster, node, .. } = self.source.local;
        let style = contents.style;
        if !was_caught_up {
            tracing::warn!(target: LOG_TARGET, %node, was_caught_up, "the backup {} is incomplete", path.display());
        }
        let description =
            Description { cluster, node, since_epoch, style, was_caught_up, has_all_hints: true };
        writer.finish(description).map_err(&failed)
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
