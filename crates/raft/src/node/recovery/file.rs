//! Creates a file that is complete or absent.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use quorate_core::internal::fs::sync_directory;

/// A file under a temporary name, which is removed on drop. On Unix, only its owner can read it. It is not
/// part of the API.
#[derive(Debug)]
pub struct NewFile {
    /// The open file.
    pub file: File,
    temporary: PathBuf,
    path: PathBuf,
}

impl NewFile {
    /// Fails if `path` exists.
    pub fn create(path: &Path) -> io::Result<Self> {
        let path = std::path::absolute(path)?;
        ensure_absent(&path)?;
        let random = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
        let temporary = path.with_file_name(format!(".quorate-{random:016x}.partial"));
        let mut options = File::options();
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        Ok(Self { file: options.write(true).create_new(true).open(&temporary)?, temporary, path })
    }

    /// Makes the file durable under its name, unless another has taken that meanwhile.
    pub fn finish(self) -> io::Result<()> {
        self.file.sync_all()?;
        // Unlike a rename, a link replaces nothing. Some file systems have no links.
        if fs::hard_link(&self.temporary, &self.path).is_err() {
            ensure_absent(&self.path)?;
            fs::rename(&self.temporary, &self.path)?;
        }
        let path = self.path.clone();
        drop(self);
        path.parent().map_or(Ok(()), sync_directory)
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.temporary);
    }
}

fn ensure_absent(path: &Path) -> io::Result<()> {
    fs::symlink_metadata(path).map_or(Ok(()), |_| Err(io::ErrorKind::AlreadyExists.into()))
}
