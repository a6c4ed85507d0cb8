//! Reads and writes a snapshot as a stream, with one part in memory.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::{fmt, io};

use bytes::{Buf, Bytes};

use super::Files;
use crate::storage::streams::{Manifest, SnapshotFiles};
use crate::storage::{SnapshotMeta, StorageError};

/// A stored snapshot, opened for [`Applier::restore`](crate::engine::Applier::restore).
pub struct SnapshotReader {
    pub(crate) meta: SnapshotMeta,
    pub(super) parts: Option<Parts>,
    /// Where `buffer` ends.
    pub(super) offset: u64,
    pub(super) buffer: Bytes,
    pub(super) failure: Option<StorageError>,
}

/// A stream that is in use. Its files are not removed before this is dropped.
pub(super) struct Parts {
    pub(super) files: Arc<Files>,
    pub(super) manifest: Manifest,
}

impl Parts {
    pub(super) fn new(files: &Arc<Files>, manifest: Manifest) -> Self {
        files.lock().in_use.push(manifest.stream.clone());
        Self { files: Arc::clone(files), manifest }
    }

    pub(super) fn store(&self) -> Result<Arc<dyn SnapshotFiles>, StorageError> {
        if self.files.closed.load(Ordering::Relaxed) {
            return Err(StorageError::Failed("the node has stopped".to_owned()));
        }
        if !self.files.lock().in_use.contains(&self.manifest.stream) {
            return Err(StorageError::corruption("the snapshot belongs to a corrupt log"));
        }
        Ok(Arc::clone(&self.files.store))
    }
}

impl Drop for Parts {
    fn drop(&mut self) {
        let in_use = &mut self.files.lock().in_use;
        if let Some(at) = in_use.iter().position(|stream| *stream == self.manifest.stream) {
            in_use.remove(at);
        }
    }
}

impl SnapshotReader {
    #[cfg(feature = "driver")]
    pub(crate) fn duplicate(&self) -> Self {
        let parts = self.parts.as_ref().map(|parts| Parts::new(&parts.files, parts.manifest.clone()));
        Self {
            meta: self.meta.clone(),
            parts,
            offset: self.offset,
            buffer: self.buffer.clone(),
            failure: None,
        }
    }

    pub(crate) fn finish(self) -> Result<(), StorageError> {
        self.failure.map_or(Ok(()), Err)
    }
}

impl io::Read for SnapshotReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.buffer.is_empty() {
            if let Some(parts) = &self.parts {
                let read = parts.store().and_then(|store| parts.manifest.read(store.as_ref(), self.offset));
                self.buffer = read.map_err(|error| io::Error::other(self.failure.insert(error).clone()))?;
                self.offset += self.buffer.len() as u64;
            }
        }
        let count = into.len().min(self.buffer.len());
        self.buffer.copy_to_slice(&mut into[..count]);
        Ok(count)
    }
}

impl fmt::Debug for SnapshotReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotReader").field("last", &self.meta.last).finish_non_exhaustive()
    }
}

/// Runs the function that stores a part, and may wait afterwards.
pub(crate) type Pace = fn(&mut dyn FnMut() -> Result<(), StorageError>) -> Result<(), StorageError>;

/// Stores a part only when more bytes follow it, so a snapshot of one part stays in `buffer`.
pub(super) struct PartWriter {
    pub(super) parts: Parts,
    pub(super) part_bytes: usize,
    pub(super) pace: Pace,
    pub(super) buffer: Vec<u8>,
    pub(super) failure: Option<StorageError>,
}

impl PartWriter {
    pub(super) fn store_part(&mut self) -> Result<(), StorageError> {
        self.parts.manifest.append(self.parts.store()?.as_ref(), &self.buffer)?;
        self.buffer.clear();
        Ok(())
    }
}

impl io::Write for PartWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == self.part_bytes && !bytes.is_empty() {
            let stored = (self.pace)(&mut || self.store_part());
            stored.map_err(|error| io::Error::other(self.failure.insert(error).clone()))?;
        }
        let count = bytes.len().min(self.part_bytes - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
