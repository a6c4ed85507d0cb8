//! Gives a backup its name only once it is complete, so that a crash leaves nothing that passes for one.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use crate::storage::file::{Temporary, private, sync_name};

/// A file under a temporary name. Dropping it before [`finish`](Self::finish) deletes the file.
pub(super) struct NewFile {
    pub(super) file: File,
    temporary: Temporary,
    path: PathBuf,
}

impl NewFile {
    /// Fails if `path` exists.
    pub(super) fn create(path: &Path) -> io::Result<Self> {
        let path = std::path::absolute(path)?;
        ensure_absent(&path)?;
        let random = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
        let temporary = path.with_file_name(format!(".quorate-{random:016x}.partial"));
        let file = private().create_new(true).open(&temporary)?;
        Ok(Self { file, temporary: Temporary(temporary), path })
    }

    pub(super) fn temporary_path(&self) -> &Path {
        &self.temporary.0
    }

    /// Makes the file durable under its name, unless another file has taken that name meanwhile.
    pub(super) fn finish(self) -> io::Result<()> {
        let Self { file, temporary, path } = self;
        file.sync_all()?;
        // Unlike a rename, a link replaces nothing. Some file systems have no links.
        if fs::hard_link(&temporary.0, &path).is_err() {
            ensure_absent(&path)?;
            fs::rename(&temporary.0, &path)?;
        }
        drop(temporary);
        sync_name(&path)
    }
}

fn ensure_absent(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(_) => Err(io::Error::new(io::ErrorKind::AlreadyExists, "the file exists")),
        Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_killed_backup_leaves_its_name_free_and_a_finished_one_replaces_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("backup");
        let unfinished = NewFile::create(&path).unwrap();
        assert!(!path.exists());

        NewFile::create(&path).unwrap().finish().unwrap();
        assert_eq!(unfinished.finish().unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert!(NewFile::create(&path).is_err());
        assert_eq!(directory.path().read_dir().unwrap().count(), 1);
    }
}
