//! Creates private files with durable names.

use std::fs::{File, OpenOptions};
use std::io;
use std::io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
use std::path::Path;

use quorate_core::internal::fs::sync_directory;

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
