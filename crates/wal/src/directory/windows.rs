//! Directory access, locking and positioned I/O on Windows.
//!
//! std opens files with `FILE_SHARE_DELETE`, so the log can rename and remove files that it has open.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::windows::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use crate::disk::Open;
use crate::names::is_own;

/// An open directory. Its path stays valid, because Windows renames no directory that holds an open file.
#[derive(Debug)]
pub(super) struct Handle {
    file: File,
    path: PathBuf,
}

/// A file's length. Stable Rust does not expose its ID.
pub(super) type Identity = u64;

impl Handle {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let access = FILE_ADD_SUBDIRECTORY | FILE_READ_ATTRIBUTES;
        let file = File::options().access_mode(access).custom_flags(FILE_FLAG_BACKUP_SEMANTICS).open(path)?;
        Ok(Self { file, path: std::path::absolute(path)? })
    }

    pub(super) fn file(&self) -> &File {
        &self.file
    }

    pub(super) fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            let is_file = entry.file_type()?.is_file();
            names.extend(entry.file_name().into_string().ok().filter(|name| is_file || is_own(name)));
        }
        Ok(names)
    }

    pub(super) fn open_file(&self, name: &str, open: Open) -> io::Result<File> {
        let is_new = open == Open::Empty;
        File::options().read(true).write(true).create(is_new).truncate(is_new).open(self.path.join(name))
    }

    pub(super) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }

    pub(super) fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name))
    }

    pub(super) fn identity(&self, name: &str) -> io::Result<Identity> {
        Ok(fs::metadata(self.path.join(name))?.len())
    }
}

/// A file handle that excludes other writers. Child processes do not inherit it.
#[derive(Debug)]
pub(super) struct Lock {
    _file: File,
}

impl Lock {
    pub(super) fn acquire(directory: &Handle, name: &str) -> io::Result<Self> {
        let path = directory.path.join(name);
        // Readers are allowed, so that a backup tool or virus scanner is not mistaken for another log.
        match File::options().create(true).truncate(false).write(true).share_mode(FILE_SHARE_READ).open(path)
        {
            Err(error) if error.raw_os_error() == Some(ERROR_SHARING_VIOLATION) => {
                Err(io::Error::new(io::ErrorKind::WouldBlock, error))
            }
            file => Ok(Self { _file: file? }),
        }
    }
}

pub(super) fn private_directory() -> DirBuilder {
    DirBuilder::new()
}

/// Opening a directory needs backup semantics, and `FlushFileBuffers` needs write or append access.
/// For a directory, append access is the right to add a subdirectory: all that users have on `C:\`.
pub(super) fn open_directory(path: &Path) -> io::Result<File> {
    File::options().access_mode(FILE_ADD_SUBDIRECTORY).custom_flags(FILE_FLAG_BACKUP_SEMANTICS).open(path)
}

/// Only the root of a drive counts: a volume mounted on a folder has an entry in its parent.
pub(super) fn is_mount_point(path: &Path, _parent: &Path) -> io::Result<bool> {
    Ok(path.parent().is_none())
}

pub(super) fn read_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    file.seek_read(buffer, offset)
}

pub(super) fn write_all_at(file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
    let mut done = 0;
    while done < bytes.len() {
        match file.seek_write(&bytes[done..], offset + done as u64)? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            count => done += count,
        }
    }
    Ok(())
}

const ERROR_SHARING_VIOLATION: i32 = 32;
const FILE_ADD_SUBDIRECTORY: u32 = 4;
const FILE_FLAG_BACKUP_SEMANTICS: u32 = 0x0200_0000;
const FILE_READ_ATTRIBUTES: u32 = 0x80;
const FILE_SHARE_READ: u32 = 1;
