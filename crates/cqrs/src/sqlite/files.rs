//! Notices that a database's files were deleted or moved. SQLite goes on committing to them.

use std::path::{Path, PathBuf};
use std::{fs, io};

use rusqlite::Connection;

/// The database file and its write-ahead log, by path: closing a second descriptor would release SQLite's
/// locks.
#[derive(Debug)]
pub(super) struct Files(Vec<(PathBuf, u64)>);

impl Files {
    /// The files that exist now. An in-memory database has none.
    pub(super) fn of(connection: &Connection) -> Self {
        let path = connection.path().filter(|path| !path.is_empty());
        let paths = path.into_iter().flat_map(|path| [path.into(), PathBuf::from(format!("{path}-wal"))]);
        Self(paths.filter_map(|path| inode(&path).ok().map(|inode| (path, inode))).collect())
    }

    pub(super) fn check(&self) -> io::Result<()> {
        match self.0.iter().find(|(path, known)| inode(path).ok() != Some(*known)) {
            Some((path, _)) => Err(io::Error::other(format!(
                "{} was deleted, moved or replaced while it was open; open the database again",
                path.display()
            ))),
            None => Ok(()),
        }
    }
}

#[cfg(unix)]
fn inode(path: &Path) -> io::Result<u64> {
    fs::metadata(path).map(|metadata| std::os::unix::fs::MetadataExt::ino(&metadata))
}

#[cfg(not(unix))]
fn inode(path: &Path) -> io::Result<u64> {
    fs::metadata(path).map(|_| 0)
}
