//! Opens the database file, logs its repairs and watches its name.

use std::fs::{self, File};
use std::io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, ResourceBusy};
use std::io::{self, Read};
use std::ops::Bound::Unbounded;
use std::path::{Path, PathBuf};

use redb::backends::FileBackend;
use redb::{BackendError, Database, Error, RepairSession, StorageBackend};

use super::verified::VerifiedFile;
use crate::internal::LOG_TARGET;
use crate::storage::file::{Temporary, private, sync_name};

#[derive(Debug)]
pub(super) struct Watched {
    pub(super) file: File,
    pub(super) path: PathBuf,
    pub(super) cache_bytes: usize,
}

impl Watched {
    /// Opens or creates a database, and verifies it.
    pub(super) fn open(path: &Path, cache_bytes: usize) -> Result<(Database, Self), Error> {
        let open = || private().read(true).create(true).truncate(false).open(path);
        let mut file = open()?;
        let metadata = file.metadata()?;
        // A device or a pipe has no length either, and must not be replaced.
        if !metadata.is_file() {
            return Err(io::Error::new(InvalidInput, "it is not a regular file").into());
        }
        if metadata.len() == 0 {
            match Self::create(file, path, cache_bytes) {
                Ok(Some(created)) => return Ok(created),
                // The file is a mount point, or its directory is not writable, so only a creation in place is
                // possible.
                Err(Error::Io(error))
                    if matches!(error.kind(), PermissionDenied | ReadOnlyFilesystem | ResourceBusy) => {}
                Err(error) => return Err(error),
                Ok(None) => {}
            }
            file = open()?;
        }
        // Also for an existing file: its creator may have been killed before this sync.
        sync_name(path)?;
        let watched = Self { file: file.try_clone()?, path: path.canonicalize()?, cache_bytes };
        let was_left_open = was_left_open(&file);
        let name = path.display().to_string();
        // The integrity check makes redb report progress on each open, also when it has nothing to repair.
        let log = move |session: &mut RepairSession| match (session.progress() * 100.0).round() as u8 {
            ROLLBACK_PERCENT => tracing::warn!(
                target: LOG_TARGET,
                "the last commit in {name} is incomplete or corrupt, and redb rolls it back; check the disk unless the \
                 machine crashed"
            ),
            0 if was_left_open => {
                tracing::warn!(target: LOG_TARGET, "{name} was not closed cleanly; redb is repairing it")
            }
            percent if was_left_open => {
                tracing::info!(target: LOG_TARGET, "redb has repaired {percent} % of {name}")
            }
            _ => {}
        };
        let database = Database::builder()
            .set_cache_size(cache_bytes)
            .set_check_integrity_on_open(true)
            .set_repair_callback(log)
            .create_with_backend(VerifiedFile::new(file))?;
        Ok((database, watched))
    }

    /// Replaces the `empty` file with a new database, which is built under another name. redb writes its
    /// magic number last, and would refuse the file of a process that was killed before that.
    ///
    /// Returns `None` if another process has created the database meanwhile.
    fn create(empty: File, path: &Path, cache_bytes: usize) -> Result<Option<(Database, Self)>, Error> {
        let lock = FileBackend::new(empty.try_clone()?);
        match lock.try_lock_range(Unbounded, Unbounded) {
            Ok(true) | Err(BackendError::Unsupported) => {}
            Ok(false) => return Err(Error::DatabaseAlreadyOpen),
            Err(error) => return Err(io::Error::other(error).into()),
        }
        // A creator holds the lock until after its rename, so the name shows whether there was one.
        let path = path.canonicalize()?;
        if path.metadata()?.len() > 0 {
            return Ok(None);
        }
        let name = Temporary(beside(&path, ".creating"));
        let file = private().read(true).create(true).truncate(true).open(&name.0)?;
        let backend = VerifiedFile::new(file.try_clone()?);
        let database = Database::builder().set_cache_size(cache_bytes).create_with_backend(backend)?;
        copy_owner_and_mode(&empty, &file)?;
        file.sync_all()?;
        fs::rename(&name.0, &path)?;
        sync_name(&path)?;
        Ok(Some((database, Self { file, path, cache_bytes })))
    }

    /// Whether the file still has a name. On Unix, that may be a new one.
    pub(super) fn check(&self) -> Result<(), Error> {
        #[cfg(unix)]
        let exists = std::os::unix::fs::MetadataExt::nlink(&self.file.metadata()?) > 0;
        #[cfg(not(unix))]
        let exists = self.path.try_exists()?;
        let deleted =
            || format!("{} was deleted while it was open; replace this node's disk", self.path.display());
        if exists { Ok(()) } else { Err(Error::Io(io::Error::new(io::ErrorKind::NotFound, deleted()))) }
    }

    /// Fails unless the path is the file's only name, so that a rename to that path replaces the file.
    pub(super) fn check_replaceable(&self) -> io::Result<()> {
        #[cfg(unix)]
        let is_only_name = {
            use std::os::unix::fs::MetadataExt;
            let open = self.file.metadata()?;
            let named = self.path.symlink_metadata()?;
            (open.dev(), open.ino(), open.nlink()) == (named.dev(), named.ino(), 1)
        };
        #[cfg(not(unix))]
        let is_only_name = self.path.try_exists()?;
        if is_only_name { Ok(()) } else { Err(io::Error::other("the file was renamed or has a hard link")) }
    }

    /// Where compaction builds the file's replacement.
    pub(super) fn replacement_path(&self) -> PathBuf {
        beside(&self.path, ".compacting")
    }
}

/// Gives a file the owner and the permissions of the file that it will replace.
pub(super) fn copy_owner_and_mode(original: &File, replacement: &File) -> io::Result<()> {
    let metadata = original.metadata()?;
    #[cfg(unix)]
    {
        use std::os::unix::fs::{MetadataExt, fchown};
        fchown(replacement, Some(metadata.uid()), Some(metadata.gid()))?;
    }
    replacement.set_permissions(metadata.permissions())
}

fn beside(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// Reads the "recovery required" flag, which follows the magic number in redb's file format. Only the log
/// depends on it.
fn was_left_open(mut file: &File) -> bool {
    let mut header = [0; 10];
    file.read_exact(&mut header).is_ok() && header[9] & 2 != 0
}

/// redb reports this progress only when it falls back to the previous commit.
const ROLLBACK_PERCENT: u8 = 30;
