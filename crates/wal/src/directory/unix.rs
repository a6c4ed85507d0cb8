//! Locking, directory syncs and positioned I/O on Unix. On macOS, std syncs with `F_FULLFSYNC`.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use rustix::fs::{FlockOperation, flock};

/// An exclusive `flock`, released on drop.
#[derive(Debug)]
pub(super) struct Lock {
    file: File,
    process: u32,
}

impl Lock {
    pub(super) fn acquire(path: &Path) -> io::Result<Self> {
        let file = File::options().create(true).truncate(false).write(true).open(path)?;
        flock(&file, FlockOperation::NonBlockingLockExclusive)?;
        Ok(Self { file, process: std::process::id() })
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing is not enough: a child process shares the lock between its fork and its exec.
        // For the same reason, a forked child must not unlock.
        if self.process == std::process::id() {
            let _ = flock(&self.file, FlockOperation::Unlock);
        }
    }
}

pub(super) fn open_directory(path: &Path) -> io::Result<File> {
    File::open(path)
}

pub(super) fn is_mount_point(path: &Path, parent: &Path) -> io::Result<bool> {
    Ok(fs::metadata(parent)?.dev() != fs::metadata(path)?.dev())
}

pub(super) fn read_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    file.read_at(buffer, offset)
}

pub(super) fn write_all_at(file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
    file.write_all_at(bytes, offset)
}
