//! A redo log in a table of the redb file, which makes a sync cheap.
//!
//! Writing a record in place copies its leaf page and the branch pages above it. With a journal, a sync only
//! appends one [row] for all its records, and reads find those records in memory.
//!
//! A checkpoint moves the records to their table in key order, so that neighbours share the write of a page.
//! It takes a bounded step in each sync and each health check. When it has passed the last key, the rows from
//! before its start are deleted. Later rows may repeat records that it has moved. That is harmless, because
//! recovery reads all rows in order, and so ends with each key's newest record.

pub(super) mod row;
mod sort_key;

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::StoreId;
use redb::{Error, ReadTransaction, ReadableTable, WriteTransaction};

use self::row::Change;
use self::sort_key::SortKey;
use super::tables::{self, JOURNAL};
use crate::error::WireError;
use crate::{Key, KeyspaceId, StateName, Write};

/// The changes that are newer than the tables of records and states.
#[derive(Debug)]
pub(super) struct Journal {
    store: StoreId,
    /// The latest change of each key that no checkpoint has moved. `None` is a removal.
    records: BTreeMap<SortKey, Option<Bytes>>,
    unwritten: Unwritten,
    /// The sequence number of the next row. It is zero while the file has no journal.
    next_row: u64,
    /// The [`cost`] of the rows that were appended since the last checkpoint began.
    appended_bytes: usize,
    /// A checkpoint begins when `appended_bytes` reaches this.
    checkpoint_bytes: usize,
    checkpoint: Option<Checkpoint>,
}

/// The batches since the last transaction.
#[derive(Debug, Default)]
struct Unwritten {
    row: Vec<u8>,
    /// The [`cost`] of the row.
    bytes: usize,
    states: BTreeMap<StateName, Bytes>,
}

#[derive(Debug)]
struct Checkpoint {
    /// It covers the rows before this one.
    end_row: u64,
    /// The first key that it has yet to pass.
    next_key: SortKey,
}

/// How far a transaction takes the checkpoint.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Pace {
    /// Just far enough to bound the journal, because requests are waiting.
    WithWrites,
    /// A step that does not depend on writes, so that a quiet node's journal empties.
    Background,
    /// All the way, which removes the journal from the file.
    Complete,
}

impl Journal {
    /// Creates the journal of a file that has none.
    pub(super) fn new(store: StoreId, checkpoint_bytes: usize) -> Self {
        Self {
            store,
            records: BTreeMap::new(),
            unwritten: Unwritten::default(),
            next_row: 0,
            appended_bytes: 0,
            checkpoint_bytes,
            checkpoint: None,
        }
    }

    /// Reads the journal that a crash has left in a file. That writes nothing, so it works on a full disk.
    pub(super) fn recover(transaction: &ReadTransaction, checkpoint_bytes: usize) -> Result<Self, Error> {
        let mut journal = Self::new(tables::journal_store(transaction)?, checkpoint_bytes);
        for entry in transaction.open_table(JOURNAL)?.iter()? {
            let (number, row) = entry?;
            let number = number.value();
            let corrupt = |error| Error::Corrupted(format!("row {number} of the journal: {error}"));
            journal.appended_bytes += journal.index(Bytes::copy_from_slice(row.value())).map_err(corrupt)?;
            journal.next_row = number + 1;
        }
        if journal.records.is_empty() {
            return Err(Error::Corrupted("the journal has no records".to_owned()));
        }
        Ok(journal)
    }

    pub(super) fn store(&self) -> StoreId {
        self.store
    }

    /// Whether the tables of records and states are current, and the file has no journal.
    pub(super) fn is_empty(&self) -> bool {
        self.next_row == 0 && self.unwritten.row.is_empty() && self.unwritten.states.is_empty()
    }

    /// Whether [`write_to`](Self::write_to) must be called before the next batch, which bounds the memory
    /// without syncs.
    pub(super) fn is_buffer_full(&self) -> bool {
        self.unwritten.bytes >= self.checkpoint_bytes / 8
    }

    /// The change that overrides the table's record of a key, if there is one.
    pub(super) fn get(&self, key: &Key) -> Option<&Option<Bytes>> {
        self.records.get(&SortKey::from(key.clone()))
    }

