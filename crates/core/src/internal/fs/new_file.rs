//! A file that appears under its name only when it is complete.

use std::fs::{self, File};
use std::io;
use std::io::ErrorKind::AlreadyExists;
use std::path::{Path, PathBuf};

use tempfile::TempPath;

use super::sync_name;

/// A file that gets its name only once it is complete, so that a crash leaves nothing that passes for it.
///
/// Dropping it before [`finish`](Self::finish) deletes the file. On Unix, only its owner can read it.
#[derive(Debug)]
pub struct NewFile {
    /// The open file.
    pub file: File,
    temporary: TempPath,
    path: PathBuf,
}

impl NewFile {
    /// Creates the file under a temporary name, beside `path`.
    ///
    /// # Errors
    ///
    /// `path` exists, or its directory cannot be written.
    pub fn create(path: &Path) -> io::Result<Self> {
        let path = std::path::absolute(path)?;
        ensure_absent(&path)?;
        let directory = path.parent().unwrap_or(&path);
        let (file, temporary) = tempfile::Builder::new()
            .prefix(".quorate-")
            .suffix(".partial")
            .tempfile_in(directory)?
            .into_parts();
        Ok(Self { file, temporary, path })
    }

    /// The name of the file until it is finished.
    pub fn temporary_path(&self) -> &Path {
        &self.temporary
    }

    /// Makes the file durable under its name.
    ///
    /// # Errors
    ///
    /// Another file has taken the name meanwhile, or a sync or the rename fails.
    pub fn finish(self) -> io::Result<()> {
        self.file.sync_all()?;
        // Backups are often written to a mounted object store, which may have neither links nor an exclusive
        // rename.
        if let Err(refused) = self.temporary.persist_noclobber(&self.path) {
            ensure_absent(&self.path)?;
            refused.path.persist(&self.path)?;
        }
        sync_name(&self.path)
    }
}

fn ensure_absent(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(_) => Err(io::Error::new(AlreadyExists, "the file exists")),
        Err(_) => Ok(()),
    }
}
