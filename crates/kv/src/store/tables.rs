//! One ordered map of bytes: in memory, or a write buffer in front of a database.

use std::collections::btree_map::Entry;
use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_driver::parallel::run_on_threads;
use quorate_raft::state_machine::{Checkpoint, Flush, SnapshotWriter};

use super::buffer::Buffer;
use super::damage::{Damage, WRONG_DIGEST};
use super::pacing::{BUFFER_BYTES_MAX, admitted_bytes, buffer_size};
use super::row_key::RowKey;
use super::rows::{self, END, KEYS, Presence, RecordHead, SEPARATED_BYTES, ScannedHead};
use super::snapshot;
use super::view::{Rows, View};

/// Durable storage behind the buffer.
pub(super) trait Database: Send + Sync {
    /// The rows as of the last write.
    fn view(&self) -> &Arc<dyn View>;
    fn checkpoint(&self) -> io::Result<Option<Checkpoint>>;
    /// Starts to store the changes with their digest and checkpoint, atomically and after the earlier writes.
    /// The view has them at once.
    fn start_write(&mut self, changes: Buffer, digest: u64, checkpoint: &Checkpoint) -> io::Result<Flush>;
    /// Whether a write had not finished at the last [`poll`](Self::poll).
    fn is_writing(&self) -> bool;
    /// Waits until all writes are durable.
    fn finish_writes(&mut self) -> io::Result<()>;
    /// How many bytes have reached the disk since the last write was started.
    fn written_bytes(&self) -> u64;
    /// Frees the changes of each write that finishes within `wait`, or returns its error.
    fn poll(&mut self, wait: Duration) -> io::Result<()>;
    /// Replaces all rows, together with the next write. Returns their digest.
    fn replace(&mut self, rows: Rows<'_>) -> io::Result<u64>;
    /// Copies the rows of the last write, which must have finished, to a new file. After the inner error the
    /// old file stays in use.
    fn rewrite(&mut self) -> io::Result<io::Result<()>>;
    fn diverged_backup_path(&self, index: u64) -> io::Result<std::path::PathBuf>;
    /// Rereads about `bytes` of what a cache may hide from the view. Returns true at the end of a pass.
    fn scrub(&mut self, bytes: usize) -> io::Result<bool>;
}

#[derive(Default)]
pub(super) struct Tables {
    buffer: Buffer,
    /// The bytes that were set since the buffer was last written.
    buffered: usize,
    /// Whether the buffer fills faster than an earlier one is being written. The next commit waits for the
    /// disk.
    pub(super) must_wait: bool,
    pub(super) database: Option<Box<dyn Database>>,
    /// The current command's changes to the buffer, oldest first.
    undo: Vec<Undo>,
    /// The current command's rows for the history, in any order.
    appended: Vec<(RowKey, Bytes)>,
    /// The wrapping sum of the [hashes](rows::hash) of all rows.
    digest: u64,
    scrub: Scrub,
}

/// What it takes to reverse one change to the buffer.
struct Undo {
    key: RowKey,
    /// The buffer's earlier entry, if it had one.
    replaced: Option<Option<Bytes>>,
    /// What the change has added to the digest.
    added: u64,
}

/// A pass over the rows, which writes keep up to date.
#[derive(Default)]
struct Scrub {
    next: Vec<u8>,
    /// The digest of the rows before `next`.
    digest: u64,
    /// The bytes that were inserted ahead in the same table. The next step reads as many more, or it might
    /// never catch up.
    inserted: usize,
}

impl View for Tables {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        lookup(&self.buffer, self.view().map(Arc::as_ref), key)
    }

    fn range(&self, start: &[u8], end: &[u8]) -> io::Result<Rows<'_>> {
        merged(&self.buffer, self.view().map(Arc::as_ref), start, end, View::range, |value| Ok(value.clone()))
    }

    fn head(&self, key: &[u8]) -> io::Result<Option<RecordHead>> {
        lookup_head(&self.buffer, self.view().map(Arc::as_ref), key)
    }

    fn heads(&self, start: &[u8], end: &[u8]) -> io::Result<Rows<'_, ScannedHead>> {
        merged(&self.buffer, self.view().map(Arc::as_ref), start, end, View::heads, |value| {
            ScannedHead::of(value)
        })
    }

    fn presences(&self, start: &[u8], end: &[u8]) -> io::Result<Rows<'_, Presence>> {
        merged(&self.buffer, self.view().map(Arc::as_ref), start, end, View::presences, |value| {
            Presence::of(value)
        })
    }

    fn damage(&self) -> Option<&Damage> {
        self.view()?.damage()
    }

    fn read_threads(&self) -> usize {
        self.view().map_or(1, |view| view.read_threads())
    }
}

