//! The tables of a [`Redb`](super::Redb) file.
//!
//! | Table | Key | Value |
//! |---|---|---|
//! | `records` | the keyspace and the key | the record |
//! | `states` | the name of a metadata entry | its contents |
//! | `identity` | `()` | the store ID: 16 little-endian bytes in version 1, and a `u128` in version 2 |
//! | `journal`, in version 2 | a sequence number | a [row](super::journal::row) of changes to `records` |
//!
//! A file has version 2 while it has a journal. A reader of version 1 would miss the records in the journal,
//! and the other type of `identity` makes them refuse the file.

use std::io;

use quorate_core::StoreId;
use redb::{Database, Error, ReadTransaction, ReadableTable, TableDefinition, TableError, WriteTransaction};

use crate::Write;

/// The total [sizes](size) of the records that a batch has stored, and of those that it has replaced or
/// removed.
#[derive(Clone, Copy, Default)]
pub(super) struct Sizes {
    pub(super) stored: u64,
    pub(super) removed: u64,
}

/// The bytes that a record needs in the file.
fn size(key: &[u8], record: &[u8]) -> u64 {
    (size_of::<u32>() + key.len() + record.len()) as u64 + OFFSET_BYTES
}

/// Writes a batch to `records` and `states`.
pub(super) fn apply(transaction: &WriteTransaction, batch: &[Write]) -> Result<Sizes, Error> {
    let mut sizes = Sizes::default();
    if batch.is_empty() {
        return Ok(sizes);
    }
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
                sizes.stored += record.as_ref().map_or(0, |record| size(&key.bytes, record));
                sizes.removed += old.map_or(0, |old| size(&key.bytes, old.value()));
            }
            Write::State { name, value } => drop(states.insert(name.0, &value[..])?),
        }
    }
    Ok(sizes)
}

/// Returns the store ID of a file of version 1. A new file gets its tables and a random ID.
pub(super) fn identify(database: &Database) -> Result<StoreId, Error> {
    let transaction = database.begin_write()?;
    transaction.open_table(RECORDS)?;
    transaction.open_table(STATES)?;
    let mut identity = transaction.open_table(IDENTITY)?;
    let stored = identity.get(())?.map(|store| <[u8; 16]>::try_from(store.value()));
    let store = match stored {
        Some(store) => {
            store.map_err(|_| Error::Corrupted("the store ID does not have 16 bytes".to_owned()))?
        }
        None => {
            let mut store = [0; 16];
            getrandom::fill(&mut store)
                .map_err(|_| io::Error::other("the system's random number generator failed"))?;
            identity.insert((), &store[..])?;
            store
        }
    };
    drop(identity);
    transaction.commit()?;
    Ok(StoreId::new(u128::from_le_bytes(store)))
}

/// Whether the file has version 2.
pub(super) fn has_journal(transaction: &ReadTransaction) -> Result<bool, Error> {
    match transaction.open_table(JOURNAL) {
        Ok(_) => Ok(true),
        Err(TableError::TableDoesNotExist(_)) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Returns the store ID of a file of version 2.
pub(super) fn journal_store(transaction: &ReadTransaction) -> Result<StoreId, Error> {
    let store = transaction.open_table(IDENTITY_2)?.get(())?.map(|store| StoreId::new(store.value()));
    store.ok_or_else(|| Error::Corrupted("the store ID is missing".to_owned()))
}

/// Changes a file of version 1 to version 2, with an empty journal.
pub(super) fn add_journal(transaction: &WriteTransaction, store: StoreId) -> Result<(), Error> {
    transaction.delete_table(IDENTITY)?;
    transaction.open_table(IDENTITY_2)?.insert((), store.get())?;
    transaction.open_table(JOURNAL)?;
    Ok(())
}

/// Changes a file of version 2 to version 1. All changes in the journal must be in `records`.
pub(super) fn remove_journal(transaction: &WriteTransaction, store: StoreId) -> Result<(), Error> {
    transaction.delete_table(JOURNAL)?;
    transaction.delete_table(IDENTITY_2)?;
    transaction.open_table(IDENTITY)?.insert((), &store.get().to_le_bytes()[..])?;
    Ok(())
}

/// Copies all tables but `records` to another file.
pub(super) fn copy_beside_records(source: &ReadTransaction, target: &WriteTransaction) -> Result<(), Error> {
    copy(STATES, source, target)?;
    if has_journal(source)? {
        copy(JOURNAL, source, target)?;
        copy(IDENTITY_2, source, target)
    } else {
        copy(IDENTITY, source, target)
    }
}

fn copy<K: redb::Key, V: redb::Value>(
    table: TableDefinition<'_, K, V>,
    source: &ReadTransaction,
    target: &WriteTransaction,
) -> Result<(), Error> {
    let mut copy = target.open_table(table)?;
    for row in source.open_table(table)?.iter()? {
        let (key, value) = row?;
        copy.insert(key.value(), value.value())?;
    }
    Ok(())
}

/// A leaf page has two offsets per record.
pub(super) const OFFSET_BYTES: u64 = 8;

/// Sorted by keyspace, then by key.
pub(super) const RECORDS: TableDefinition<(u32, &[u8]), &[u8]> = TableDefinition::new("records");
pub(super) const STATES: TableDefinition<u16, &[u8]> = TableDefinition::new("states");
pub(super) const JOURNAL: TableDefinition<u64, &[u8]> = TableDefinition::new("journal");
const IDENTITY: TableDefinition<(), &[u8]> = TableDefinition::new("identity");
const IDENTITY_2: TableDefinition<(), u128> = TableDefinition::new("identity");
