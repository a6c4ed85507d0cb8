mod compaction;
mod engine;
mod file;
mod journal;
mod replacement;
mod scan;
mod tables;
#[cfg(test)]
mod tests;
mod verified;

use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use quorate_core::Outcome;

use self::engine::{Engine, guarded};
use self::file::Watched;
use crate::{Key, KeyspaceId, Recovered, Scanned, Storage, StorageError, Write};

/// Durable storage in a [`redb`] file. Requires Rust 1.90.
///
/// Each batch is one transaction, unless you turn on the [journal](RedbOptions::journal). A sync makes all
/// earlier batches durable with one or two `fdatasync` calls. The file is 1.5 to 4 times the size of the
/// records. redb also keeps a [cache](RedbOptions::cache_bytes) of up to 64 MiB by default.
///
/// # Disk space
///
/// The file is compacted when it is over three times the size of the records plus 2 MiB, and a third of the
/// data has been removed since the last time. Up to 8 MiB of records are compacted in place, in one call.
/// More are copied to `<path>.compacting`, which then replaces the file. Each sync copies 256 KiB, and each
/// [health check](Storage::check_health) 8 MiB. If the copy fails, as on a full disk, it is deleted and a
/// warning is logged. Opening compacts an oversized file in place.
///
/// # Corruption
///
/// Opening reads the whole file and verifies its page checksums. Each page that is read from the file later
/// is verified too, which takes 2 MiB of memory per GiB. One flipped bit in such a page is corrected and
/// logged as an error. Other damage is [`StorageError::Damaged`], which stops the node.
///
/// After a crash between a sync and the next health check, corruption in that commit looks like an unfinished
/// sync, and the commit is rolled back. The repair after a crash and the rollback of a commit are logged as
/// warnings.
///
/// redb panics on some corrupt pages. Each call reports that as [`StorageError::Damaged`], unless panics
/// abort.
///
/// ```
/// # let directory = tempfile::tempdir()?;
/// # let data = directory.path();
/// let storage = quorate_storage::Redb::open(data.join("records.redb"))?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Redb(Mutex<Engine>);

/// Settings for [`Redb::open_with`].
///
/// ```
/// use quorate_storage::{Redb, RedbOptions};
///
/// # let directory = tempfile::tempdir()?;
/// # let data = directory.path();
/// let storage = Redb::open_with(data.join("records.redb"), RedbOptions::default().cache_bytes(64 << 20))?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct RedbOptions {
    cache_bytes: usize,
    has_journal: bool,
}

impl Default for RedbOptions {
    fn default() -> Self {
        Self { cache_bytes: 64 << 20, has_journal: false }
    }
}

impl RedbOptions {
    /// Sets the memory for redb's page cache, in bytes. Default: 64 MiB. Any value is valid.
    ///
    /// The cache fills as pages are read, and opening reads all of them. A smaller one costs more reads from
    /// the operating system. During a [compaction](Redb#disk-space), the new file has a second cache of this
    /// size.
    #[doc(alias("cache size", "memory"))]
    #[must_use]
    pub fn cache_bytes(mut self, bytes: usize) -> Self {
        self.cache_bytes = bytes;
        self
    }

    /// Sets whether writes go through a journal, which makes many small writes faster. Default: `false`.
    ///
    /// A sync then appends its records to one table of the file, instead of rewriting a page for each record.
    /// Those records are as durable as without a journal. Later calls move them to the main table: a busy
    /// sync moves twice as much as it writes, and a health check up to 512 records.
    ///
    /// - The journal holds up to about 16 MiB or 65,000 records. That takes up to about 28 MiB of memory, and adds
    ///   up to about 40 MiB to the file. Each record is written twice, so records of many kilobytes gain
    ///   nothing.
    /// - Dropping the storage moves all records to the main table, and so does opening the file without a
    ///   journal. That can write a page for each record. If the disk lacks the space, the drop keeps the
    ///   journal, and such an open fails.
    /// - A file that still has a journal, as after a crash, has version 2. A reader of version 1 refuses it.
    /// - A corrupt page that a sync meets is [`StorageError::Failed`], because the outcome of that sync is
    ///   unknown.
    ///
    /// ```
    /// use quorate_storage::{Redb, RedbOptions};
    ///
    /// # let directory = tempfile::tempdir()?;
    /// # let path = directory.path().join("records.redb");
    /// let storage = Redb::open_with(path, RedbOptions::default().journal(true))?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias("write-ahead log", "redo log"))]
    #[must_use]
    pub fn journal(mut self, has_journal: bool) -> Self {
        self.has_journal = has_journal;
        self
    }
}

impl Redb {
    /// Opens the file, or creates it with a random store ID. An empty file is new storage, which peers treat
    /// as wiped.
    ///
    /// A new file is built as `<path>.creating` and then renamed, so a crash during the first start does not
    /// spoil the next one.
    ///
    /// On Unix, only the owner can read a new file. The file can be renamed while it is open. If it is
    /// deleted, syncs fail, and an idle node stops within a few seconds.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be opened, is in use, or is [corrupt](Self#corruption).
    pub fn open(path: impl AsRef<Path>) -> Result<Self, StorageError> {
        Self::open_with(path, RedbOptions::default())
    }

    /// Like [`open`](Self::open), with other settings.
    ///
    /// # Errors
    ///
    /// As for [`open`](Self::open).
    pub fn open_with(path: impl AsRef<Path>, options: RedbOptions) -> Result<Self, StorageError> {
        let path = path.as_ref();
        let opened = guarded("opening", || Watched::open(path, options.cache_bytes));
        let checkpoint_bytes = options.has_journal.then_some(journal::CHECKPOINT_BYTES);
        let engine = opened.and_then(|(database, file)| Engine::new(database, Some(file), checkpoint_bytes));
        engine.map(|engine| Self(Mutex::new(engine))).map_err(|error| at_path(error, path))
    }

    /// The lock lets a health check, which has `&self`, continue the compaction of an idle node.
    fn engine(&self) -> MutexGuard<'_, Engine> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Storage for Redb {
    fn recover(&self) -> Result<Recovered, StorageError> {
        self.engine().recover()
    }

    fn get(&self, key: &Key) -> Result<Option<Bytes>, StorageError> {
        self.engine().get(key)
    }

    fn scan(&self, keyspace: KeyspaceId, from: &[u8], bytes_max: usize) -> Result<Scanned, StorageError> {
        self.engine().scan(keyspace, from, bytes_max)
    }

    fn write(&mut self, batch: &[Write]) -> Result<(), StorageError> {
        self.engine().write(batch)
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        self.engine().sync()
    }

    fn check_health(&self) -> Result<(), StorageError> {
        self.engine().check_health()
    }
}

/// Adds the file and the remedy to an error of [`Redb::open`].
fn at_path(error: StorageError, path: &Path) -> StorageError {
    let path = path.display();
    match error {
        StorageError::Damaged { what, reason } => StorageError::Damaged {
            what: format!("{what} in {path}"),
            reason: format!(
                "{reason}; move the file away, then restore a backup or start with empty storage"
            ),
        },
        StorageError::Failed { doing, reason, .. } => StorageError::Failed {
            doing,
            reason: format!(
                "{path}: {reason}; check that its directory exists and is writable, that it is a redb file, and that \
                 no other process has it open"
            ),
            outcome: Outcome::NotDone,
        },
        other => other,
    }
}