impl Tables {
    #[cfg(feature = "redb")]
    pub(super) fn on(database: impl Database + 'static, digest: u64) -> Self {
        Self { database: Some(Box::new(database)), digest, ..Self::default() }
    }

    pub(super) fn digest(&self) -> u64 {
        self.digest
    }

    /// While reads wait for the disk, loads some rows into the caches on several threads. The later reads
    /// meet any error again.
    pub(super) fn prefetch(&self, rows: impl FnOnce() -> Vec<RowKey>) {
        let threads = self.read_threads();
        if threads > 1 {
            run_on_threads(threads, rows(), |row| drop(self.get(&row)));
        }
    }

    pub(super) fn set(&mut self, key: RowKey, value: Option<Bytes>) -> io::Result<()> {
        if let Some(value) = value {
            return self.update(key, |_| Ok((value, ())));
        }
        let old = self.get(&key)?.map(|old| rows::hash(&key, &old));
        self.replace(key, old, None);
        Ok(())
    }

    /// Derives a row from its current value, with one search of the buffer. It must not be of the history.
    pub(super) fn update<T>(
        &mut self,
        key: RowKey,
        derive: impl FnOnce(Option<&[u8]>) -> io::Result<(Bytes, T)>,
    ) -> io::Result<T> {
        let entry = self.buffer.entry(key.clone());
        let stored = match (&entry, &self.database) {
            (Entry::Vacant(_), Some(database)) => database.view().get(&key)?,
            _ => None,
        };
        let old = if let Entry::Occupied(entry) = &entry { entry.get() } else { &stored };
        let (value, result) = derive(old.as_deref())?;
        let old = old.as_ref().map(|old| rows::hash(&key, old));
        let new = (rows::hash(&key, &value), value.len());
        let replaced = match entry {
            Entry::Occupied(mut entry) => Some(entry.insert(Some(value))),
            Entry::Vacant(entry) => {
                entry.insert(Some(value));
                None
            }
        };
        self.record(key, old, new, replaced);
        Ok(result)
    }

    /// Sets a row without a lookup. `old` must be its current [hash](rows::hash).
    pub(super) fn replace(&mut self, key: RowKey, old: Option<u64>, value: Option<Bytes>) {
        let new = value.as_ref().map_or((0, 0), |value| (rows::hash(&key, value), value.len()));
        let replaced = match (value, &self.database) {
            // Without a database, a deletion has no row to hide.
            (None, None) => self.buffer.remove(&key),
            (value, _) => self.buffer.insert(key.clone(), value),
        };
        self.record(key, old, new, replaced);
    }

    /// Accounts for a change of the buffer, from the row's old hash, and the hash and length of its new
    /// value.
    fn record(
        &mut self,
        key: RowKey,
        old: Option<u64>,
        (hash, length): (u64, usize),
        replaced: Option<Option<Bytes>>,
    ) {
        let added = hash.wrapping_sub(old.unwrap_or(0));
        let bytes = key.len() + length;
        self.add_to_digest(&key, added);
        if old.is_none() && key.first() == self.scrub.next.first() && *key >= *self.scrub.next {
            self.scrub.inserted = BUFFER_BYTES_MAX.min(self.scrub.inserted + bytes);
        }
        self.buffered = self.buffered.saturating_add(bytes + ROW_BYTES);
        self.undo.push(Undo { key, replaced, added });
    }

    /// Adds a row of the next revision to the history. It can be read after [`keep`](Self::keep).
    pub(super) fn append_history(&mut self, key: RowKey, value: Bytes) {
        self.appended.push((key, value));
    }

    /// Calls `visit` with the history's rows in `start..end`, until it returns false. Unlike
    /// [`range`](View::range) it clones no buffered value, whose first clone allocates.
    pub(super) fn visit_history(
        &self,
        start: &[u8],
        end: &[u8],
        mut visit: impl FnMut(&RowKey, &[u8]) -> io::Result<bool>,
    ) -> io::Result<()> {
        let end = end.max(start);
        if let Some(view) = self.view() {
            for row in view.range(start, end)? {
                let (key, value) = row?;
                if !self.buffer.has_dropped(&key) && !visit(&key, &value)? {
                    return Ok(());
                }
            }
        }
        for (key, value) in self.buffer.range(start, end) {
            if !visit(key, value.as_deref().unwrap_or_default())? {
                break;
            }
        }
        Ok(())
    }

    /// Drops the oldest rows of the history, given in order with their hashes. It cannot be undone.
    pub(super) fn drop_history(&mut self, mut dropped: Vec<(RowKey, u64)>) {
        for (key, hash) in &dropped {
            self.add_to_digest(key, hash.wrapping_neg());
            self.buffered = self.buffered.saturating_add(key.len() + ROW_BYTES);
        }
        if let Some((last, _)) = dropped.pop() {
            self.buffer.drop_history(last);
        }
    }

