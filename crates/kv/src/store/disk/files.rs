//! The store's file and those beside it: their names, locks and formats.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::ops::Bound::Unbounded;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use quorate_core::internal::fs::{private_directory, rename_durably, sync_directory};
use redb::backends::FileBackend;
use redb::{BackendError, StorageBackend};

use super::blocks::{BLOCK, FOREIGN, MAGIC, Medium};
use crate::store::damage::{Damage, invalid};

pub(super) struct Files {
    pub(super) path: PathBuf,
    /// Its lock lasts while the store's file is replaced. It is empty until the store has a checkpoint, so
    /// that repeated starts do not make a wrong path a known one.
    marker: Locked,
    pub(super) was_marked: bool,
    /// Whether the marker is not empty. Relaxed ordering is enough, because the flag protects no other
    /// memory.
    has_held_data: AtomicBool,
}

impl Files {
    pub(super) fn lock(path: &Path) -> io::Result<Self> {
        let path = resolve(path)?;
        private_directory().recursive(true).create(path.with_file_name(""))?;
        let was_marked = marker_length(&path)?.is_some();
        let marker = Locked::exclusive(&beside(&path, MARKER))?;
        remove(&beside(&path, PARTIAL))?;
        Ok(Self { path, was_marked, has_held_data: (marker.len()? > 0).into(), marker })
    }

    pub(super) fn has_held_data(&self) -> bool {
        self.has_held_data.load(Ordering::Relaxed)
    }

    /// Removes what a failed open has created.
    pub(super) fn abandon(&self) {
        let _ = self.remove_partial();
        if !self.was_marked {
            let _ = remove(&beside(&self.path, MARKER));
        }
    }

