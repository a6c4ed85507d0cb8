//! Creates private files with durable names.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
use std::path::{Path, PathBuf};

use quorate_core::internal::fs::sync_directory;

/// The name of a file that is not complete yet. Dropping it removes that name.
#[derive(Debug)]
pub(crate) struct Temporary(pub(crate) PathBuf);

impl Drop for Temporary {
    fn drop(&mut self) {
        // The name is gone after a rename. After any other failure, the file only takes space.
        let _ = fs::remove_file(&self.0);
    }
}

/// Options for a writable file. On Unix, only its owner can read a new one.
pub fn private() -> OpenOptions {
    let mut options = File::options();
    options.write(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options
}

/// Syncs the directory that holds a file, unless it cannot be read or its file system has no such operation.
pub fn sync_name(path: &Path) -> io::Result<()> {
    let path = path.canonicalize()?;
    match sync_directory(path.parent().unwrap_or(&path)) {
        Err(error) if matches!(error.kind(), InvalidInput | PermissionDenied | Unsupported) => Ok(()),
        synced => synced,
    }
}
