//! The tables in a redb file.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use bytes::Bytes;
use quorate_raft::state_machine::Checkpoint;
use redb::backends::FileBackend;
use redb::{ReadOnlyTable, ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction};

use super::tables::{Buffer, Database, Rows, View, invalid, merged};

const ROWS: TableDefinition<&[u8], &[u8]> = TableDefinition::new("quorate-kv rows 1");
const CHECKPOINT: TableDefinition<(), &[u8]> = TableDefinition::new("quorate-kv checkpoint 1");

/// Each write is durable, and runs on a thread of its own, so that applies do not wait for the disk.
///
/// The fields are dropped in order, and the transactions must end before the database.
pub(super) struct Redb {
    restoring: Option<WriteTransaction>,
    /// The write in progress, which returns the view after it.
    writing: Option<JoinHandle<io::Result<Arc<dyn View>>>>,
    view: Arc<dyn View>,
    file: Arc<(redb::Database, File)>,
}

impl Redb {
    pub(super) fn open(path: &Path, cache_bytes: usize) -> io::Result<Self> {
        let directory = std::path::absolute(path)?.with_file_name(".");
        fs::create_dir_all(directory.components().as_path())?;
        let mut options = File::options();
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let file = options.read(true).write(true).create(true).truncate(false).open(path)?;
        // redb syncs the file, but not its name.
        #[cfg(unix)]
        File::open(directory)?.sync_all()?;
        let backend = FileBackend::new(file.try_clone()?).map_err(other)?;
        let database = redb::Database::builder()
            .set_cache_size(cache_bytes / CACHE_SHARE)
            .create_with_backend(backend)
            .map_err(other)?;
        let read = database.begin_read().map_err(other)?;
        if read.list_tables().map_err(other)?.next().is_none() {
            let transaction = database.begin_write().map_err(other)?;
            drop((
                transaction.open_table(ROWS).map_err(other)?,
                transaction.open_table(CHECKPOINT).map_err(other)?,
            ));
            transaction.commit().map_err(other)?;
        } else if read.open_table(ROWS).is_err() {
            return Err(invalid(
                "the database belongs to another program, or to a newer release of quorate-kv",
            ));
        }
        drop(read);
        Ok(Self {
            restoring: None,
            writing: None,
            view: view(&database).map_err(other)?,
            file: Arc::new((database, file)),
        })
    }

    fn finish_write(&mut self) -> io::Result<()> {
        if let Some(writing) = self.writing.take() {
            self.view =
                writing.join().map_err(|_| io::Error::other("the database's writer has panicked"))??;
        }
        Ok(())
    }
}

impl Drop for Redb {
    /// Releases the file before it returns. The log still has what a failed write held.
    fn drop(&mut self) {
        let _ = self.finish_write();
    }
}

impl Database for Redb {
    fn view(&self) -> &Arc<dyn View> {
        &self.view
    }

    fn checkpoint(&self) -> io::Result<Option<Checkpoint>> {
        let read = || Ok::<_, redb::Error>(self.file.0.begin_read()?.open_table(CHECKPOINT)?.get(())?);
        read().map_err(other)?.map(|stored| Checkpoint::from_bytes(stored.value())).transpose()
    }

    fn write(&mut self, changes: Buffer, checkpoint: &Checkpoint, sync: bool) -> io::Result<()> {
        self.finish_write()?;
        let (changes, checkpoint) = (Arc::new(changes), checkpoint.to_bytes());
        self.view = Arc::new(Layer { changes: Arc::clone(&changes), below: Arc::clone(&self.view) });
        let (file, restoring) = (Arc::clone(&self.file), self.restoring.take());
        let write = move || {
            let view = store(&file.0, restoring, &changes, &checkpoint).map_err(other)?;
            // redb goes on writing to a deleted file, and the log would then be compacted.
            #[cfg(unix)]
            if std::os::unix::fs::MetadataExt::nlink(&file.1.metadata()?) == 0 {
                return Err(io::Error::other("the database file was deleted"));
            }
            Ok(view)
        };
        self.writing = Some(thread::Builder::new().name("kv-writer".to_owned()).spawn(write)?);
        if sync { self.finish_write() } else { Ok(()) }
    }

    fn poll(&mut self) -> io::Result<()> {
        if self.writing.as_ref().is_some_and(JoinHandle::is_finished) { self.finish_write() } else { Ok(()) }
    }

    fn replace(&mut self, new: Rows<'_>) -> io::Result<()> {
        self.finish_write()?;
        let transaction = self.file.0.begin_write().map_err(other)?;
        transaction.delete_table(ROWS).map_err(other)?;
        let mut rows = transaction.open_table(ROWS).map_err(other)?;
        for row in new {
            let (key, value) = row?;
            rows.insert(&key[..], &value[..]).map_err(other)?;
        }
        drop(rows);
        self.restoring = Some(transaction);
        Ok(())
    }
}

/// The rows as they will be after the write in progress.
struct Layer {
    changes: Arc<Buffer>,
    below: Arc<dyn View>,
}

impl View for Layer {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.changes.get(key).map_or_else(|| self.below.get(key), |value| Ok(value.clone()))
    }

    fn range(&self, start: &[u8], end: &[u8]) -> io::Result<Rows<'_>> {
        merged(&self.changes, Some(&*self.below), start, end)
    }
}

impl View for ReadOnlyTable<&'static [u8], &'static [u8]> {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        Ok(ReadableTable::get(self, key).map_err(other)?.map(|value| Bytes::copy_from_slice(value.value())))
    }

    fn range(&self, start: &[u8], end: &[u8]) -> io::Result<Rows<'_>> {
        let rows = ReadOnlyTable::range(self, start..end).map_err(other)?;
        Ok(Box::new(rows.map(|row| {
            let (key, value) = row.map_err(other)?;
            Ok((Bytes::copy_from_slice(key.value()), Bytes::copy_from_slice(value.value())))
        })))
    }
}

fn store(
    database: &redb::Database,
    restoring: Option<WriteTransaction>,
    changes: &Buffer,
    checkpoint: &[u8],
) -> Result<Arc<dyn View>, redb::Error> {
    let mut transaction = restoring.map_or_else(|| database.begin_write(), Ok)?;
    // Otherwise a restart after a crash would read the whole file.
    transaction.set_quick_repair(true);
    let mut rows = transaction.open_table(ROWS)?;
    for (key, value) in changes {
        match value {
            Some(value) => rows.insert(&key[..], &value[..])?,
            None => rows.remove(&key[..])?,
        };
    }
    drop(rows);
    transaction.open_table(CHECKPOINT)?.insert((), checkpoint)?;
    transaction.commit()?;
    view(database)
}

fn view(database: &redb::Database) -> Result<Arc<dyn View>, redb::Error> {
    Ok(Arc::new(database.begin_read()?.open_table(ROWS)?))
}

fn other(error: impl Into<redb::Error>) -> io::Error {
    io::Error::other(error.into())
}

/// Several threads fill the cache, and an allocator keeps what each has freed for that thread. With glibc, the cache
/// was measured to hold about three times its size.
const CACHE_SHARE: usize = 4;
