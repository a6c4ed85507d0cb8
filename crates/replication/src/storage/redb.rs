use std::fs::File;
use std::io;
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use bytes::Bytes;
use quorate_core::{Outcome, StoreId};
use redb::backends::FileBackend;
use redb::{Database, Durability, Error, ReadOnlyTable, ReadableDatabase, ReadableTable, TableDefinition};

use super::file::{private, sync_name};
use crate::{Key, KeyspaceId, Recovered, Scanned, StateName, Storage, StorageError, Write};

/// Durable storage in a [`redb`] file. Requires Rust 1.90.
///
/// Each batch is one transaction. A sync makes all earlier batches durable with one or two `fdatasync` calls. The file
/// is about 1.5 times the size of the records, and larger after many deletions.
///
/// # Corruption
///
/// Opening reads the whole file and verifies its page checksums. There are two cases that this cannot detect:
///
/// - After a crash, corruption in the last commit looks like an unfinished sync, and that commit is rolled back.
/// - redb does not verify pages while the file is open. The nodes' record checksums cover that time.
///
/// redb panics on some corrupt pages. Each call reports that as [`StorageError::Damaged`], unless panics abort.
///
/// ```
/// # let directory = tempfile::tempdir()?;
/// # let data = directory.path();
/// let storage = quorate_replication::Redb::open(data.join("records.redb"))?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Redb {
    /// `None` only during the drop.
    database: Option<Database>,
    /// A read transaction that lasts until the next write or sync.
    snapshot: OnceLock<Records>,
    /// `None` for a database that the caller opened.
    file: Option<Watched>,
    store: StoreId,
    /// Whether there is a batch that no sync has covered.
    is_dirty: bool,
    has_failed: bool,
}

#[derive(Debug)]
struct Watched {
    #[cfg_attr(not(unix), expect(dead_code, reason = "only Unix counts a file's names"))]
    file: File,
    path: PathBuf,
}

impl Watched {
    /// Whether the file still has a name. On Unix, that may be a new one.
    fn check(&self) -> Result<(), Error> {
        #[cfg(unix)]
        let exists = std::os::unix::fs::MetadataExt::nlink(&self.file.metadata()?) > 0;
        #[cfg(not(unix))]
        let exists = self.path.try_exists()?;
        let deleted =
            || format!("{} was deleted while it was open; replace this node's disk", self.path.display());
        if exists { Ok(()) } else { Err(Error::Io(io::Error::new(io::ErrorKind::NotFound, deleted()))) }
    }
}

impl Redb {
    /// Opens the file, or creates it with a random store ID. An empty file is new storage, which peers treat as wiped.
    ///
    /// On Unix, only the owner can read a new file. The file can be renamed while it is open. If it is deleted, syncs
    /// fail, and an idle node stops within a few seconds.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be opened, is in use, or is [corrupt](Self#corruption).
    pub fn open(path: impl AsRef<Path>) -> Result<Self, StorageError> {
        let path = path.as_ref();
        let create = || {
            let file = private().read(true).create(true).truncate(false).open(path)?;
            // Also for an existing file: its creator may have been killed before this sync.
            sync_name(path)?;
            let watched = Watched { file: file.try_clone()?, path: path.canonicalize()? };
            Ok((
                Database::builder()
                    .set_check_integrity_on_open(true)
                    .create_with_backend(FileBackend::new(file)?)?,
                watched,
            ))
        };
        let opened =
            guarded("opening", create).and_then(|(database, file)| Self::verified(database, Some(file)));
        opened.map_err(|error| at_path(error, path))
    }

    /// Uses an open database, which must hold no other data. The deletion of its file goes unnoticed.
    ///
    /// # Errors
    ///
    /// Fails if the database cannot be read or is [corrupt](Self#corruption).
    pub fn new(mut database: Database) -> Result<Self, StorageError> {
        Self::verified(guarded("opening", move || Ok(database.check_integrity().map(|_| database)?))?, None)
    }

