//! The tables on disk: opening, writing in the background, and replacing the file.

pub(super) mod blocks;
mod files;
mod latency;
mod layout;
pub(crate) mod offline;
pub(super) mod overlay;
mod row_block;
mod stored;
mod table;
#[cfg(test)]
mod tests;
mod value_log;
mod writer;

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::RecvTimeoutError;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quorate_driver::parallel::pipeline;
use quorate_raft::state_machine::{Checkpoint, Flush};

use self::files::{Files, Format, Locked};
use self::layout::{Cursor, Redb};
use self::overlay::Overlay;
use self::writer::{Write, Writer, Written};
use super::buffer::Buffer;
use super::compat::format_1::Format1;
use super::damage::{Damage, WRONG_DIGEST};
use super::pacing::BUFFER_BYTES_MAX;
use super::rows::END;
use super::tables::{Database, Layer};
use super::view::{Rows, View};

/// Each write is durable, and runs on a thread of its own, so that applies do not wait for the disk.
///
/// The fields are dropped in order, and the transactions must end before the database.
pub(super) struct Disk {
    /// `None` until the next write, at first and after a failure. The mutex only makes it `Sync`.
    writer: Mutex<Option<Writer>>,
    /// The changes that the writer has yet to report, oldest first.
    unwritten: VecDeque<Arc<Buffer>>,
    /// The file's count of written bytes when the last write was started.
    written_before: u64,
    /// The unwritten changes over the file's rows.
    view: Arc<dyn View>,
    /// `None` if the file is too damaged to open.
    current: Option<Arc<Redb>>,
    /// The file that takes its place with the next write.
    restored: Option<Redb>,
    recheck: Option<Recheck>,
    /// Whether the file lacks the changes of a failed write, so that no later write may reach it.
    has_failed: bool,
    damage: Damage,
    cache_bytes: usize,
    files: Arc<Files>,
}

/// A pass over all rows after the scrub has found a bad page. The page may be free, and reading the rows
/// tells whether it is in use.
#[derive(Clone, Default)]
struct Recheck {
    next_row: Cursor,
    /// What the next step reads in addition, to keep up with the writes.
    extra_bytes: usize,
}

impl Disk {
    /// Also returns the digest. Corruption is no error here: the view reports it.
    pub(super) fn open(path: &Path, cache_bytes: usize) -> io::Result<(Self, u64)> {
        let files = Arc::new(Files::lock(path)?);
        let damage = Damage::of(path);
        let cache_bytes = cache_bytes / CACHE_SHARE;
        let view = Arc::new(Unopened(damage.clone()));
        let mut disk = Self {
            writer: Mutex::default(),
            unwritten: VecDeque::new(),
            written_before: 0,
            view,
            current: None,
            restored: None,
            recheck: None,
            has_failed: false,
            damage,
            cache_bytes,
            files,
        };
        match disk.load() {
            Err(error) if disk.damage.check().is_ok() => {
                disk.files.abandon();
                Err(error)
            }
            digest => Ok((disk, digest.unwrap_or(0))),
        }
    }

    pub(super) fn has_held_data(&self) -> bool {
        self.files.has_held_data()
    }

    fn load(&mut self) -> io::Result<u64> {
        let file = Locked::exclusive(&self.files.path)?;
        match file.format(self.files.was_marked, self.files.has_held_data(), &self.damage)? {
            Format::Empty => self.install(self.create()?, 0, None)?,
            Format::One => {
                let old = Format1::open(Overlay::new(file, None)?, &self.damage)?;
                let new = self.create()?;
                let digest = new.fill(old.rows(&[])?)?;
                self.install(new, digest, old.checkpoint.as_deref())?;
            }
            Format::Two => self.adopt(Redb::open(file, self.cache_bytes, &self.damage)?)?,
        }
        let (digest, checkpoint) = self.current()?.head()?;
        if checkpoint.is_some() {
            self.files.mark()?;
        }
        Ok(digest)
    }

    fn create(&self) -> io::Result<Redb> {
        Redb::open(self.files.create_partial()?, self.cache_bytes, &Damage::of(&self.files.path))
    }

