//! Directory access, locking and positioned I/O on Unix. On macOS, std syncs with `F_FULLFSYNC`.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt};
use std::path::Path;

use rustix::fs::{
    AtFlags, Dir, FileType, FlockOperation, Mode, OFlags, flock, openat, renameat, statat, unlinkat,
};
use rustix::io::retry_on_intr;

use crate::disk::Open;
use crate::names::is_own;

/// An open directory. Names are resolved in it, wherever it has been moved.
#[derive(Debug)]
pub(super) struct Handle(File);

/// A file's inode number and length, whose types differ between systems.
pub(super) type Identity = (i128, i128);

impl Handle {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        open_directory(path).map(Self)
    }

    pub(super) fn file(&self) -> &File {
        &self.0
    }

    pub(super) fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in Dir::read_from(&self.0)? {
            let entry = entry?;
            let is_file = |name| {
                let found = statat(&self.0, name, AtFlags::SYMLINK_NOFOLLOW);
                found.is_ok_and(|found| FileType::from_raw_mode(found.st_mode) == FileType::RegularFile)
            };
            let name = entry.file_name().to_str().ok().filter(|name| is_own(name) || is_file(*name));
            names.extend(name.map(str::to_owned));
        }
        Ok(names)
    }

    pub(super) fn open_file(&self, name: &str, open: Open) -> io::Result<File> {
        let create = if open == Open::Empty { OFlags::CREATE | OFlags::TRUNC } else { OFlags::empty() };
        self.open_with(name, OFlags::RDWR | create)
    }

    fn open_with(&self, name: &str, flags: OFlags) -> io::Result<File> {
        Ok(retry_on_intr(|| openat(&self.0, name, flags | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR))?.into())
    }

    pub(super) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        Ok(renameat(&self.0, from, &self.0, to)?)
    }

    pub(super) fn remove(&self, name: &str) -> io::Result<()> {
        Ok(unlinkat(&self.0, name, AtFlags::empty())?)
    }

    pub(super) fn identity(&self, name: &str) -> io::Result<Identity> {
        let found = statat(&self.0, name, AtFlags::empty())?;
        Ok((found.st_ino.into(), found.st_size.into()))
    }
}

/// An exclusive `flock`, released on drop.
#[derive(Debug)]
pub(super) struct Lock {
    file: File,
    process: u32,
}

impl Lock {
    pub(super) fn acquire(directory: &Handle, name: &str) -> io::Result<Self> {
        let file = directory.open_with(name, OFlags::RDWR | OFlags::CREATE)?;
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

pub(super) fn private_directory() -> DirBuilder {
    let mut builder = DirBuilder::new();
    builder.mode(0o700);
    builder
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
