//! The rows in redb's tables, in format 2. Each stored value ends with a checksum that covers its key.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::Sender;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use redb::{AccessGuard, ReadOnlyTable, ReadableDatabase, ReadableTable, TableDefinition};

use super::blocks::{Blocks, Medium};
use super::overlay::Overlay;
use super::{SCAN_CACHE_BYTES, history_block};
use crate::store::buffer::Buffer;
use crate::store::damage::Damage;
use crate::store::row_key::RowKey;
use crate::store::rows::{self, END, HISTORY, LEASES};
use crate::store::tables::{BUFFER_BYTES, Rows, View, WRONG_DIGEST};
use crate::types::wire;

type Raw = &'static [u8];
type Definition = TableDefinition<'static, Raw, Raw>;
type Table<'a> = redb::Table<'a, Raw, Raw>;

/// Each table with the bounds of its rows. redb fills its leaves only when it appends at the end of a table.
const TABLES: [(Definition, Raw, Raw); 4] = [
    (Definition::new("attached"), &[], &[HISTORY]),
    (Definition::new("history"), &[HISTORY], &[HISTORY + 1]),
    (Definition::new("keys"), &[HISTORY + 1], &[LEASES]),
    (Definition::new("state"), &[LEASES], END),
];
/// The digest and the checkpoint, under the empty key.
const HEAD: Definition = Definition::new("head");

pub(super) struct Redb {
    database: redb::Database,
    pub(super) blocks: Blocks,
    pub(super) damage: Damage,
    /// Takes the database once its file is replaced. The views share it.
    replaced: Arc<OnceLock<redb::Database>>,
}

impl Redb {
    /// An empty file has no tables until the first write.
    pub(super) fn open(file: impl Medium, cache_bytes: usize, damage: &Damage) -> io::Result<Self> {
        let blocks = Blocks::open(file, damage)?;
        let open =
            || redb::Database::builder().set_cache_size(cache_bytes).create_with_backend(blocks.clone());
        // An outdated header names pages that have been reused. They pass their checksums, but can fail redb's assertions.
        let database = catch_unwind(AssertUnwindSafe(open))
            .map_err(|_| damage.report("redb panicked while it opened the file"))?;
        Ok(Self::new(database.map_err(|error| damage.explain(error))?, blocks, damage))
    }

    /// Opens the last commit with an empty cache, and keeps its own writes in memory. The file must not change meanwhile.
    pub(super) fn open_copy(
        blocks: Blocks,
        verify: bool,
        reads: Option<Sender<usize>>,
        damage: &Damage,
    ) -> io::Result<Self> {
        let database = redb::Database::builder()
            .set_cache_size(SCAN_CACHE_BYTES)
            .set_check_integrity_on_open(verify)
            .create_with_backend(Overlay::new(blocks.clone(), reads)?);
        Ok(Self::new(database.map_err(|error| damage.explain(error))?, blocks, damage))
    }

    /// Reads about `bytes` of the rows as a restart would, and returns the next key. No write may be in progress.
    pub(super) fn reread(&self, start: &[u8], bytes: usize) -> io::Result<Option<Bytes>> {
        let copy = Self::open_copy(self.blocks.clone(), false, None, &self.damage)?;
        let view = copy.head().and_then(|_| copy.view())?;
        let mut read = 0;
        let mut next = None;
        for row in view.range(start, END)? {
            let (key, value) = row?;
            if read > bytes {
                next = Some(Bytes::copy_from_slice(&key));
                break;
            }
            read += key.len() + value.len();
        }
        // Closing commits, which reads redb's own tables.
        drop((view, copy));
        self.damage.check()?;
        Ok(next)
    }

    fn new(database: redb::Database, blocks: Blocks, damage: &Damage) -> Self {
        Self { database, blocks, damage: damage.clone(), replaced: Arc::default() }
    }

    /// Lets a snapshot or a backup in progress finish.
    pub(super) fn close_after_views(self) {
        let _ = self.replaced.set(self.database);
    }

    /// The digest and the checkpoint of the last write.
    pub(super) fn head(&self) -> io::Result<(u64, Option<Bytes>)> {
        let stored = self.run(|| Ok(self.database.begin_read()?.open_table(HEAD)?.get(&[][..])?))?;
        let stored = stored.ok_or_else(|| self.damage.report("the checkpoint is missing"))?;
        rows::decode(verified(&[], stored.value(), &self.damage)?)
    }