    /// Takes the result of using the old file before a restore. Damage is no obstacle while the file can be
    /// kept under another name.
    fn check_replaceable(&self, used: io::Result<()>) -> io::Result<()> {
        if self.damage.check().is_ok() { used } else { self.files.name_for_damaged().map(drop) }
    }

    /// Completes a new file, and only then gives it the store's name.
    fn install(&mut self, new: Redb, digest: u64, checkpoint: Option<&[u8]>) -> io::Result<()> {
        new.write(&Buffer::default(), digest, checkpoint)?;
        self.files.install_partial(self.damage.check().is_err())?;
        self.adopt(new)
    }

    fn adopt(&mut self, new: Redb) -> io::Result<()> {
        self.view = new.view()?;
        self.damage = new.damage.clone();
        self.recheck = None;
        self.has_failed = false;
        if let Some(old) = self.current.replace(Arc::new(new)).and_then(Arc::into_inner) {
            old.close_after_views();
        }
        Ok(())
    }

    fn current(&self) -> io::Result<&Arc<Redb>> {
        self.current.as_ref().ok_or_else(|| self.damage.report(UNOPENED))
    }

    fn writer(&mut self) -> &mut Option<Writer> {
        self.writer.get_mut().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until at most `count` writes are left.
    fn wait_for_writes(&mut self, count: usize) -> io::Result<()> {
        while self.unwritten.len() > count {
            let written = self.writer().as_ref().and_then(|writer| writer.results.recv().ok());
            let written = written.unwrap_or_else(|| Err(writer::stopped(&self.damage)));
            drop(self.take_result(written)?);
        }
        Ok(())
    }

    /// Puts the later changes over the result of the oldest write, and returns the earlier view.
    fn take_result(&mut self, written: Written) -> io::Result<Arc<dyn View>> {
        let mut view = match written {
            Ok(view) => view,
            Err(error) => {
                // The node now stops or restores a snapshot. Until then, the view keeps the changes.
                *self.writer() = None;
                self.unwritten.clear();
                self.has_failed = true;
                return Err(error);
            }
        };
        self.unwritten.pop_front();
        for changes in &self.unwritten {
            view = Arc::new(Layer { changes: Arc::clone(changes), below: Some(view) });
        }
        Ok(std::mem::replace(&mut self.view, view))
    }
}

impl Database for Disk {
    fn view(&self) -> &Arc<dyn View> {
        &self.view
    }

    fn checkpoint(&self) -> io::Result<Option<Checkpoint>> {
        let (_, checkpoint) = self.current()?.head()?;
        checkpoint.map(|stored| Checkpoint::from_bytes(&stored)).transpose()
    }

    fn start_write(&mut self, changes: Buffer, digest: u64, checkpoint: &Checkpoint) -> io::Result<Flush> {
        let checkpoint = checkpoint.to_bytes();
        if let Some(restored) = self.restored.take() {
            debug_assert!(changes.range(&[], END).next().is_none(), "a commit follows a restore");
            debug_assert!(self.unwritten.is_empty(), "a restore waits for the writes");
            self.install(restored, digest, Some(&checkpoint))?;
            self.files.mark()?;
            return Ok(Flush::done());
        }
        self.wait_for_writes(WRITES_MAX - 1)?;
        if self.has_failed {
            return Err(writer::stopped(&self.damage));
        }
        if let Some(recheck) = &mut self.recheck {
            recheck.extra_bytes = BUFFER_BYTES_MAX;
        }
        self.written_before = self.current()?.blocks.written_bytes();
        let changes = Arc::new(changes);
        self.view = Arc::new(Layer { changes: Arc::clone(&changes), below: Some(Arc::clone(&self.view)) });
        let write =
            Write { file: Arc::clone(self.current()?), changes: Arc::clone(&changes), digest, checkpoint };
        let writer = match self.writer().take() {
            Some(writer) => writer,
            None => Writer::start(Arc::clone(&self.files))?,
        };
        let flush = self.writer().insert(writer).write(write);
        self.unwritten.push_back(changes);
        Ok(flush)
    }

