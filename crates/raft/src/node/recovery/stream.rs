//! Backup files in bounded memory.

use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_core::internal::fs::NewFile;

use super::backup::{Backup, CHECKSUM_MISMATCH, MAGIC, NOT_A_BACKUP, fill};
use super::error::{BackupError, RecoveryError};
use crate::engine::SnapshotView;
use crate::storage::{Storage, import};
use crate::types::entry::EntryId;
use crate::types::error::ReadError;
use crate::types::identity::Instance;

impl Backup {
    /// Restores a backup file as [`load`](Self::load) and [`restore`](Self::restore) do, and returns the last
    /// entry that it includes.
    ///
    /// With a storage that has [`snapshot_files`](Storage::snapshot_files), such as `Log`, it holds about 8
    /// MiB in memory. The storage stays empty until the whole file is verified. If the call is interrupted,
    /// no node starts on it until the call is repeated: [`RecoveryError::NotEmpty`] then means that it had
    /// finished.
    ///
    /// # Errors
    ///
    /// As for `load` and `restore`.
    pub fn restore_file(
        path: impl AsRef<Path>,
        storage: impl Storage,
        node: impl Into<NodeId>,
    ) -> Result<EntryId, RecoveryError> {
        restore_file(path.as_ref(), storage, node.into(), &|_| ())
    }
}

/// [`Backup::restore_file`], which gives `progress` the size of each piece that it reads.
pub fn restore_file(
    path: &Path,
    storage: impl Storage,
    node: NodeId,
    progress: &dyn Fn(u64),
) -> Result<EntryId, RecoveryError> {
    let mut chunks = Chunks::open(path, progress)?;
    fill(storage, node, |files| {
        let head = match Backup::decode(chunks.read()?) {
            Ok(head) => head,
            // Damage is the likelier cause.
            Err(unknown) => return Err(chunks.find_map(Result::err).unwrap_or(unknown)),
        };
        let Backup { last, lineage, service, data } = head;
        let is_whole = chunks.is_verified;
        let parts = std::iter::once(Ok(data)).chain(chunks);
        let data = match files {
            Some(files) if !is_whole => import::store(files, last, parts)?,
            _ => parts.collect::<Result<Vec<_>, _>>()?.concat().into(),
        };
        Ok(Backup { last, lineage, service, data })
    })
}

/// Reads a file without its checksum. The last chunk is an error if the checksum does not match.
pub(super) struct Chunks<'a> {
    file: File,
    path: &'a Path,
    progress: &'a dyn Fn(u64),
    /// The last four bytes read, which may be the checksum. Empty at the start.
    held: Vec<u8>,
    checksum: u32,
    is_verified: bool,
}

impl<'a> Chunks<'a> {
    pub(super) fn open(path: &'a Path, progress: &'a dyn Fn(u64)) -> Result<Self, RecoveryError> {
        let file = File::open(path).map_err(|source| RecoveryError::File { path: path.into(), source })?;
        Ok(Self { file, path, progress, held: Vec::new(), checksum: 0, is_verified: false })
    }

    pub(super) fn read(&mut self) -> Result<Bytes, RecoveryError> {
        let mut chunk = Vec::with_capacity(self.held.len() + PART_BYTES);
        chunk.extend_from_slice(&self.held);
        let count = (&self.file).take(PART_BYTES as u64).read_to_end(&mut chunk);
        let count = count.map_err(|source| RecoveryError::File { path: self.path.into(), source })?;
        (self.progress)(count as u64);
        let is_first = self.held.is_empty();
        self.held = chunk.split_off(chunk.len().saturating_sub(size_of::<u32>()));
        if is_first && !chunk.starts_with(MAGIC) {
            return Err(NOT_A_BACKUP);
        }
        self.checksum = crc32c::crc32c_append(self.checksum, &chunk);
        if count < PART_BYTES {
            if self.held != self.checksum.to_le_bytes() {
                return Err(CHECKSUM_MISMATCH);
            }
            self.is_verified = true;
        }
        Ok(chunk.into())
    }
}