    /// Records that the store has a checkpoint.
    pub(super) fn mark(&self) -> io::Result<()> {
        if !self.has_held_data() {
            self.marker.write(0, b"A quorate-kv store has kept its data beside this file.\n")?;
            self.marker.sync_data()?;
            self.sync_names()?;
            self.has_held_data.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    pub(super) fn create_partial(&self) -> io::Result<Locked> {
        self.remove_partial()?;
        Locked::exclusive(&beside(&self.path, PARTIAL))
    }

    pub(super) fn remove_partial(&self) -> io::Result<()> {
        remove(&beside(&self.path, PARTIAL))
    }

    pub(super) fn install_partial(&self, is_damaged: bool) -> io::Result<()> {
        if let Some(aside) = if is_damaged { self.name_for_damaged()? } else { None } {
            rename_durably(&self.path, &aside)?;
        }
        rename_durably(&beside(&self.path, PARTIAL), &self.path)
    }

    /// The name for a backup of the state at `index`. Fails at the limit, which bad memory or a bug reaches.
    pub(super) fn name_for_diverged(&self, index: u64) -> io::Result<PathBuf> {
        let name = beside(&self.path, &format!("{DIVERGED}{index}"));
        let prefix = beside(&self.path, DIVERGED);
        let mut others = 0;
        for entry in fs::read_dir(self.path.with_file_name(""))? {
            let other = entry?.path();
            let is_backup =
                other.as_os_str().as_encoded_bytes().starts_with(prefix.as_os_str().as_encoded_bytes());
            others += usize::from(is_backup && other != name);
        }
        if others < DAMAGED_MAX {
            return Ok(name);
        }
        Err(io::Error::other(format!(
            "the store has diverged again after {DAMAGED_MAX} repairs; check the machine, move the backups {}* away, and \
             restart the member",
            prefix.display()
        )))
    }

    /// The name under which to keep the file, or `None` if it is gone.
    pub(super) fn name_for_damaged(&self) -> io::Result<Option<PathBuf>> {
        for number in 1..=DAMAGED_MAX {
            let name = beside(&self.path, &format!("damaged-{number}"));
            if !name.try_exists()? {
                return Ok(self.path.try_exists()?.then_some(name));
            }
        }
        Err(io::Error::other(format!(
            "the store {0} is damaged again after {DAMAGED_MAX} repairs; check or replace the disk, remove the files \
             {0}.damaged-*, and restart the member",
            self.path.display()
        )))
    }

    fn sync_names(&self) -> io::Result<()> {
        if cfg!(unix) { sync_directory(&self.path.with_file_name(".")) } else { Ok(()) }
    }
}

pub(super) fn marker_length(path: &Path) -> io::Result<Option<u64>> {
    let marker = beside(&resolve(path)?, MARKER);
    if !marker.try_exists()? {
        return Ok(None);
    }
    Ok(Some(marker.metadata()?.len()))
}

/// Follows symbolic links, also to a missing file, so that a replacement stays on the same device.
fn resolve(path: &Path) -> io::Result<PathBuf> {
    let mut path = std::path::absolute(path)?;
    for _ in 0..40 {
        let Ok(target) = fs::read_link(&path) else { break };
        path = path.with_file_name("").join(target);
    }
    Ok(path)
}

fn beside(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{suffix}"));
    name.into()
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

pub(super) enum Format {
    Empty,
    One,
    /// Or newer, which its header tells.
    Two,
}

/// A file with a lock that also excludes redb's own.
#[derive(Debug)]
pub(super) struct Locked {
    backend: FileBackend,
    file: File,
    /// The bytes written since the last sync.
    unsynced: AtomicUsize,
}

impl Locked {
    /// Creates the file if it is missing.
    pub(super) fn exclusive(path: &Path) -> io::Result<Self> {
        let mut options = File::options();
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let file = options.read(true).write(true).create(true).truncate(false).open(path)?;
        Self::new(file, |file| file.try_lock_range(Unbounded, Unbounded))
    }

    pub(super) fn read_only(path: &Path) -> io::Result<Self> {
        Self::new(File::open(path)?, |file| file.try_lock_shared_range(Unbounded, Unbounded))
    }

    fn new(file: File, lock: fn(&FileBackend) -> Result<bool, BackendError>) -> io::Result<Self> {
        let backend = FileBackend::new(file.try_clone()?);
        match lock(&backend) {
            Ok(true) | Err(BackendError::Unsupported) => {
                Ok(Self { backend, file, unsynced: AtomicUsize::new(0) })
            }
            Ok(false) => Err(io::Error::new(ErrorKind::WouldBlock, "it is in use; stop its member first")),
            Err(error) => Err(io::Error::other(error)),
        }
    }

    /// A file that has lost its start counts as ours only beside a marker, and an overwritten one only if a
    /// store has held data there.
    pub(super) fn format(&self, is_marked: bool, has_held_data: bool, damage: &Damage) -> io::Result<Format> {
        let mut start = vec![0; self.len()?.min(2 * BLOCK as u64) as usize];
        self.read(0, &mut start)?;
        if start.is_empty() {
            Ok(Format::Empty)
        } else if start.starts_with(b"redb\x1a\n\xa9\r\n") {
            Ok(Format::One)
        } else if start.chunks(BLOCK).any(|header| header.starts_with(MAGIC)) {
            Ok(Format::Two)
        } else if is_marked && start.iter().zip(MAGIC).all(|(byte, own)| byte == own || *byte == 0) {
            Err(damage.report("the header is missing"))
        } else if has_held_data && start.len() == 2 * BLOCK {
            Err(damage.report("the header is overwritten"))
        } else {
            Err(invalid(FOREIGN))
        }
    }
}

impl StorageBackend for Locked {
    /// Fails with `NotFound` for a deleted file, to which writes would still succeed.
    fn len(&self) -> Result<u64, BackendError> {
        let metadata = self.file.metadata()?;
        #[cfg(unix)]
        if std::os::unix::fs::MetadataExt::nlink(&metadata) == 0 {
            return Err(io::Error::from(ErrorKind::NotFound).into());
        }
        Ok(metadata.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.backend.read(offset, out)
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        self.backend.set_len(length)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.unsynced.store(0, Ordering::Relaxed);
        self.backend.sync_data()
    }

    /// Syncs along the way, because one large sync at the end of a flush would hold up the syncs of Raft's
    /// log on the same disk.
    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        if self.unsynced.fetch_add(data.len(), Ordering::Relaxed) >= UNSYNCED_BYTES_MAX {
            self.sync_data()?;
        }
        self.backend.write(offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.backend.close()
    }
}

impl Medium for Locked {
    fn evict(&self, offset: u64, length: u64) {
        quorate_wal::disk::File::evict(&self.file, offset, length);
    }
}

impl Drop for Locked {
    /// A child process may share the descriptor, so closing that does not release the lock.
    fn drop(&mut self) {
        let _ = self.close();
    }
}

const MARKER: &str = "marker";
const DIVERGED: &str = "diverged-";
const PARTIAL: &str = "partial";
const DAMAGED_MAX: usize = 3;

const UNSYNCED_BYTES_MAX: usize = 1 << 20;