    fn is_writing(&self) -> bool {
        !self.unwritten.is_empty()
    }

    fn finish_writes(&mut self) -> io::Result<()> {
        self.wait_for_writes(0)
    }

    fn written_bytes(&self) -> u64 {
        self.current
            .as_ref()
            .map_or(0, |file| file.blocks.written_bytes().saturating_sub(self.written_before))
    }

    fn poll(&mut self, wait: Duration) -> io::Result<()> {
        while self.is_writing() {
            let written = match self.writer().as_ref().map(|writer| writer.results.recv_timeout(wait)) {
                Some(Ok(written)) => written,
                Some(Err(RecvTimeoutError::Timeout)) => break,
                Some(Err(RecvTimeoutError::Disconnected)) | None => Err(writer::stopped(&self.damage)),
            };
            let earlier = self.take_result(written)?;
            if let Some(writer) = self.writer() {
                writer.free(earlier);
            }
        }
        Ok(())
    }

    fn replace(&mut self, rows: Rows<'_>) -> io::Result<u64> {
        self.restored = None;
        let finished = self.finish_writes();
        self.check_replaceable(finished)?;
        let new = self.create()?;
        // A damaged file is kept and counted, even if a restart has forgotten its damage. So another thread
        // verifies the old file while the new one fills.
        let mut verified = Ok(());
        let verify = |(): ()| {
            verified = self.current().and_then(|old| old.verify());
            true
        };
        let digest = pipeline(
            |start_verifying| {
                start_verifying(());
                new.fill(rows)
            },
            verify,
        )?;
        self.check_replaceable(verified)?;
        self.restored = Some(new);
        Ok(digest)
    }

    fn rewrite(&mut self) -> io::Result<io::Result<()>> {
        let (digest, checkpoint) = self.current()?.head()?;
        let copy = self.create().and_then(|new| match new.fill(self.view.range(&[], END)?)? {
            copied if copied == digest => Ok(new),
            _ => Err(self.damage.report(WRONG_DIGEST)),
        });
        match copy {
            Ok(new) => self.install(new, digest, checkpoint.as_deref()).map(Ok),
            Err(error) => Ok(self.files.remove_partial().and(Err(error))),
        }
    }

    fn diverged_backup_path(&self, index: u64) -> io::Result<PathBuf> {
        self.files.name_for_diverged(index)
    }

    fn scrub(&mut self, bytes: usize) -> io::Result<bool> {
        // An idle store has no commit that would free a buffer that it wrote because that was full.
        self.poll(Duration::ZERO)?;
        if let Some(Recheck { next_row, extra_bytes }) = self.recheck.clone() {
            self.finish_writes()?;
            let next_row = self.current()?.reread(&next_row, bytes.saturating_add(extra_bytes))?;
            self.recheck = next_row.map(|next_row| Recheck { next_row, extra_bytes: 0 });
        } else if self.current()?.blocks.scrub(bytes)? {
            if self.current()?.blocks.take_bad_page() {
                self.recheck = Some(Recheck::default());
            }
        } else {
            return Ok(false);
        }
        Ok(self.recheck.is_none())
    }
}

/// The view of a file that is too damaged to open.
struct Unopened(Damage);

impl View for Unopened {
    fn get(&self, _: &[u8]) -> io::Result<Option<Bytes>> {
        Err(self.report(UNOPENED))
    }

    fn range(&self, _: &[u8], _: &[u8]) -> io::Result<Rows<'_>> {
        Err(self.report(UNOPENED))
    }

    fn damage(&self) -> Option<&Damage> {
        Some(&self.0)
    }
}

/// A flush for Raft can queue behind the write of a full buffer.
const WRITES_MAX: usize = 2;
const UNOPENED: &str = "the file does not open";
/// Several threads fill the cache, and an allocator keeps what each has freed for that thread. With glibc,
/// the cache was measured to hold about three times its size. The operating system caches the same pages, so
/// a miss costs microseconds.
const CACHE_SHARE: usize = 8;
