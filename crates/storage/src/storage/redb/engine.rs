//! The tables of a [`Redb`](super::Redb), and the calls on them.

use std::io;
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::OnceLock;

use bytes::Bytes;
use quorate_core::{Outcome, StoreId};
use redb::{Database, Durability, Error, ReadOnlyTable, ReadableDatabase, ReadableTable, TableDefinition};

use super::compaction::{Compaction, Occasion};
use super::file::Watched;
use super::verified::CorruptPage;
use crate::{Key, KeyspaceId, Recovered, Scanned, StateName, StorageError, Write};

#[derive(Debug)]
pub(super) struct Engine {
    /// `None` only during the drop.
    database: Option<Database>,
    /// A read transaction that lasts until the next write or sync.
    snapshot: OnceLock<Records>,
    /// `None` for a database that the caller opened.
    file: Option<Watched>,
    store: StoreId,
    /// Whether there is a batch that no sync has covered.
    is_dirty: bool,
    /// Whether the last durable commit has batches. After a crash, redb rolls that commit back if it is corrupt.
    is_unmarked: bool,
    has_failed: bool,
    pub(super) compaction: Compaction,
}

impl Engine {
    /// Takes a database that has passed its integrity check.
    pub(super) fn new(database: Database, file: Option<Watched>) -> Result<Self, StorageError> {
        let draw = || {
            let halves = [getrandom::u64(), getrandom::u64()];
            let [Ok(high), Ok(low)] = halves else {
                return Err(Error::Io(io::Error::other("the system's random number generator failed")));
            };
            Ok(StoreId::new(u128::from(high) << 64 | u128::from(low)))
        };
        let watched = file.as_ref();
        let (store, compaction, database) = guarded("opening", move || {
            Ok((identify(&database, draw)?, Compaction::new(&database, watched)?, database))
        })?;
        let store = store.ok_or_else(|| StorageError::Damaged {
            what: "the store ID".to_owned(),
            reason: "expected 16 bytes".to_owned(),
        })?;
        let mut engine = Self {
            database: Some(database),
            snapshot: OnceLock::new(),
            file,
            store,
            is_dirty: false,
            is_unmarked: false,
            has_failed: false,
            compaction,
        };
        engine.compact(Occasion::Open).map(|()| engine)
    }

