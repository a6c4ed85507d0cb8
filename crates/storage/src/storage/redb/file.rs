//! Opens the database file, logs its repairs and watches its name.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use redb::{Database, Error, RepairSession};

use super::verified::VerifiedFile;
use crate::internal::LOG_TARGET;
use crate::storage::file::{private, sync_name};

#[derive(Debug)]
pub(super) struct Watched {
    pub(super) file: File,
    pub(super) path: PathBuf,
    pub(super) cache_bytes: usize,
}

impl Watched {
    /// Opens or creates a database, and verifies it.
    pub(super) fn open(path: &Path, cache_bytes: usize) -> Result<(Database, Self), Error> {
        let file = private().read(true).create(true).truncate(false).open(path)?;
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
            .create_with_backend(VerifiedFile::new(file)?)?;
        Ok((database, watched))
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
        let mut path = self.path.clone().into_os_string();
        path.push(".compacting");
        path.into()
    }
}

/// Reads the "recovery required" flag, which follows the magic number in redb's file format. Only the log depends on it.
fn was_left_open(mut file: &File) -> bool {
    let mut header = [0; 10];
    file.read_exact(&mut header).is_ok() && header[9] & 2 != 0
}

/// redb reports this progress only when it falls back to the previous commit.
const ROLLBACK_PERCENT: u8 = 30;
