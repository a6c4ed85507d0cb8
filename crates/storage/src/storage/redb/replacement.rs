//! Compacts a database in bounded steps, by copying it to a new file that then takes its name.
//!
//! redb's own compaction reads all live pages in one exclusive call. It has no incremental form, and ordinary
//! writes do not move pages towards the start of the file.
//!
//! Records are copied in key order, and writes to keys that were copied already go to both files. The
//! original is complete until the rename, and the copy is durable before it.

use std::fs::{self, File};

use redb::{
    Database, Durability, Error, ReadableDatabase, ReadableTable, ReadableTableMetadata, WriteTransaction,
};

use super::file::{Watched, copy_owner_and_mode};
use super::tables::{self, RECORDS};
use super::verified::VerifiedFile;
use crate::Write;
use crate::storage::file::{Temporary, private};

/// A copy in progress. Dropping it deletes its file.
#[derive(Debug)]
pub(super) struct Replacement {
    database: Database,
    file: File,
    name: Temporary,
    /// The first keyspace and key that is not copied yet.
    next: (u32, Vec<u8>),
    unsynced: u64,
}

impl Replacement {
    pub(super) fn create(original: &Watched) -> Result<Self, Error> {
        original.check_replaceable()?;
        let file = private().read(true).create_new(true).open(original.replacement_path())?;
        let name = Temporary(original.replacement_path());
        let backend = VerifiedFile::new(file.try_clone()?);
        let database =
            Database::builder().set_cache_size(original.cache_bytes).create_with_backend(backend)?;
        Ok(Self { database, file, name, next: (0, Vec::new()), unsynced: 0 })
    }

    /// Applies the writes to records that were copied already.
    pub(super) fn mirror(&mut self, batch: &[Write]) -> Result<(), Error> {
        let transaction = self.begin()?;
        let mut records = transaction.open_table(RECORDS)?;
        for write in batch {
            let Write::Record { key, record } = write else { continue };
            let place = (key.keyspace.get(), &key.bytes[..]);
            if place < (self.next.0, &self.next.1) {
                match record {
                    Some(record) => drop(records.insert(place, &record[..])?),
                    None => drop(records.remove(place)?),
                }
                self.unsynced += cost(place.1, record.as_deref().unwrap_or_default());
            }
        }
        drop(records);
        Ok(transaction.commit()?)
    }

    /// Copies about `bytes` more. Returns whether all records are copied.
    pub(super) fn step(&mut self, original: &Database, bytes: u64) -> Result<bool, Error> {
        let source = original.begin_read()?.open_table(RECORDS)?;
        let transaction = self.begin()?;
        let mut records = transaction.open_table(RECORDS)?;
        let mut copied = 0;
        let mut next = None;
        for row in source.range((self.next.0, &self.next.1[..])..)? {
            let (place, record) = row?;
            let place = place.value();
            let record = record.value();
            if copied >= bytes {
                next = Some((place.0, place.1.to_vec()));
                break;
            }
            records.insert(place, record)?;
            copied += cost(place.1, record);
        }
        if next.is_none() && records.len()? != source.len()? {
            return Err(Error::Corrupted("the records do not match their count".to_owned()));
        }
        drop(records);
        transaction.commit()?;
        self.unsynced += copied;
        Ok(next.map(|next| self.next = next).is_none())
    }

    /// Completes the copy and renames it over the original. The caller must sync the directory.
    pub(super) fn install(self, original: &Database, watched: &Watched) -> Result<(Database, File), Error> {
        let source = original.begin_read()?;
        let mut transaction = self.database.begin_write()?;
        // Otherwise a repair could fall back to the previous commit, which is not the whole database.
        transaction.set_two_phase_commit(true);
        tables::copy_beside_records(&source, &transaction)?;
        transaction.commit()?;

        copy_owner_and_mode(&watched.file, &self.file)?;
        self.file.sync_all()?;
        watched.check_replaceable()?;
        fs::rename(&self.name.0, &watched.path)?;
        Ok((self.database, self.file))
    }

    /// Begins a transaction, which is durable now and then so that no sync has much to write.
    fn begin(&mut self) -> Result<WriteTransaction, Error> {
        let mut transaction = self.database.begin_write()?;
        if self.unsynced < UNSYNCED_BYTES_MAX {
            transaction.set_durability(Durability::None)?;
        } else {
            self.unsynced = 0;
        }
        Ok(transaction)
    }
}

/// The work of copying a record, in bytes. An insertion has a fixed cost too.
fn cost(key: &[u8], record: &[u8]) -> u64 {
    (key.len() + record.len()).max(256) as u64
}

const UNSYNCED_BYTES_MAX: u64 = 4 << 20;