    pub(super) fn view(&self) -> io::Result<Arc<dyn View>> {
        let tables = self.run(|| {
            let read = self.database.begin_read()?;
            TABLES.iter().map(|(table, ..)| Ok(read.open_table(*table)?)).collect()
        })?;
        Ok(Arc::new(Stored { tables, damage: self.damage.clone(), _replaced: Arc::clone(&self.replaced) }))
    }

    /// Compares all rows with the digest.
    pub(super) fn verify(&self) -> io::Result<()> {
        self.damage.check()?;
        let view = self.view()?;
        let mut digest = 0u64;
        for row in view.range(&[], END)? {
            let (key, value) = row?;
            digest = digest.wrapping_add(rows::hash(&key, &value));
        }
        if digest == self.head()?.0 { Ok(()) } else { Err(self.damage.report(WRONG_DIGEST)) }
    }

    /// Writes ascending rows to a new file, a buffer at a time. Returns their digest.
    pub(super) fn fill(&self, rows: Rows<'_>) -> io::Result<u64> {
        let mut buffer = Vec::new();
        let mut buffered = 0;
        let mut digest = 0u64;
        let mut rows = rows.peekable();
        while let Some((key, value)) = rows.next().transpose()? {
            digest = digest.wrapping_add(rows::hash(&key, &value));
            buffered += key.len() + value.len() + 128;
            buffer.push((key, Some(value)));
            if buffered >= BUFFER_BYTES || rows.peek().is_none() {
                self.write(&Buffer::from_iter(std::mem::take(&mut buffer)), digest, None)?;
                buffered = 0;
            }
        }
        Ok(digest)
    }

    pub(super) fn write(&self, buffer: &Buffer, digest: u64, checkpoint: Option<&[u8]>) -> io::Result<()> {
        self.run(|| {
            let mut transaction = self.database.begin_write()?;
            let mut scratch = Vec::new();
            // Otherwise a restart after a crash would read the whole file. It also commits in two phases, as `Blocks` needs.
            transaction.set_quick_repair(true);
            for (table, start, end) in TABLES {
                let mut table = transaction.open_table(table)?;
                let changes = buffer.range(start, end);
                if start == [HISTORY] {
                    if let Some(last) = &buffer.last_dropped {
                        self.drop_history(&mut table, last)?;
                    }
                    append_history(
                        &mut table,
                        changes.filter_map(|(key, value)| Some((key, value.as_ref()?))),
                    )?;
                    continue;
                }
                for (key, value) in changes {
                    match value {
                        Some(value) => insert(&mut table, key, value, &mut scratch)?,
                        None => drop(table.remove(&key[..])?),
                    }
                }
            }
            let head = wire::encode(&(digest, checkpoint.map(Bytes::copy_from_slice)));
            insert(&mut transaction.open_table(HEAD)?, &[], &head, &mut scratch)?;
            Ok(transaction.commit()?)
        })?;
        // The log is compacted next, so the file must still be there.
        self.blocks.check_length()
    }

    /// Drops the rows up to and including `last`.
    fn drop_history(&self, table: &mut Table<'_>, last: &[u8]) -> Result<(), redb::Error> {
        table.retain_in(..=last, |_, _| false)?;
        // A block is stored under its last row, so the first remaining block can still hold dropped rows. Rewrite it without them.
        let first = table.first()?.map(|(key, value)| verified(key.value(), value.value(), &self.damage));
        let rows = first.map(|block| history_block::decode(&block?)).transpose()?.unwrap_or_default();
        append_history(table, rows.iter().filter(|(key, _)| **key > *last).map(|(key, value)| (key, value)))
    }

    fn run<T>(&self, work: impl FnOnce() -> Result<T, redb::Error>) -> io::Result<T> {
        work().map_err(|error| self.damage.explain(error))
    }
}