    fn compact(&mut self, occasion: Occasion) -> Result<(), StorageError> {
        let is_due = !self.has_failed && self.compaction.is_due(self.file.as_ref());
        let Some(database) = self.database.as_mut().filter(|_| is_due) else { return Ok(()) };
        self.snapshot.take();
        let result = caught(|| self.compaction.run(database, self.file.as_mut(), occasion));
        self.has_failed = result.is_err();
        result.map_err(|error| StorageError::Failed {
            doing: "compacting",
            reason: error.to_string(),
            outcome: Outcome::Unknown,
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
        // The empty key is the lowest key of the next keyspace.
        let end = match keyspace.get().checked_add(1) {
            Some(next) => Bound::Excluded((next, &[][..])),
            None => Bound::Unbounded,
        };
        let mut scanned = Scanned { records: Vec::new(), ended: true };
        let mut bytes = 0;
        for row in table.range::<(u32, &[u8])>((Bound::Included(from), end))? {
            let (key, record) = row?;
            let key = key.value().1;
            let record = record.value();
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
        let mut stored = 0;
        let mut removed = 0;
        {
            let mut records = transaction.open_table(RECORDS)?;
            let mut states = transaction.open_table(STATES)?;
            for write in batch {
                match write {
                    Write::Record { key, record } => {
                        let place = (key.keyspace.get(), &key.bytes[..]);
                        let old = match record {
                            Some(record) => records.insert(place, &record[..])?,
                            None => records.remove(place)?,
                        };
                        stored += record.as_ref().map_or(0, |record| Compaction::size(place.1, record));
                        removed += old.map_or(0, |old| Compaction::size(place.1, old.value()));
                    }
                    Write::State { name, value } => drop(states.insert(name.0, &value[..])?),
                }
            }
        }
        transaction.commit()?;
        self.compaction.written(batch, stored, removed);
        Ok(())
    }

    pub(super) fn recover(&self) -> Result<Recovered, StorageError> {
        let states = guarded("reading", || self.states())?;
        Ok(Recovered { store: self.store, states })
    }

    pub(super) fn get(&self, key: &Key) -> Result<Option<Bytes>, StorageError> {
        self.check("reading")?;
        guarded("reading", || self.record(key))
    }

    pub(super) fn scan(
        &self,
        keyspace: KeyspaceId,
        from: &[u8],
        bytes_max: usize,
    ) -> Result<Scanned, StorageError> {
        self.check("reading")?;
        guarded("reading", || self.part(keyspace, from, bytes_max))
    }

    pub(super) fn write(&mut self, batch: &[Write]) -> Result<(), StorageError> {
        self.check("writing")?;
        self.is_dirty = true;
        let result = guarded("writing", || self.apply(batch));
        // A later sync must not commit on top of a corrupt tree.
        self.has_failed = matches!(result, Err(StorageError::Damaged { .. }));
        // The copy cannot know whether a failed batch took effect.
        result.inspect_err(|_| self.compaction.cancel())
    }

    pub(super) fn sync(&mut self) -> Result<(), StorageError> {
        self.check("syncing")?;
        if !self.is_dirty {
            return Ok(());
        }
        self.commit()?;
        self.compact(Occasion::Sync)
    }

    fn commit(&mut self) -> Result<(), StorageError> {
        let result = caught(|| {
            self.snapshot.take();
            self.database().begin_write()?.commit()?;
            self.file.as_ref().map_or(Ok(()), Watched::check)
        });
        self.has_failed = result.is_err();
        self.is_unmarked = std::mem::take(&mut self.is_dirty);
        // Even on a full disk, the earlier batches may have become durable.
        result.map_err(|error| StorageError::Failed {
            doing: "syncing",
            reason: error.to_string(),
            outcome: Outcome::Unknown,
        })
    }

    pub(super) fn check_health(&mut self) -> Result<(), StorageError> {
        guarded("checking its file", || self.file.as_ref().map_or(Ok(()), Watched::check))?;
        if self.is_unmarked && !self.has_failed {
            self.commit()?;
        }
        self.compact(Occasion::HealthCheck)
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        // Closing commits, which reads pages. After a failure, the next open recovers the file.
        let _ = caught(|| {
            self.compaction.cancel();
            drop((self.snapshot.take(), self.database.take()));
            Ok(())
        });
    }
}

/// Returns the store ID, which is generated and made durable on the first open. `None` if the stored one is invalid.
fn identify(
    database: &Database,
    draw: impl FnOnce() -> Result<StoreId, Error>,
) -> Result<Option<StoreId>, Error> {
    let transaction = database.begin_write()?;
    let known = {
        // Creates all tables.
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

pub(super) fn guarded<T>(
    doing: &'static str,
    call: impl FnOnce() -> Result<T, Error>,
) -> Result<T, StorageError> {
    caught(call).map_err(|error| failed(doing, error))
}

/// redb trusts the pages that it reads, and panics on some corrupt ones.
pub(super) fn caught<T>(call: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
    catch_unwind(AssertUnwindSafe(call))
        .unwrap_or_else(|_| Err(Error::Corrupted("redb panicked while reading it".to_owned())))
}

fn failed(doing: &'static str, error: Error) -> StorageError {
    match error {
        Error::Io(error) if error.kind() == io::ErrorKind::StorageFull => StorageError::Full,
        Error::Io(error) if error.get_ref().is_some_and(|cause| cause.is::<CorruptPage>()) => {
            failed(doing, Error::Corrupted(error.to_string()))
        }
        Error::Corrupted(reason) => StorageError::Damaged { what: "the database".to_owned(), reason },
        error => StorageError::Failed { doing, reason: error.to_string(), outcome: Outcome::Unknown },
    }
}

type Records = ReadOnlyTable<(u32, &'static [u8]), &'static [u8]>;

/// Sorted by keyspace, then by key.
pub(super) const RECORDS: TableDefinition<(u32, &[u8]), &[u8]> = TableDefinition::new("records");
pub(super) const STATES: TableDefinition<u16, &[u8]> = TableDefinition::new("states");
pub(super) const IDENTITY: TableDefinition<(), &[u8]> = TableDefinition::new("identity");
