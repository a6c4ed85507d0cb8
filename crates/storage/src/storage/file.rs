//! Creates private files with durable names.

use std::fs::{File, OpenOptions};
use std::io;
use std::path::Path;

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
    let mut options = File::options();
    // A directory opens only with `FILE_FLAG_BACKUP_SEMANTICS`, and a sync needs `FILE_ADD_SUBDIRECTORY`.
    #[cfg(windows)]
    {
        use std::os::windows::fs::OpenOptionsExt;
        options.custom_flags(0x0200_0000).access_mode(4);
    }
    let is_impossible = |error: &io::Error| {
        use io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
        matches!(error.kind(), InvalidInput | PermissionDenied | Unsupported)
            || (cfg!(windows) && error.raw_os_error() == Some(ERROR_INVALID_FUNCTION))
    };
    match options.read(true).open(path.parent().unwrap_or(&path)).and_then(|directory| directory.sync_all()) {
        Err(error) if is_impossible(&error) => Ok(()),
        synced => synced,
    }
}

const ERROR_INVALID_FUNCTION: i32 = 1;
