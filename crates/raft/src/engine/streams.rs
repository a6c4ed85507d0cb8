//! Snapshots as streams of parts. The log's storage then holds only a marker in place of the data.

mod files;
mod io;

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use quorate_core::{BootId, Fingerprint, NodeId};

use self::files::{Files, State, UnsentPart};
use self::io::Parts;
pub use self::io::SnapshotReader;
pub(crate) use self::io::{PartSink, Splitter};
use crate::engine::tasks::{Completion, Download, Task};
use crate::engine::{ApplyError, Input, SnapshotDone, SnapshotTask, SnapshotView};
use crate::storage::streams::{self, IN_DATABASE, IN_FILES, Manifest, SnapshotFiles, is_marker};
use crate::storage::{Damage, Snapshot, SnapshotMeta, Storage, StorageError};
use crate::types::entry::{EntryId, Index};
use crate::types::error::Misconfiguration;
use crate::types::state_machine::Unencodable;

/// Writes, sends, receives and removes a node's snapshots, for a driver. Get it from
/// [`Engine::new`](crate::engine::Engine::new). Clones share their state.
///
/// Without [`Storage::snapshot_files`], a snapshot is one value in memory. The methods
/// block.
#[derive(Clone)]
pub struct Snapshots {
    files: Option<Arc<Files>>,
    boot: BootId,
    part_bytes: usize,
}

impl Snapshots {
    pub(crate) fn new(store: Option<Arc<dyn SnapshotFiles>>, boot: BootId, part_bytes: usize) -> Self {
        let files = store.map(|store| {
            Arc::new(Files { store, closed: false.into(), written: 0.into(), state: Mutex::default() })
        });
        Self { files, boot, part_bytes }
    }

    /// Serializes a view, and returns the input that reports it. It may run beside all other work.
    ///
    /// # Errors
    ///
    /// [`ApplyError`] if the storage or the state machine fails.
    pub fn write(&self, view: SnapshotView) -> Result<Input, ApplyError> {
        self.write_with(view, |splitter, store| splitter.run(store))
    }