    fn verified(database: Database, file: Option<Watched>) -> Result<Self, StorageError> {
        let draw = || {
            let halves = [getrandom::u64(), getrandom::u64()];
            let [Ok(high), Ok(low)] = halves else {
                return Err(Error::Io(io::Error::other("the system's random number generator failed")));
            };
            Ok(StoreId::new(u128::from(high) << 64 | u128::from(low)))
        };
        let (store, database) = guarded("opening", move || Ok((identify(&database, draw)?, database)))?;
        let store = store.ok_or_else(|| StorageError::Damaged {
            what: "the store ID".to_owned(),
            reason: "expected 16 bytes".to_owned(),
        })?;
        Ok(Self {
            database: Some(database),
            snapshot: OnceLock::new(),
            file,
            store,
            is_dirty: false,
            has_failed: false,
        })
    }

    fn database(&self) -> &Database {
        self.database.as_ref().expect("only the drop takes the database")
    }

    fn records(&self) -> Result<&Records, Error> {
        if let Some(table) = self.snapshot.get() {
            return Ok(table);
        }
        let table = self.database().begin_read()?.open_table(RECORDS)?;
        Ok(self.snapshot.get_or_init(|| table))
    }

    fn check(&self, doing: &'static str) -> Result<(), StorageError> {
        if self.has_failed {
            let reason = "an earlier write or sync failed; check the disk and reopen the storage".to_owned();
            return Err(StorageError::Failed { doing, reason, outcome: Outcome::NotDone });
        }
        Ok(())
    }

    fn states(&self) -> Result<Vec<(StateName, Bytes)>, Error> {
        let table = self.database().begin_read()?.open_table(STATES)?;
        let mut states = Vec::new();
        for row in table.range::<u16>(..)? {
            let (name, value) = row?;
            states.push((StateName(name.value()), Bytes::copy_from_slice(value.value())));
        }
        Ok(states)
    }

    fn record(&self, key: &Key) -> Result<Option<Bytes>, Error> {
        let found = self.records()?.get((key.keyspace.get(), &key.bytes[..]))?;
        Ok(found.map(|record| Bytes::copy_from_slice(record.value())))
    }

    fn part(&self, keyspace: KeyspaceId, from: &[u8], bytes_max: usize) -> Result<Scanned, Error> {
        let table = self.records()?;
        let from = (keyspace.get(), from);
        // No key of the next keyspace comes before the empty one.
        let end = match keyspace.get().checked_add(1) {
            Some(next) => Bound::Excluded((next, &[][..])),
            None => Bound::Unbounded,
        };
        let mut scanned = Scanned { records: Vec::new(), ended: true };
        let mut bytes = 0;
        for row in table.range::<(u32, &[u8])>((Bound::Included(from), end))? {
            let (key, record) = row?;
            let (key, record) = (key.value().1, record.value());
            bytes += key.len() + record.len();
            if bytes > bytes_max && !scanned.records.is_empty() {
                scanned.ended = false;
                break;
            }
            scanned.records.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(record)));
        }
        Ok(scanned)
    }

    fn apply(&mut self, batch: &[Write]) -> Result<(), Error> {
        self.snapshot.take();
        let mut transaction = self.database().begin_write()?;
        transaction.set_durability(Durability::None)?;
        {
            let mut records = transaction.open_table(RECORDS)?;
            let mut states = transaction.open_table(STATES)?;
            for write in batch {
                match write {
                    Write::Record { key, record } => {
                        let place = (key.keyspace.get(), &key.bytes[..]);
                        match record {
                            Some(record) => drop(records.insert(place, &record[..])?),
                            None => drop(records.remove(place)?),
                        }
                    }
                    Write::State { name, value } => drop(states.insert(name.0, &value[..])?),
                }
            }
        }
        Ok(transaction.commit()?)
    }
}

impl Storage for Redb {
    fn recover(&self) -> Result<Recovered, StorageError> {
        let states = guarded("reading", || self.states())?;
        Ok(Recovered { store: self.store, states })
    }

