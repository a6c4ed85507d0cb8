//! Reads and writes a snapshot as a stream, a part at a time.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::{fmt, io};

use bytes::{Buf, Bytes};

use super::files::Files;
use crate::storage::streams::{Manifest, SnapshotFiles};
use crate::storage::{SnapshotMeta, StorageError};
use crate::types::state_machine::SnapshotWriter;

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

    pub(super) fn append(&mut self, part: &[u8]) -> Result<(), StorageError> {
        let store = self.store()?;
        self.manifest.append(store.as_ref(), part)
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

/// Takes a part, and returns whether it takes more.
pub(crate) type PartSink<'a> = &'a mut (dyn FnMut(Vec<u8>) -> bool + Send);

/// Cuts a view's bytes into parts.
pub(crate) struct Splitter {
    pub(super) writer: SnapshotWriter,
    pub(super) part_bytes: usize,
}

impl Splitter {
    /// Serializes the view. Passes each part other than the last to `sink`, and returns the last.
    pub(crate) fn run(self, sink: &mut dyn FnMut(Vec<u8>) -> bool) -> io::Result<Vec<u8>> {
        let mut out = PartWriter { sink, part_bytes: self.part_bytes, buffer: Vec::new(), is_refused: false };
        self.writer.write_to(&mut out)?;
        Ok(out.buffer)
    }
}

/// Passes a part on only when more bytes follow it, so the last stays in `buffer`.
struct PartWriter<'a> {
    sink: &'a mut dyn FnMut(Vec<u8>) -> bool,
    part_bytes: usize,
    buffer: Vec<u8>,
    is_refused: bool,
}

impl io::Write for PartWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == self.part_bytes && !bytes.is_empty() && !self.is_refused {
            self.is_refused = !(self.sink)(std::mem::take(&mut self.buffer));
            self.buffer.reserve_exact(self.part_bytes);
        }
        if self.is_refused {
            return Err(io::Error::other("a part of the snapshot was not stored"));
        }
        let count = bytes.len().min(self.part_bytes - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
