//! The rows in redb's tables, in formats 2 to 4. Format 3 adds the [value log](super::value_log), and
//! format 4 extends its pointers.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::Sender;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use quorate_driver::parallel::{Sink, pipeline};
use redb::{ReadableDatabase, ReadableTable, TableError};

use super::blocks::{Blocks, Medium, SCAN_CACHE_BYTES, VERSION_3, VERSION_4};
use super::overlay::Overlay;
use super::row_block;
use super::stored::Stored;
use super::table::{Definition, ROW_TABLES, Table, insert, insert_blocks, verified};
use super::value_log::{KeyWriter, Position, SEGMENTS, VALUES};
use crate::store::buffer::Buffer;
use crate::store::damage::{Damage, WRONG_DIGEST};
use crate::store::rows::{self, END, HEADS, HISTORY, KEYS, VALUE_LOG};
use crate::store::view::{Rows, View};
use crate::types::wire;

/// The digest and the checkpoint, under the empty key, and from format 3 on the value log's position.
const HEAD: Definition = Definition::new("head");
const POSITION: &[u8] = b"values";

/// A place in a pass over the pages of all tables.
#[derive(Clone, Default)]
pub(super) struct Cursor {
    table: usize,
    key: Bytes,
}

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
        // An outdated header names pages that have been reused. They pass their checksums, but can fail
        // redb's assertions.
        let database = catch_unwind(AssertUnwindSafe(open))
            .map_err(|_| damage.report("redb panicked while it opened the file"))?;
        Ok(Self::new(database.map_err(|error| damage.explain(error))?, blocks, damage))
    }

    /// Opens the last commit with an empty cache, and keeps its own writes in memory. The file must not
    /// change meanwhile.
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

    /// Reads about `bytes` of the tables as a restart would, and returns where to go on. No write may be in
    /// progress.
    pub(super) fn reread(&self, start: &Cursor, bytes: usize) -> io::Result<Option<Cursor>> {
        let copy = Self::open_copy(self.blocks.clone(), false, None, &self.damage)?;
        copy.head()?;
        let next = copy.run(|| copy.read_pages(start, bytes))?;
        // Closing commits, which reads redb's own tables.
        drop(copy);
        self.damage.check()?;
        Ok(next)
    }

    /// Passing the rows is enough, because [`Blocks`] verifies each page that redb reads.
    fn read_pages(&self, start: &Cursor, bytes: usize) -> Result<Option<Cursor>, redb::Error> {
        let transaction = self.database.begin_read()?;
        let definitions = ROW_TABLES.iter().map(|table| table.definition).chain([VALUES, SEGMENTS]);
        let mut read = 0;
        for (number, definition) in definitions.enumerate().skip(start.table) {
            let table = match transaction.open_table(definition) {
                Err(TableError::TableDoesNotExist(_)) => continue,
                opened => opened?,
            };
            let first = if number == start.table { &start.key[..] } else { &[] };
            for row in table.range(first..)? {
                let (key, value) = row?;
                if read > bytes {
                    return Ok(Some(Cursor { table: number, key: Bytes::copy_from_slice(key.value()) }));
                }
                read += key.value().len() + value.value().len();
            }
        }
        Ok(None)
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
        let stored = self.run(|| Ok(self.database.begin_read()?.open_table(HEAD)?.get_owned(&[][..])?))?;
        let stored = stored.ok_or_else(|| self.damage.report("the checkpoint is missing"))?;
        rows::decode(verified(&[], stored.value(), &self.damage)?)
    }

    pub(super) fn view(&self) -> io::Result<Arc<dyn View>> {
        self.run(|| {
            let latency = Arc::clone(&self.blocks.latency);
            let replaced = Arc::clone(&self.replaced);
            let stored = Stored::new(&self.database.begin_read()?, latency, self.damage.clone(), replaced)?;
            Ok(Arc::new(stored) as Arc<dyn View>)
        })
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

    /// Writes ascending rows to a new file, and reads the next buffer of them meanwhile. Returns their
    /// digest.
    pub(super) fn fill(&self, rows: Rows<'_>) -> io::Result<u64> {
        let mut written = Ok(());
        let write = |(buffer, digest): (Buffer, u64)| {
            written = self.write(&buffer, digest, None);
            written.is_ok()
        };
        let digest = pipeline(|sink| read_buffers(rows, sink), write);
        written.and(digest)
    }

    pub(super) fn write(&self, buffer: &Buffer, digest: u64, checkpoint: Option<&[u8]>) -> io::Result<()> {
        self.run(|| {
            let mut transaction = self.database.begin_write()?;
            // Otherwise a restart after a crash would read the whole file. It also commits in two phases, as
            // `Blocks` needs.
            transaction.set_quick_repair(true);
            self.write_rows(&transaction, buffer)?;
            let head = wire::encode(&(digest, checkpoint.map(Bytes::copy_from_slice)));
            insert(&mut transaction.open_table(HEAD)?, &[], &head, &mut Vec::new())?;
            Ok(transaction.commit()?)
        })?;
        // The log is compacted next, so the file must still be there.
        self.blocks.check_length()
    }

    fn write_rows(&self, transaction: &redb::WriteTransaction, buffer: &Buffer) -> Result<(), redb::Error> {
        let mut scratch = Vec::new();
        for bounds in &ROW_TABLES {
            let mut table = transaction.open_table(bounds.definition)?;
            if bounds.is_history() {
                self.write_history(&mut table, buffer)?;
                continue;
            }
            let position = if bounds.has_keys() { self.position(transaction, buffer)? } else { None };
            if let Some(position) = position {
                // The first table already has the rows of this write.
                let has_heads = transaction.open_table(ROW_TABLES[0].definition)?.get(HEADS)?.is_some();
                // The header that names this commit also has the version, so no earlier release can meet a
                // pointer that it does not know.
                self.blocks.raise_version(if has_heads { VERSION_4 } else { VERSION_3 });
                let keys = KeyWriter::open(transaction, table, position, has_heads, &self.damage)?;
                let position = wire::encode(&write_keys(keys, buffer)?);
                insert(&mut transaction.open_table(HEAD)?, POSITION, &position, &mut scratch)?;
                continue;
            }
            for (key, value) in buffer.range(bounds.start, bounds.end) {
                match value {
                    Some(value) => insert(&mut table, key, value, &mut scratch)?,
                    None => drop(table.remove(&key[..])?),
                }
            }
        }
        Ok(())
    }

    /// Returns `None` while the file stays in format 2. The write that stores the row [`VALUE_LOG`] raises
    /// the format.
    fn position(
        &self,
        transaction: &redb::WriteTransaction,
        buffer: &Buffer,
    ) -> Result<Option<Position>, redb::Error> {
        if let Some(stored) = transaction.open_table(HEAD)?.get(POSITION)? {
            return Ok(Some(rows::decode(verified(POSITION, stored.value(), &self.damage)?)?));
        }
        Ok(buffer.get(VALUE_LOG).is_some().then(Position::default))
    }

    fn write_history(&self, table: &mut Table<'_>, buffer: &Buffer) -> Result<(), redb::Error> {
        if let Some(last) = &buffer.last_dropped {
            self.drop_history(table, last)?;
        }
        let changes = buffer.range(&[HISTORY], &[HISTORY + 1]);
        Ok(insert_blocks(table, changes.filter_map(|(key, value)| Some((key, value.as_ref()?))))?)
    }

    /// Drops the rows up to and including `last`.
    fn drop_history(&self, table: &mut Table<'_>, last: &[u8]) -> Result<(), redb::Error> {
        table.retain_in(..=last, |_, _| false)?;
        // A block is stored under its last row, so the first remaining block can still hold dropped rows.
        // Rewrite it without them.
        let first = table.first()?.map(|(key, value)| verified(key.value(), value.value(), &self.damage));
        let rows = first.map(|block| row_block::decode(&block?)).transpose()?.unwrap_or_default();
        Ok(insert_blocks(
            table,
            rows.iter().filter(|(key, _)| **key > *last).map(|(key, value)| (key, value)),
        )?)
    }

    fn run<T>(&self, work: impl FnOnce() -> Result<T, redb::Error>) -> io::Result<T> {
        work().map_err(|error| self.damage.explain(error))
    }
}

