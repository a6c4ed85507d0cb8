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
use super::value_log::{MISSING, OpenBlocks, Pointer, VALUES};
use crate::store::damage::Damage;
use crate::store::row_key::RowKey;
use crate::store::rows::{HISTORY, KEYS, Presence, RecordHead, ScannedHead};
use crate::store::view::{Rows, View};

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
        let Some(pointer) = Pointer::parse(key, stored, &self.damage)? else {
            return verified(key, stored, &self.damage);
        };
        pointer.follow(key, self.values()?, &self.damage)
    }

    fn values(&self) -> io::Result<&ReadOnlyTable> {
        self.values.as_ref().ok_or_else(|| self.damage.report(MISSING))
    }

    /// The verified head of a key's record. It calls `follow` only for a pointer of format 3.
    fn scanned_head(
        &self,
        key: &[u8],
        stored: &[u8],
        follow: impl FnOnce(&Pointer) -> io::Result<Bytes>,
    ) -> io::Result<ScannedHead> {
        let of_whole = |record: &[u8]| {
            RecordHead::decode(record).map(|head| ScannedHead { head, read_bytes: record.len() })
        };
        match Pointer::parse(key, stored, &self.damage)? {
            Some(Pointer { head: Some(head), .. }) => Ok(ScannedHead { head, read_bytes: 0 }),
            Some(pointer) => of_whole(&follow(&pointer)?),
            None => of_whole(verified_in_place(key, stored, &self.damage)?),
        }
    }

    /// A deletion is too short for the value log, so a pointer stands for a key that exists.
    fn presence(&self, key: &[u8], stored: &[u8]) -> io::Result<Presence> {
        if Pointer::parse(key, stored, &self.damage)?.is_some() {
            return Ok(Presence::EXISTS);
        }
        let record = verified_in_place(key, stored, &self.damage)?;
        Ok(Presence { read_bytes: record.len(), ..Presence::of(record)? })
    }

    /// The table that holds a row.
    fn table(&self, key: &[u8]) -> &ReadOnlyTable {
        &self.tables[ROW_TABLES[1..].partition_point(|table| table.start.first() <= key.first())]
    }

    fn rows<'a>(&'a self, table: &'a ReadOnlyTable, start: &[u8], end: &[u8]) -> redb::Result<Rows<'a>> {
        let mut rows = ReadAhead::new(self, table.range(start..end)?, true);
        Ok(Box::new(std::iter::from_fn(move || rows.next_with(ReadAhead::value))))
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
        let table = self.table(key);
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

    fn head(&self, key: &[u8]) -> io::Result<Option<RecordHead>> {
        let stored = self.table(key).get(key).map_err(|error| self.damage.explain(error))?;
        let Some(stored) = stored else { return Ok(None) };
        let follow = |pointer: &Pointer| pointer.follow(key, self.values()?, &self.damage);
        let scanned = self.scanned_head(key, stored.value(), follow)?;
        Ok(Some(scanned.head))
    }

    fn heads(&self, start: &[u8], end: &[u8]) -> io::Result<Rows<'_, ScannedHead>> {
        let range = self.table(&[KEYS]).range(start..end).map_err(|error| self.damage.explain(error))?;
        let mut rows = ReadAhead::new(self, range, false);
        Ok(Box::new(std::iter::from_fn(move || rows.next_with(ReadAhead::head))))
    }

    fn presences(&self, start: &[u8], end: &[u8]) -> io::Result<Rows<'_, Presence>> {
        let rows = self.table(&[KEYS]).range(start..end).map_err(|error| self.damage.explain(error))?;
        Ok(Box::new(rows.map(|row| {
            let (key, stored) = row.map_err(|error| self.damage.explain(error))?;
            Ok((key.value().into(), self.presence(key.value(), stored.value())?))
        })))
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
    blocks: OpenBlocks<'a>,
    ahead: VecDeque<redb::Result<StoredRow<'a>>>,
    /// How many rows it has last read ahead. That doubles each time, so a short scan reads little in vain.
    count: usize,
    /// Whether it needs the value of a pointer that has a head.
    has_values: bool,
}

impl<'a> ReadAhead<'a> {
    fn new(stored: &'a Stored, range: redb::Range<'a, Raw, Raw>, has_values: bool) -> Self {
        Self { stored, range, blocks: OpenBlocks::default(), ahead: VecDeque::new(), count: 1, has_values }
    }

    /// The next row, with what `read` makes of its key and its stored bytes.
    fn next_with<T>(
        &mut self,
        read: impl FnOnce(&mut Self, &[u8], &[u8]) -> io::Result<T>,
    ) -> Option<io::Result<(RowKey, T)>> {
        if self.ahead.is_empty() {
            let threads = self.stored.read_threads();
            if threads > 1 {
                self.read_ahead(threads);
            }
        }
        let row = self.ahead.pop_front().or_else(|| self.range.next())?;
        let row = row.map_err(|error| self.stored.damage.explain(error));
        Some(row.and_then(|(key, stored)| Ok((key.value().into(), read(self, key.value(), stored.value())?))))
    }

    fn value(&mut self, key: &[u8], stored: &[u8]) -> io::Result<Bytes> {
        let damage = &self.stored.damage;
        match Pointer::parse(key, stored, damage)? {
            Some(pointer) => self.blocks.follow(&pointer, key, self.stored.values()?, damage),
            None => verified(key, stored, damage),
        }
    }

    fn head(&mut self, key: &[u8], stored: &[u8]) -> io::Result<ScannedHead> {
        let file = self.stored;
        file.scanned_head(key, stored, |pointer| {
            self.blocks.follow(pointer, key, file.values()?, &file.damage)
        })
    }

    fn read_ahead(&mut self, threads: usize) {
        self.count = AHEAD_ROWS_MAX.min(2 * self.count);
        let stored = self.stored;
        let mut pointers = Vec::new();
        let mut bytes = 0_usize;
        while self.ahead.len() < self.count && bytes < AHEAD_BYTES_MAX {
            let Some(row) = self.range.next() else { break };
            if let Ok((key, value)) = &row {
                bytes += value.value().len();
                let pointer = Pointer::parse(key.value(), value.value(), &stored.damage).ok().flatten();
                if let Some(pointer) = pointer.filter(|pointer| self.has_values || pointer.head.is_none()) {
                    bytes = bytes.saturating_add(pointer.length as usize);
                    pointers.push((RowKey::from(key.value()), pointer));
                }
            }
            self.ahead.push_back(row);
        }
        let Some(values) = &stored.values else { return };
        // This only fills the caches. `next_with` meets each error again.
        run_on_threads(threads, pointers, |(key, pointer)| {
            drop(pointer.follow(&key, values, &stored.damage))
        });
    }
}

const AHEAD_ROWS_MAX: usize = 64;
const AHEAD_BYTES_MAX: usize = 256 << 10;
