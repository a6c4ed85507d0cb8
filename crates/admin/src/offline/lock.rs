//! The shared lock on a stopped node's log.

use std::path::Path;
use std::{fs, io};

/// Keeps nodes out of a directory while the file is open. It fails with `WouldBlock` if one is running. A
/// copy may have no lock file.
pub(super) fn lock(directory: &Path) -> io::Result<Option<fs::File>> {
    match lock_shared(&directory.join("lock")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        file => file.map(Some),
    }
}

#[cfg(unix)]
fn lock_shared(path: &Path) -> io::Result<fs::File> {
    let file = fs::File::open(path)?;
    rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockShared)?;
    Ok(file)
}

#[cfg(windows)]
fn lock_shared(path: &Path) -> io::Result<fs::File> {
    use std::os::windows::fs::OpenOptionsExt;
    const FILE_SHARE_READ: u32 = 1;
    const ERROR_SHARING_VIOLATION: i32 = 32;
    match fs::File::options().read(true).share_mode(FILE_SHARE_READ).open(path) {
        Err(error) if error.raw_os_error() == Some(ERROR_SHARING_VIOLATION) => {
            Err(io::ErrorKind::WouldBlock.into())
        }
        file => file,
    }
}