/// Passes on ascending rows a buffer at a time, each with the digest so far. Returns the last digest.
fn read_buffers(rows: Rows<'_>, sink: Sink<'_, (Buffer, u64)>) -> io::Result<u64> {
    let mut buffer = Vec::new();
    let mut buffered = 0;
    let mut digest = 0u64;
    let mut rows = rows.peekable();
    while let Some((key, value)) = rows.next().transpose()? {
        digest = digest.wrapping_add(rows::hash(&key, &value));
        buffered += key.len() + value.len() + 128;
        buffer.push((key, Some(value)));
        if buffered >= FILL_BYTES || rows.peek().is_none() {
            if !sink((Buffer::from_iter(std::mem::take(&mut buffer)), digest)) {
                break;
            }
            buffered = 0;
        }
    }
    Ok(digest)
}

/// Each write converts a part of a file that began in format 2, in proportion to its own size. So the
/// conversion delays no start, needs no second file, and continues after a crash.
fn write_keys(mut keys: KeyWriter<'_>, buffer: &Buffer) -> Result<Position, redb::Error> {
    let changes = || buffer.range(&[KEYS], &[KEYS + 1]);
    let bytes: usize = changes().map(|(key, value)| key.len() + value.as_ref().map_or(0, Bytes::len)).sum();
    keys.convert(CONVERSION_FACTOR * bytes)?;
    for (key, value) in changes() {
        keys.set(key, value.as_ref())?;
    }
    keys.finish()
}

/// A write converts this many bytes for each byte of its own keys and values.
const CONVERSION_FACTOR: usize = 2;
/// The size of each transaction that fills a new file. Two are in memory at a time.
const FILL_BYTES: usize = 16 << 20;