    fn get(&self, key: &Key) -> Result<Option<Bytes>, StorageError> {
        self.check("reading")?;
        guarded("reading", || self.record(key))
    }

    fn scan(&self, keyspace: KeyspaceId, from: &[u8], bytes_max: usize) -> Result<Scanned, StorageError> {
        self.check("reading")?;
        guarded("reading", || self.part(keyspace, from, bytes_max))
    }

    fn write(&mut self, batch: &[Write]) -> Result<(), StorageError> {
        self.check("writing")?;
        self.is_dirty = true;
        let result = guarded("writing", || self.apply(batch));
        // A later sync must not commit on top of a corrupt tree.
        self.has_failed = matches!(result, Err(StorageError::Damaged { .. }));
        result
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        self.check("syncing")?;
        if !self.is_dirty {
            return Ok(());
        }
        let result = caught(|| {
            self.snapshot.take();
            self.database().begin_write()?.commit()?;
            self.file.as_ref().map_or(Ok(()), Watched::check)
        });
        self.has_failed = result.is_err();
        self.is_dirty = false;
        // Even on a full disk, the earlier batches may have become durable.
        result.map_err(|error| StorageError::Failed {
            doing: "syncing",
            reason: error.to_string(),
            outcome: Outcome::Unknown,
        })
    }

    fn check_health(&self) -> Result<(), StorageError> {
        guarded("checking its file", || self.file.as_ref().map_or(Ok(()), Watched::check))
    }
}

impl Drop for Redb {
    fn drop(&mut self) {
        // Closing commits, which reads pages. After a failure, the next open recovers the file.
        let _ = caught(|| {
            drop((self.snapshot.take(), self.database.take()));
            Ok(())
        });
    }
}

/// Which storage it is: drawn, and durable, when it is first opened. `None` if what stands there is none.
fn identify(
    database: &Database,
    draw: impl FnOnce() -> Result<StoreId, Error>,
) -> Result<Option<StoreId>, Error> {
    let transaction = database.begin_write()?;
    let known = {
        // All tables are there from now on.
        transaction.open_table(RECORDS)?;
        transaction.open_table(STATES)?;
        let mut table = transaction.open_table(IDENTITY)?;
        let known = table.get(())?.map(|known| known.value().try_into().map(u128::from_le_bytes).ok());
        match known {
            Some(known) => known.map(StoreId::new),
            None => {
                let drawn = draw()?;
                table.insert((), &drawn.get().to_le_bytes()[..])?;
                Some(drawn)
            }
        }
    };
    transaction.commit()?;
    Ok(known)
}

fn guarded<T>(doing: &'static str, call: impl FnOnce() -> Result<T, Error>) -> Result<T, StorageError> {
    caught(call).map_err(|error| failed(doing, error))
}

/// redb trusts the pages that it reads, and panics on some corrupt ones.
fn caught<T>(call: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
    catch_unwind(AssertUnwindSafe(call))
        .unwrap_or_else(|_| Err(Error::Corrupted("redb panicked while reading it".to_owned())))
}

fn failed(doing: &'static str, error: Error) -> StorageError {
    match error {
        Error::Io(error) if error.kind() == io::ErrorKind::StorageFull => StorageError::Full,
        Error::Corrupted(reason) => StorageError::Damaged { what: "the database".to_owned(), reason },
        error => StorageError::Failed { doing, reason: error.to_string(), outcome: Outcome::Unknown },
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

type Records = ReadOnlyTable<(u32, &'static [u8]), &'static [u8]>;

/// By keyspace and key, in the order of both.
const RECORDS: TableDefinition<(u32, &[u8]), &[u8]> = TableDefinition::new("records");
const STATES: TableDefinition<u16, &[u8]> = TableDefinition::new("states");
const IDENTITY: TableDefinition<(), &[u8]> = TableDefinition::new("identity");