impl Iterator for Chunks<'_> {
    type Item = Result<Bytes, RecoveryError>;

    fn next(&mut self) -> Option<Self::Item> {
        (!self.is_verified).then(|| self.read())
    }
}

/// Serializes a view into a new backup file. It gives up once `is_wanted` returns false.
pub(crate) fn write_file(
    path: &Path,
    lineage: &[Instance],
    view: SnapshotView,
    is_wanted: &dyn Fn() -> bool,
) -> Result<EntryId, BackupError> {
    write_named_file(path, lineage, None, view, is_wanted)
}

/// Like [`write_file`], for a backup that may name its service.
pub(crate) fn write_named_file(
    path: &Path,
    lineage: &[Instance],
    service: Option<&str>,
    view: SnapshotView,
    is_wanted: &dyn Fn() -> bool,
) -> Result<EntryId, BackupError> {
    let failed = |source| BackupError::File { path: path.into(), source };
    let new = NewFile::create(path).map_err(failed)?;
    let last = view.last;
    write_checksummed(&mut &new.file, lineage, service, view, is_wanted, &failed)?;
    new.finish().map_err(failed)?;
    Ok(last)
}

/// Writes the contents of a backup file.
pub(crate) fn write_backup(out: &mut dyn Write, lineage: &[Instance], view: SnapshotView) -> io::Result<()> {
    let failed = |source| BackupError::File { path: PathBuf::new(), source };
    write_checksummed(out, lineage, None, view, &|| true, &failed).map_err(|error| match error {
        BackupError::File { source, .. } => source,
        error => io::Error::other(error),
    })
}

/// `failed` describes an error of `file`.
fn write_checksummed(
    file: &mut dyn Write,
    lineage: &[Instance],
    service: Option<&str>,
    view: SnapshotView,
    is_wanted: &dyn Fn() -> bool,
    failed: &dyn Fn(io::Error) -> BackupError,
) -> Result<(), BackupError> {
    let output = Output { file, checksum: 0, is_wanted, failure: None };
    let mut out = BufWriter::with_capacity(BUFFER_BYTES, output);
    let written = out
        .write_all(&Backup::header(view.last, lineage, service))
        .and_then(|()| view.writer.write_to(&mut out))
        .and_then(|()| out.flush());
    let (Output { file, checksum, failure, .. }, _) = out.into_parts();
    // The file's failure is the cause of the state machine's error, and must not pass if that ignored it.
    match failure {
        Some(Failure::File(error)) => return Err(failed(error)),
        Some(Failure::Cancelled) => return Err(ReadError::Stopped.into()),
        None => {}
    }
    written.map_err(BackupError::of_writer)?;
    file.write_all(&checksum.to_le_bytes()).map_err(failed)
}

struct Output<'a> {
    file: &'a mut dyn Write,
    checksum: u32,
    is_wanted: &'a dyn Fn() -> bool,
    failure: Option<Failure>,
}

/// Why an [`Output`] takes no more bytes.
enum Failure {
    File(io::Error),
    /// The caller has left, or the node has stopped.
    Cancelled,
}

impl Write for Output<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let bytes = &bytes[..bytes.len().min(BUFFER_BYTES)];
        if self.failure.is_none() {
            self.failure = if (self.is_wanted)() {
                self.file.write_all(bytes).err().map(Failure::File)
            } else {
                Some(Failure::Cancelled)
            };
        }
        if self.failure.is_some() {
            return Err(io::Error::other("the backup has failed or was cancelled"));
        }
        self.checksum = crc32c::crc32c_append(self.checksum, bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The default `snapshot_part_bytes`.
pub(super) const PART_BYTES: usize = 4 << 20;
const BUFFER_BYTES: usize = 256 << 10;