    /// The changes in a keyspace, in key order, starting at `from`.
    pub(super) fn range(
        &self,
        keyspace: KeyspaceId,
        from: &[u8],
    ) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        let from = SortKey::from(Key::new(keyspace, Bytes::copy_from_slice(from)));
        let changes = self.records.range(from..).map(|(sorted, record)| (&sorted.key, record));
        let changes = changes.take_while(move |(key, _)| key.keyspace == keyspace);
        changes.map(|(key, record)| (&key.bytes[..], record.as_deref()))
    }

    /// The metadata entries that override those in their table.
    pub(super) fn states(&self) -> &BTreeMap<StateName, Bytes> {
        &self.unwritten.states
    }

    /// Applies a batch in memory. An error changes nothing.
    pub(super) fn add(&mut self, batch: &[Write]) -> Result<(), Error> {
        let encoded = row::encode(batch).ok_or(Error::ValueTooLarge(u32::MAX as usize))?;
        self.unwritten.row.extend_from_slice(&encoded);
        // The caller's keys and records may be slices of large network buffers, which must not stay
        // allocated.
        self.unwritten.bytes += self.index(encoded).expect("a row that was just encoded is valid");
        for write in batch {
            if let Write::State { name, value } = write {
                self.unwritten.states.insert(*name, value.clone());
            }
        }
        Ok(())
    }

    /// Makes the changes of a row visible to reads. Returns their [`cost`].
    fn index(&mut self, row: Bytes) -> Result<usize, WireError> {
        let mut bytes = 0;
        for Change { key, record } in row::decode(row)? {
            bytes += cost(&key, record.as_ref());
            self.records.insert(key.into(), record);
        }
        Ok(bytes)
    }

    /// Appends the unwritten records as one row, and takes a step of the checkpoint.
    ///
    /// Returns a batch that the caller must apply to the tables in the same transaction. If that transaction
    /// fails, the journal must not be used again.
    pub(super) fn write_to(
        &mut self,
        transaction: &WriteTransaction,
        pace: Pace,
    ) -> Result<Vec<Write>, Error> {
        let Unwritten { row, bytes, states } = std::mem::take(&mut self.unwritten);
        let mut batch = Vec::from_iter(states.into_iter().map(|(name, value)| Write::State { name, value }));
        if !row.is_empty() {
            self.append(transaction, &row)?;
            self.appended_bytes += bytes;
        }
        if self.next_row == 0 {
            return Ok(batch);
        }
        let begins = match pace {
            Pace::WithWrites => self.checkpoint.is_none() && self.appended_bytes >= self.checkpoint_bytes,
            Pace::Background => self.checkpoint.is_none(),
            Pace::Complete => true,
        };
        if begins {
            let first_key = Key::new(KeyspaceId::new(0), Bytes::new());
            self.checkpoint = Some(Checkpoint { end_row: self.next_row, next_key: first_key.into() });
            self.appended_bytes = 0;
        }
        // A checkpoint also moves the records that arrive ahead of it. At twice their rate, it ends before
        // the next is due.
        let step_bytes = match pace {
            Pace::WithWrites => 2 * bytes,
            Pace::Background => 2 * bytes + self.checkpoint_bytes / 64,
            Pace::Complete => usize::MAX,
        };
        self.step(transaction, step_bytes, &mut batch)?;
        Ok(batch)
    }

    fn append(&mut self, transaction: &WriteTransaction, row: &[u8]) -> Result<(), Error> {
        if self.next_row == 0 {
            tables::add_journal(transaction, self.store)?;
        }
        transaction.open_table(JOURNAL)?.insert(self.next_row, row)?;
        self.next_row += 1;
        Ok(())
    }

    /// Moves about `bytes_max` of the checkpoint's records to `batch`. After the last one, deletes the rows
    /// that it covers.
    fn step(
        &mut self,
        transaction: &WriteTransaction,
        bytes_max: usize,
        batch: &mut Vec<Write>,
    ) -> Result<(), Error> {
        let Some(Checkpoint { end_row, next_key }) = self.checkpoint.take() else { return Ok(()) };
        let mut moved = Vec::new();
        let mut bytes = 0;
        for (sorted, record) in self.records.range(next_key..) {
            if bytes >= bytes_max {
                self.checkpoint = Some(Checkpoint { end_row, next_key: sorted.clone() });
                break;
            }
            bytes += cost(&sorted.key, record.as_ref());
            moved.push(sorted.clone());
        }
        for sorted in moved {
            let record = self.records.remove(&sorted).expect("the key was just listed");
            batch.push(Write::Record { key: sorted.key, record });
        }

        if self.records.is_empty() {
            assert!(self.checkpoint.is_none(), "a checkpoint stops only before a record");
            tables::remove_journal(transaction, self.store)?;
            self.next_row = 0;
            self.appended_bytes = 0;
        } else if self.checkpoint.is_none() {
            transaction.open_table(JOURNAL)?.retain_in(..end_row, |_, _| false)?;
        }
        Ok(())
    }
}

/// What a change counts towards the journal's limits, in bytes. A small record also takes an entry in memory,
/// and can make a checkpoint write a page.
fn cost(key: &Key, record: Option<&Bytes>) -> usize {
    row::size(key, record).max(256)
}

/// The [`cost`] of the rows after which a checkpoint begins. The journal holds at most about twice this.
pub(super) const CHECKPOINT_BYTES: usize = 8 << 20;