    fn add_to_digest(&mut self, key: &[u8], added: u64) {
        self.digest = self.digest.wrapping_add(added);
        if !self.scrub.next.is_empty() && *key < *self.scrub.next {
            self.scrub.digest = self.scrub.digest.wrapping_add(added);
        }
    }

    /// Makes the changes so far final.
    pub(super) fn keep(&mut self) {
        let mut appended = std::mem::take(&mut self.appended);
        appended.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        for (key, value) in appended.drain(..) {
            self.replace(key, None, Some(value));
        }
        appended.shrink_to(128);
        self.appended = appended;
        self.undo.clear();
        self.undo.shrink_to(1024);
    }

    /// Takes back the changes since [`keep`](Self::keep).
    pub(super) fn undo(&mut self) {
        self.appended.clear();
        while let Some(Undo { key, replaced, added }) = self.undo.pop() {
            self.add_to_digest(&key, added.wrapping_neg());
            match replaced {
                Some(value) => self.buffer.insert(key, value),
                None => self.buffer.remove(&key),
            };
        }
    }

    /// Raft's log can replay what is only in the buffer, so a commit writes the buffer only once that is
    /// full.
    ///
    /// While the disk is slower than the commands, each commit waits for a small part of the write in
    /// progress.
    pub(super) fn commit(&mut self, checkpoint: &Checkpoint, data_bytes: u64) -> io::Result<()> {
        let Some(database) = &mut self.database else { return Ok(()) };
        database.poll(Duration::ZERO)?;
        let size = buffer_size(data_bytes);
        let may_block = std::mem::take(&mut self.must_wait);
        while database.is_writing() && self.buffered > admitted_bytes(size, database.written_bytes()) {
            if !may_block {
                // This commit may be running on a thread that must not block.
                self.must_wait = true;
                return Ok(());
            }
            database.poll(PROGRESS_INTERVAL)?;
        }
        if database.is_writing() || self.buffered < size {
            return Ok(());
        }
        // A later commit or flush reports a failure.
        self.start_flush(checkpoint).map(drop)
    }

    /// Starts to write the buffer.
    pub(super) fn start_flush(&mut self, checkpoint: &Checkpoint) -> io::Result<Flush> {
        let Some(database) = &mut self.database else { return Ok(Flush::done()) };
        self.buffered = 0;
        self.must_wait = false;
        database.start_write(std::mem::take(&mut self.buffer), self.digest, checkpoint)
    }

    /// Writes the buffer, and waits until it is durable.
    pub(super) fn sync(&mut self, checkpoint: &Checkpoint) -> io::Result<()> {
        drop(self.start_flush(checkpoint)?);
        self.database.as_mut().map_or(Ok(()), |database| database.finish_writes())
    }

    /// Recomputes the digest over about `bytes` more, then lets the database scrub. Returns true at the end
    /// of both.
    pub(super) fn scrub(&mut self, bytes: usize) -> io::Result<bool> {
        if self.scrub.next == END {
            let is_done = self.database.as_mut().map_or(Ok(true), |database| database.scrub(bytes))?;
            if is_done {
                self.scrub = Scrub::default();
            }
            return Ok(is_done);
        }
        let mut inserted = self.scrub.inserted;
        let mut left = bytes.max(1);
        let mut scrub = Scrub { next: END.to_vec(), digest: self.scrub.digest, inserted: 0 };
        for row in self.range(&self.scrub.next, END)? {
            let (key, value) = row?;
            if left == 0 {
                scrub.next = key.to_vec();
                break;
            }
            scrub.digest = scrub.digest.wrapping_add(rows::hash(&key, &value));
            if inserted > 0 {
                inserted = inserted.saturating_sub(key.len() + value.len());
            } else {
                left = left.saturating_sub(self.scrub_cost(&key, &value));
            }
        }
        if scrub.next == END && scrub.digest != self.digest {
            return Err(self.report(WRONG_DIGEST));
        }
        self.scrub = scrub;
        Ok(false)
    }

    /// The bytes that a row counts for in a step of the scrub, for which the applies wait. Each value in the
    /// value log takes a random read, so it counts as a page while reads wait for the disk.
    fn scrub_cost(&self, key: &[u8], value: &[u8]) -> usize {
        let is_separated = key.starts_with(&[KEYS]) && SEPARATED_BYTES.contains(&value.len());
        if is_separated && self.read_threads() > 1 { PAGE_BYTES } else { key.len() + value.len() }
    }

    pub(super) fn snapshot(&self) -> SnapshotWriter {
        self.snapshot_with(snapshot::History::Whole)
    }

