//! Reads the rows of one commit.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use quorate_driver::parallel::run_on_threads;
use redb::{AccessGuard, ReadableTable, TableError};

use super::latency::Latency;
use super::row_block;
use super::table::{ROW_TABLES, Raw, ReadOnlyTable, verified, verified_in_place};
use super::value_log::{MISSING, Pointer, VALUES};
use crate::store::damage::Damage;
use crate::store::row_key::RowKey;
use crate::store::rows::HISTORY;
use crate::store::tables::{Rows, View};

/// A read transaction.
pub(super) struct Stored {
    /// One for each of [`ROW_TABLES`].
    tables: Vec<ReadOnlyTable>,
    /// `None` in format 2.
    values: Option<ReadOnlyTable>,
    latency: Arc<Latency>,
    damage: Damage,
    /// Keeps the database open after its file was replaced.
    _replaced: Arc<OnceLock<redb::Database>>,
}

type StoredRow<'a> = (AccessGuard<'a, Raw>, AccessGuard<'a, Raw>);

impl Stored {
    pub(super) fn new(
        read: &redb::ReadTransaction,
        latency: Arc<Latency>,
        damage: Damage,
        replaced: Arc<OnceLock<redb::Database>>,
    ) -> Result<Self, redb::Error> {
        let tables =
            ROW_TABLES.iter().map(|table| read.open_table(table.definition)).collect::<Result<_, _>>()?;
        let values = match read.open_table(VALUES) {
            Err(TableError::TableDoesNotExist(_)) => None,
            opened => Some(opened?),
        };
        Ok(Self { tables, values, latency, damage, _replaced: replaced })
    }

    /// The verified value of a row that is not of the history.
    fn value(&self, key: &[u8], stored: &[u8]) -> io::Result<Bytes> {
        let Some(pointer) = Pointer::parse(stored, &self.damage)? else {
            return verified(key, stored, &self.damage);
        };
        let values = self.values.as_ref().ok_or_else(|| self.damage.report(MISSING))?;
        pointer.follow(key, values, &self.damage)
    }

    fn rows<'a>(&'a self, table: &'a ReadOnlyTable, start: &[u8], end: &[u8]) -> redb::Result<Rows<'a>> {
        let range = table.range(start..end)?;
        Ok(Box::new(ReadAhead { stored: self, range, ahead: VecDeque::new(), count: 1 }))
    }

    fn history<'a>(
        &'a self,
        table: &'a ReadOnlyTable,
        start: Vec<u8>,
        end: Vec<u8>,
    ) -> redb::Result<Rows<'a>> {
        let decode = |block: redb::Result<StoredRow<'a>>| {
            let (last, stored) = block.map_err(|error| self.damage.explain(error))?;
            row_block::decode(&verified(last.value(), stored.value(), &self.damage)?)
        };
        let rows = table.range(&start[..]..)?.flat_map(move |block| {
            let (rows, error) = match decode(block) {
                Ok(rows) => (rows, None),
                Err(error) => (Vec::new(), Some(Err(error))),
            };
            rows.into_iter().map(Ok).chain(error)
        });
        let rows = rows.skip_while(move |row| row.as_ref().is_ok_and(|(key, _)| **key < *start));
        Ok(Box::new(rows.take_while(move |row| !row.as_ref().is_ok_and(|(key, _)| **key >= *end))))
    }
}

impl View for Stored {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        let table = &self.tables[ROW_TABLES[1..].partition_point(|table| table.start.first() <= key.first())];
        if key.starts_with(&[HISTORY]) {
            let found = table.range(key..).and_then(|mut blocks| blocks.next().transpose());
            let Some((last, block)) = found.map_err(|error| self.damage.explain(error))? else {
                return Ok(None);
            };
            let block = verified_in_place(last.value(), block.value(), &self.damage)?;
            return Ok(row_block::find(block, key)?.map(Bytes::copy_from_slice));
        }
        let stored = table.get(key).map_err(|error| self.damage.explain(error))?;
        stored.map(|stored| self.value(key, stored.value())).transpose()
    }

    fn range(&self, start: &[u8], end: &[u8]) -> io::Result<Rows<'_>> {
        let mut parts = Vec::new();
        for (table, bounds) in self.tables.iter().zip(&ROW_TABLES) {
            if start.max(bounds.start) < end.min(bounds.end) {
                let rows = if bounds.is_history() {
                    self.history(table, start.to_vec(), end.to_vec())
                } else {
                    self.rows(table, start, end)
                };
                parts.push(rows.map_err(|error| self.damage.explain(error))?);
            }
        }
        Ok(Box::new(parts.into_iter().flatten()))
    }

    fn damage(&self) -> Option<&Damage> {
        Some(&self.damage)
    }

    fn read_threads(&self) -> usize {
        self.latency.read_threads()
    }
}

/// The rows of a range. Their values lie anywhere in the file, so it fetches several at once while the file
/// is cold.
struct ReadAhead<'a> {
    stored: &'a Stored,
    range: redb::Range<'a, Raw, Raw>,
    ahead: VecDeque<redb::Result<StoredRow<'a>>>,
    /// How many rows it has last read ahead. That doubles each time, so a short scan reads little in vain.
    count: usize,
}

impl ReadAhead<'_> {
    fn read_ahead(&mut self, threads: usize) {
        self.count = AHEAD_ROWS_MAX.min(2 * self.count);
        let stored = self.stored;
        let mut pointers = Vec::new();
        let mut bytes = 0;
        while self.ahead.len() < self.count && bytes < AHEAD_BYTES_MAX {
            let Some(row) = self.range.next() else { break };
            if let Ok((key, value)) = &row {
                bytes += value.value().len();
                if let Ok(Some(pointer)) = Pointer::parse(value.value(), &stored.damage) {
                    pointers.push((RowKey::from(key.value()), pointer));
                }
            }
            self.ahead.push_back(row);
        }
        let Some(values) = &stored.values else { return };
        // This only fills the caches. `next` meets each error again.
        run_on_threads(threads, pointers, |(key, pointer)| {
            drop(pointer.follow(&key, values, &stored.damage))
        });
    }
}

impl Iterator for ReadAhead<'_> {
    type Item = io::Result<(RowKey, Bytes)>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ahead.is_empty() {
            let threads = self.stored.read_threads();
            if threads > 1 {
                self.read_ahead(threads);
            }
        }
        let row = self.ahead.pop_front().or_else(|| self.range.next())?;
        let row = row.map_err(|error| self.stored.damage.explain(error));
        Some(row.and_then(|(key, stored)| {
            Ok((key.value().into(), self.stored.value(key.value(), stored.value())?))
        }))
    }
}

const AHEAD_ROWS_MAX: usize = 64;
const AHEAD_BYTES_MAX: usize = 256 << 10;