fn append_history<'a>(
    table: &mut Table<'_>,
    rows: impl Iterator<Item = (&'a RowKey, &'a Bytes)>,
) -> Result<(), redb::Error> {
    let mut rows = rows.peekable();
    let mut block = Vec::new();
    let mut scratch = Vec::new();
    let mut pending = Vec::new();
    let mut bytes = 0;
    while let Some((key, value)) = rows.next() {
        pending.push((key, value));
        bytes += history_block::ROW_BYTES + key.len() + value.len();
        if rows.peek().is_none_or(|(key, value)| bytes + 2 * key.len() + value.len() > HISTORY_BLOCK_BYTES) {
            history_block::encode(&pending, &mut block);
            insert(table, key, &block, &mut scratch)?;
            pending.clear();
            bytes = 0;
        }
    }
    Ok(())
}

fn insert(table: &mut Table<'_>, key: &[u8], value: &[u8], scratch: &mut Vec<u8>) -> redb::Result {
    scratch.clear();
    scratch.extend_from_slice(value);
    scratch.extend_from_slice(&checksum(key, value));
    table.insert(key, &scratch[..]).map(drop)
}

fn verified(key: &[u8], stored: &[u8], damage: &Damage) -> io::Result<Bytes> {
    verified_in_place(key, stored, damage).map(Bytes::copy_from_slice)
}

fn verified_in_place<'a>(key: &[u8], stored: &'a [u8], damage: &Damage) -> io::Result<&'a [u8]> {
    match stored.split_last_chunk() {
        Some((value, stored)) if *stored == checksum(key, value) => Ok(value),
        _ => Err(damage.report("a row fails its checksum")),
    }
}

fn checksum(key: &[u8], value: &[u8]) -> [u8; 4] {
    (rows::hash(key, value) as u32).to_le_bytes()
}

/// A read transaction.
struct Stored {
    tables: Vec<ReadOnlyTable<Raw, Raw>>,
    damage: Damage,
    _replaced: Arc<OnceLock<redb::Database>>,
}

impl Stored {
    fn row(
        &self,
        row: redb::Result<(AccessGuard<'_, Raw>, AccessGuard<'_, Raw>)>,
    ) -> io::Result<(RowKey, Bytes)> {
        let (key, value) = row.map_err(|error| self.damage.explain(error))?;
        Ok((key.value().into(), verified(key.value(), value.value(), &self.damage)?))
    }

    fn history(
        &self,
        table: &ReadOnlyTable<Raw, Raw>,
        start: Vec<u8>,
        end: Vec<u8>,
    ) -> redb::Result<Rows<'_>> {
        let rows = table.range(&start[..]..)?.flat_map(|block| {
            let (rows, error) = match self.row(block).and_then(|(_, block)| history_block::decode(&block)) {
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
        let table = &self.tables[TABLES[1..].partition_point(|(_, start, _)| start.first() <= key.first())];
        if key.starts_with(&[HISTORY]) {
            let found = table.range(key..).and_then(|mut blocks| blocks.next().transpose());
            let Some((last, block)) = found.map_err(|error| self.damage.explain(error))? else {
                return Ok(None);
            };
            let block = verified_in_place(last.value(), block.value(), &self.damage)?;
            return Ok(history_block::find(block, key)?.map(Bytes::copy_from_slice));
        }
        let stored = ReadableTable::get(table, key).map_err(|error| self.damage.explain(error))?;
        stored.map(|stored| verified(key, stored.value(), &self.damage)).transpose()
    }

    fn range(&self, start: &[u8], end: &[u8]) -> io::Result<Rows<'_>> {
        let mut parts = Vec::new();
        for (table, (_, first, bound)) in self.tables.iter().zip(TABLES) {
            if start.max(first) < end.min(bound) {
                let rows = if first == [HISTORY] {
                    self.history(table, start.to_vec(), end.to_vec())
                } else {
                    table.range(start..end).map(|rows| Box::new(rows.map(|row| self.row(row))) as Rows<'_>)
                };
                parts.push(rows.map_err(|error| self.damage.explain(error))?);
            }
        }
        Ok(Box::new(parts.into_iter().flatten()))
    }

    fn damage(&self) -> Option<&Damage> {
        Some(&self.damage)
    }
}

/// With the lengths, the checksum and redb's own fields, a block of several rows fits two pages.
const HISTORY_BLOCK_BYTES: usize = (8 << 10) - 32;