    pub(super) fn snapshot_with(&self, history: snapshot::History) -> SnapshotWriter {
        let view = Layer { changes: Arc::new(self.buffer.clone()), below: self.view().cloned() };
        let digest = self.digest;
        // In memory, a batch shares its values with the rows, so it can be large.
        let batch_bytes = if view.below.is_some() { 2 << 20 } else { 128 << 20 };
        SnapshotWriter::new(move |out| snapshot::write(&view, digest, history, batch_bytes, out))
    }

    /// With a database, the rows can be read only after the next commit.
    pub(super) fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let rows = snapshot::read(snapshot)?;
        let mut new = Self::default();
        match &mut self.database {
            Some(database) => new.digest = database.replace(rows)?,
            None => {
                self.buffer = Buffer::default();
                let mut add = |(key, value): (RowKey, Bytes)| {
                    new.digest = new.digest.wrapping_add(rows::hash(&key, &value));
                    (key, Some(value))
                };
                new.buffer = rows.map(|row| row.map(&mut add)).collect::<io::Result<_>>()?;
            }
        }
        *self = Self { database: self.database.take(), ..new };
        Ok(())
    }

    fn view(&self) -> Option<&Arc<dyn View>> {
        self.database.as_ref().map(|database| database.view())
    }
}

/// A frozen buffer over the rows that preceded it.
pub(super) struct Layer {
    pub(super) changes: Arc<Buffer>,
    pub(super) below: Option<Arc<dyn View>>,
}

impl View for Layer {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        lookup(&self.changes, self.below.as_deref(), key)
    }

    fn range(&self, start: &[u8], end: &[u8]) -> io::Result<Rows<'_>> {
        merged(&self.changes, self.below.as_deref(), start, end, View::range, |value| Ok(value.clone()))
    }

    fn head(&self, key: &[u8]) -> io::Result<Option<RecordHead>> {
        lookup_head(&self.changes, self.below.as_deref(), key)
    }

    fn heads(&self, start: &[u8], end: &[u8]) -> io::Result<Rows<'_, ScannedHead>> {
        merged(&self.changes, self.below.as_deref(), start, end, View::heads, |value| ScannedHead::of(value))
    }

    fn presences(&self, start: &[u8], end: &[u8]) -> io::Result<Rows<'_, Presence>> {
        merged(&self.changes, self.below.as_deref(), start, end, View::presences, |value| Presence::of(value))
    }

    fn damage(&self) -> Option<&Damage> {
        self.below.as_ref()?.damage()
    }

    fn read_threads(&self) -> usize {
        self.below.as_ref().map_or(1, |below| below.read_threads())
    }
}

fn lookup(buffer: &Buffer, view: Option<&dyn View>, key: &[u8]) -> io::Result<Option<Bytes>> {
    match (buffer.get(key), view) {
        (None, Some(view)) => view.get(key),
        (buffered, _) => Ok(buffered.flatten().cloned()),
    }
}

fn lookup_head(buffer: &Buffer, view: Option<&dyn View>, key: &[u8]) -> io::Result<Option<RecordHead>> {
    match (buffer.get(key), view) {
        (None, Some(view)) => view.head(key),
        (buffered, _) => buffered.flatten().map(|record| RecordHead::decode(record)).transpose(),
    }
}

/// Merges the rows of `buffer` and `view` in order. The buffer's row wins for a key that both have.
///
/// `read` lists the view's rows, and `convert` gives a buffered value the same form.
fn merged<'a, T: 'a>(
    buffer: &'a Buffer,
    view: Option<&'a dyn View>,
    start: &[u8],
    end: &[u8],
    read: impl FnOnce(&'a (dyn View + 'a), &[u8], &[u8]) -> io::Result<Rows<'a, T>>,
    convert: impl Fn(&Bytes) -> io::Result<T> + 'a,
) -> io::Result<Rows<'a, T>> {
    let end = end.max(start);
    let mut buffered = buffer.range(start, end).peekable();
    let stored = view.map(|view| read(view, start, end)).transpose()?;
    let is_kept = |row: &io::Result<(RowKey, T)>| !row.as_ref().is_ok_and(|(key, _)| buffer.has_dropped(key));
    let mut stored = stored.into_iter().flatten().filter(is_kept).peekable();
    Ok(Box::new(std::iter::from_fn(move || {
        loop {
            let (key, value) = match (buffered.peek(), stored.peek()) {
                (None, _) | (_, Some(Err(_))) => return stored.next(),
                (Some((key, _)), Some(Ok((other, _)))) if other < *key => return stored.next(),
                _ => buffered.next()?,
            };
            stored.next_if(|row| row.as_ref().is_ok_and(|(other, _)| other == key));
            if let Some(value) = value {
                return Some(convert(value).map(|value| (key.clone(), value)));
            }
        }
    })))
}

/// What a change counts for in the buffer, beyond its bytes.
const ROW_BYTES: usize = 64;
const PAGE_BYTES: usize = 4096;
/// How often a waiting commit looks at the progress of the disk.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(1);
