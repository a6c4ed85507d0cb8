//! The calls of a [`Redb`](super::Redb), as transactions on its tables.

use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::OnceLock;

use bytes::Bytes;
use quorate_core::{Outcome, StoreId};
use redb::{Database, Durability, Error, ReadableDatabase, ReadableTable, WriteTransaction};

use super::compaction::{Compaction, Occasion};
use super::file::Watched;
use super::journal::{CHECKPOINT_BYTES, Journal, Pace};
use super::scan::{Records, scan};
use super::tables::{self, RECORDS, STATES};
use super::verified::CorruptPage;
use crate::internal::LOG_TARGET;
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
    /// `None` if batches go straight to the tables.
    pub(super) journal: Option<Journal>,
    /// Whether there is a batch that no sync has covered.
    is_dirty: bool,
    /// Whether the last durable commit has batches. After a crash, redb rolls that commit back if it is
    /// corrupt.
    is_unmarked: bool,
    has_failed: bool,
    pub(super) compaction: Compaction,
}

impl Engine {
    /// Takes a database that has passed its integrity check. With `checkpoint_bytes`, batches go through a
    /// [`Journal`].
    pub(super) fn new(
        database: Database,
        file: Option<Watched>,
        checkpoint_bytes: Option<usize>,
    ) -> Result<Self, StorageError> {
        let watched = file.as_ref();
        let (journal, compaction, database) = guarded("opening", move || {
            let journal = open_journal(&database, checkpoint_bytes.unwrap_or(CHECKPOINT_BYTES))?;
            Ok((journal, Compaction::new(&database, watched)?, database))
        })?;
        let mut engine = Self {
            database: Some(database),
            snapshot: OnceLock::new(),
            file,
            store: journal.store(),
            journal: Some(journal),
            is_dirty: false,
            is_unmarked: false,
            has_failed: false,
            compaction,
        };
        if checkpoint_bytes.is_none() {
            if engine.has_journal() {
                engine.commit(Pace::Complete)?;
            }
            engine.journal = None;
        }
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
        let mut states = BTreeMap::new();
        for row in table.range(..)? {
            let (name, value) = row?;
            states.insert(StateName(name.value()), Bytes::copy_from_slice(value.value()));
        }
        if let Some(journal) = &self.journal {
            states.extend(journal.states().clone());
        }
        Ok(states.into_iter().collect())
    }

    fn record(&self, key: &Key) -> Result<Option<Bytes>, Error> {
        if let Some(change) = self.journal.as_ref().and_then(|journal| journal.get(key)) {
            // A copy, so that the caller does not keep the record's whole batch allocated.
            return Ok(change.as_deref().map(Bytes::copy_from_slice));
        }
        let found = self.records()?.get((key.keyspace.get(), &key.bytes[..]))?;
        Ok(found.map(|record| Bytes::copy_from_slice(record.value())))
    }

    fn begin(&mut self, durability: Durability) -> Result<WriteTransaction, Error> {
        self.snapshot.take();
        let mut transaction = self.database().begin_write()?;
        transaction.set_durability(durability)?;
        Ok(transaction)
    }

    /// Writes a batch to the tables, and commits the transaction.
    fn apply(&mut self, transaction: WriteTransaction, batch: &[Write]) -> Result<(), Error> {
        let sizes = tables::apply(&transaction, batch)?;
        transaction.commit()?;
        self.compaction.written(batch, sizes);
        Ok(())
    }

    /// Commits a transaction with all that the journal has not written yet. After an error, the engine must
    /// not be used.
    fn flush(&mut self, durability: Durability, pace: Pace) -> Result<(), Error> {
        let transaction = self.begin(durability)?;
        let batch = match &mut self.journal {
            Some(journal) => journal.write_to(&transaction, pace)?,
            None => Vec::new(),
        };
        self.apply(transaction, &batch)
    }

    fn has_journal(&self) -> bool {
        self.journal.as_ref().is_some_and(|journal| !journal.is_empty())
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
        guarded("reading", || scan(self.records()?, self.journal.as_ref(), keyspace, from, bytes_max))
    }

    pub(super) fn write(&mut self, batch: &[Write]) -> Result<(), StorageError> {
        self.check("writing")?;
        self.is_dirty = true;
        if self.journal.as_ref().is_some_and(Journal::is_buffer_full) {
            let flushed = guarded("writing", || self.flush(Durability::None, Pace::WithWrites));
            self.has_failed = flushed.is_err();
            flushed?;
        }
        let result = guarded("writing", || match &mut self.journal {
            Some(journal) => journal.add(batch),
            None => {
                let transaction = self.begin(Durability::None)?;
                self.apply(transaction, batch)
            }
        });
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
        self.commit(Pace::WithWrites)?;
        self.compact(Occasion::Sync)
    }

    fn commit(&mut self, pace: Pace) -> Result<(), StorageError> {
        let result = caught(|| {
            self.flush(Durability::Immediate, pace)?;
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
        if (self.is_unmarked || self.has_journal()) && !self.has_failed {
            self.commit(Pace::Background)?;
        }
        self.compact(Occasion::HealthCheck)
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        if self.has_journal() && !self.has_failed {
            if let Err(error) = self.commit(Pace::Complete) {
                tracing::warn!(target: LOG_TARGET, %error, "the redb file keeps its journal, which the next start reads");
            }
        }
        // Closing commits, which reads pages. After a failure, the next open recovers the file.
        let _ = caught(|| {
            self.compaction.cancel();
            drop((self.snapshot.take(), self.database.take()));
            Ok(())
        });
    }
}

/// Returns the journal that a crash has left in the file, or else an empty one.
fn open_journal(database: &Database, checkpoint_bytes: usize) -> Result<Journal, Error> {
    let transaction = database.begin_read()?;
    if tables::has_journal(&transaction)? {
        return Journal::recover(&transaction, checkpoint_bytes);
    }
    drop(transaction);
    Ok(Journal::new(tables::identify(database)?, checkpoint_bytes))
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