    /// Like [`write`](Self::write), but `split` decides where and when the parts before the last are stored.
    pub(crate) fn write_with(
        &self,
        view: SnapshotView,
        split: impl FnOnce(Splitter, PartSink<'_>) -> std::io::Result<Vec<u8>>,
    ) -> Result<Input, ApplyError> {
        let files = self.files_for(&view);
        let SnapshotView { last, writer, .. } = view;
        let inline = |data: Bytes| done(Completion::Taken { last, bytes: data.len() as u64, data });
        let Some(files) = files else {
            return writer.into_bytes().map(inline).or_else(writer_failed);
        };
        // A snapshot that is written again must not overwrite the parts that the old manifest names.
        let name = self.boot.get() ^ files.written.fetch_add(1, Ordering::Relaxed).rotate_right(16);
        let mut parts = Parts::new(files, Manifest::new(format!("w{name:x}.{:x}", last.index)));
        let mut stored = Ok(());
        let written = split(Splitter { writer, part_bytes: self.part_bytes }, &mut |part| {
            stored = parts.append(&part);
            stored.is_ok()
        });
        // A storage failure is the cause of the writer's error, and must not pass if the writer ignored it.
        stored?;
        let last_part = match written {
            Ok(part) => part,
            Err(error) => return writer_failed(error),
        };
        if parts.manifest.len() == 0 {
            return Ok(inline(last_part.into()));
        }
        parts.append(&last_part)?;
        parts.manifest.save(parts.store()?.as_ref(), last)?;
        files.lock().is_empty = false;
        Ok(done(Completion::Taken { last, data: IN_FILES, bytes: parts.manifest.len() }))
    }

    /// Whether [`write`](Self::write) has nothing to serialize or store.
    #[cfg(feature = "driver")]
    pub(crate) fn is_ready(&self, view: &SnapshotView) -> bool {
        view.writer.serialized().is_some() && self.files_for(view).is_none()
    }

    #[cfg(feature = "driver")]
    pub(crate) fn files(&self) -> Option<&dyn SnapshotFiles> {
        self.files.as_ref().map(|files| &*files.store)
    }

    fn files_for(&self, view: &SnapshotView) -> Option<&Arc<Files>> {
        let is_small = view.writer.serialized().is_some_and(|bytes| bytes.len() <= self.part_bytes);
        if view.is_framed && !is_small { self.files.as_ref() } else { None }
    }

    /// Opens the snapshot for [`Output::Restore`](crate::engine::Output::Restore). Call it in order with the writes.
    ///
    /// # Errors
    ///
    /// [`ApplyError`] if the snapshot is missing or damaged, or if it was left to a database that is now
    /// gone.
    pub fn open(&self, meta: SnapshotMeta, storage: &mut dyn Storage) -> Result<SnapshotReader, ApplyError> {
        let (meta, parts, buffer) = match self.manifest(meta.last)? {
            Some((files, manifest)) => (meta, Some(Parts::new(files, manifest)), Bytes::new()),
            None => {
                let lost = Misconfiguration::StateMachineLost { needed: meta.last };
                let Snapshot { meta, data } = whole(storage, meta.last)?.ok_or(lost)?;
                (meta, None, data)
            }
        };
        Ok(SnapshotReader { meta, parts, offset: 0, buffer, failure: None })
    }

    /// Carries out a task, in order with the writes, and returns the input that reports it.
    ///
    /// # Errors
    ///
    /// The storage's error.
    pub fn run(&self, task: SnapshotTask, storage: &mut dyn Storage) -> Result<Option<Input>, StorageError> {
        match (task.0, &self.files) {
            (Task::Load { to, meta, offset, max_bytes }, _) => {
                let index = meta.last.index;
                self.load(storage, to, meta, offset, max_bytes)
                    .map(Some)
                    .or_else(|error| rewrite(index, error))
            }
            (Task::Store { download, offset, data }, Some(files)) => {
                store(files, download, offset, &data).map(Some)
            }
            (Task::Sweep(floor), Some(files)) => sweep(files, floor).or_else(|error| rewrite(floor, error)),
            (Task::Remove, Some(files)) => remove(files),
            (Task::BackUpState, _) => Ok(Some(done(Completion::BackedUp(true)))),
            (Task::Heal(_) | Task::KeepState, _) | (_, None) => Ok(None),
        }
    }

    /// Makes a running [`write`](Self::write) or restore fail at its next part, so that a node can stop
    /// quickly.
    pub fn close(&self) {
        if let Some(files) = &self.files {
            files.closed.store(true, Ordering::Relaxed);
        }
    }

    /// Forgets the files, which are about to be set aside. A running write or restore fails at its next part.
    #[cfg(feature = "driver")]
    pub(crate) fn forget(&self) {
        if let Some(files) = &self.files {
            *files.lock() = State::default();
        }
    }

    /// A manifest is written after all its parts, so one that exists is valid for its entry.
    fn manifest(&self, last: EntryId) -> Result<Option<(&Arc<Files>, Manifest)>, StorageError> {
        let Some(files) = &self.files else { return Ok(None) };
        Ok(Manifest::load(files.store.as_ref(), last)?.map(|manifest| (files, manifest)))
    }

    fn load(
        &self,
        storage: &mut dyn Storage,
        to: NodeId,
        meta: SnapshotMeta,
        offset: u64,
        max_bytes: usize,
    ) -> Result<Input, StorageError> {
        let Some((files, manifest)) = self.manifest(meta.last)? else {
            let Some(Snapshot { meta, data }) = whole(storage, meta.last)? else {
                return Ok(done(Completion::NoData(to)));
            };
            let total = data.len() as u64;
            let offset = offset.min(data.len() as u64);
            let mut data = data.slice(offset as usize..);
            data.truncate(max_bytes);
            return Ok(Completion::Loaded { to, meta, total, offset, data }.into());
        };
        let cached = files.lock().sending.remove(&to);
        let mut rest = match cached {
            Some(part) if part.last == meta.last && part.offset == offset => part.rest,
            _ => manifest.read(files.store.as_ref(), offset)?,
        };
        let data = rest.split_to(max_bytes.min(rest.len()));
        if !rest.is_empty() {
            let part = UnsentPart { last: meta.last, offset: offset + data.len() as u64, rest };
            files.lock().sending.insert(to, part);
        }
        Ok(Completion::Loaded { to, meta, total: manifest.len(), offset, data }.into())
    }
}

/// The snapshot that the log's storage holds in one piece. `None` if the state machine's database stands in
/// for it.
fn whole(storage: &mut dyn Storage, last: EntryId) -> Result<Option<Snapshot>, StorageError> {
    match storage.snapshot()? {
        Some(stored) if stored.meta.last.index >= last.index && !is_marker(&stored, &IN_FILES) => {
            Ok(Some(stored).filter(|stored| !is_marker(stored, &IN_DATABASE)))
        }
        _ => Err(StorageError::corruption(format!("the snapshot at {last} is missing"))),
    }
}

/// Stores a part of a leader's snapshot. The stream is named after the download, so a restart finds the
/// earlier parts.
fn store(files: &Files, download: Download, offset: u64, data: &[u8]) -> Result<Input, StorageError> {
    let mut hash = Fingerprint::default();
    (download.term, download.last, download.total).hash(&mut hash);
    let store = files.store.as_ref();
    let stream = format!("r{:x}", hash.finish());
    let known = {
        let mut state = files.lock();
        state.is_empty = false;
        state.garbage.retain(|name| !streams::is_part_of(name, &stream));
        state.download.take().map(|(_, manifest)| manifest).filter(|manifest| manifest.stream == stream)
    };
    let mut manifest = match known {
        Some(manifest) => manifest,
        None => Manifest::resume(store, stream)?,
    };
    if offset == manifest.len() && !data.is_empty() {
        manifest.append(store, data)?;
    }
    let stored = manifest.len();
    if stored == download.total {
        manifest.save(store, download.last)?;
    } else {
        files.lock().download = Some((download.last, manifest));
    }
    Ok(done(Completion::Stored(download, stored)))
}

/// Finds the files that no snapshot from index `floor` on needs.
fn sweep(files: &Files, floor: Index) -> Result<Option<Input>, StorageError> {
    // The lock keeps a writer from finishing between the listing and the look at the streams in use.
    let mut state = files.lock();
    if state.is_empty {
        return Ok(None);
    }
    let names = files.store.list()?;
    let was_removing = !state.garbage.is_empty();
    state.is_empty = names.is_empty();
    state.sweeps_behind = if was_removing { state.sweeps_behind + 1 } else { 0 };
    state.sending.clear();
    state.download.take_if(|(last, _)| last.index <= floor);
    let used = state.in_use.iter().chain(state.download.iter().map(|(_, manifest)| &manifest.stream));
    state.garbage = streams::garbage(files.store.as_ref(), names, floor, used.cloned().collect())?;
    // A restart forgets the count. Unless removal is behind, only an old and an interrupted snapshot are
    // left.
    let extra = streams::count_streams(&state.garbage).saturating_sub(2);
    state.sweeps_behind = state.sweeps_behind.max(extra.try_into().unwrap_or(u32::MAX));
    Ok((!was_removing && !state.garbage.is_empty()).then(|| done(Completion::Garbage)))
}

/// Each removal costs a sync, so the log's writes get a turn between them. If snapshots are written faster
/// than that, each turn removes more.
fn remove(files: &Files) -> Result<Option<Input>, StorageError> {
    let count = 2usize.saturating_pow(files.lock().sweeps_behind);
    for _ in 0..count {
        let Some(name) = files.lock().garbage.pop() else { return Ok(None) };
        files.store.remove(&name)?;
    }
    Ok((!files.lock().garbage.is_empty()).then(|| done(Completion::Garbage)))
}

/// The state machine still has what a corrupt snapshot held, so the node writes another.
fn rewrite(index: Index, error: StorageError) -> Result<Option<Input>, StorageError> {
    match error.corrupt_data() {
        Some(cause) => Ok(Some(Damage::Snapshot(index, cause.to_owned()).into())),
        None => Err(error),
    }
}

fn writer_failed(error: std::io::Error) -> Result<Input, ApplyError> {
    match error.downcast::<Unencodable>() {
        Ok(Unencodable(reason)) => Ok(done(Completion::Failed(reason))),
        Err(error) => Err(ApplyError::database(error)),
    }
}

fn done(completion: Completion) -> Input {
    Input::Snapshot(SnapshotDone(completion))
}

impl fmt::Debug for Snapshots {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshots").field("streams", &self.files.is_some()).finish_non_exhaustive()
    }
}
