//! The backups that an operator has put into a node's directory, for a restore.
//!
//! `restore/NAME.backup` becomes `NAME.restoring` before the service stores anything, and `NAME.restored`
//! afterwards. So a restore resumes after a crash, runs only once, and deletes no backup.

use std::io;
use std::path::{Path, PathBuf};

use quorate_core::internal::fs::rename_durably;
use quorate_operator::layout::{BACKUP_FILE, RESTORE_FOLDER};

use super::{Error, manifest};

/// A backup that a service must restore before it serves.
pub(super) struct StagedBackup {
    path: PathBuf,
    /// Whether an earlier process has begun the restore. Any data of the service on this node is then from
    /// this backup.
    pub(super) is_resumed: bool,
}

impl StagedBackup {
    /// Claims the service's backup, if the directory has one.
    pub(super) fn claim(directory: &Path, service: &str, has_data: bool) -> Result<Option<Self>, Error> {
        let failed = |error| Error::start(format!("the restore of the service `{service}`"), error);
        let staged = directory.join(RESTORE_FOLDER).join(format!("{service}{BACKUP_FILE}"));
        let path = staged.with_extension("restoring");
        let is_resumed = path.try_exists().map_err(failed)?;
        if is_resumed {
            return Ok(Some(Self { path, is_resumed }));
        }
        if !has_data {
            // Also for a service without a file, which would otherwise ask for `init`.
            require_whole(&directory.join(RESTORE_FOLDER)).map_err(failed)?;
        }
        if !staged.try_exists().map_err(failed)? {
            return Ok(None);
        }
        if has_data {
            return Err(failed(io::Error::other(format!(
                "this node has data of the service, and a restore needs an empty directory; to keep that data, move {} away",
                staged.display()
            ))));
        }
        rename_durably(&staged, &path).map_err(failed)?;
        Ok(Some(Self { path, is_resumed }))
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Records that the service has stored all of the backup durably. It blocks.
    pub(super) fn finish(self) -> io::Result<()> {
        rename_durably(&self.path, &self.path.with_extension("restored"))
    }
}

/// Refuses a folder that lacks a file of its manifest. The other services may have claimed their files.
fn require_whole(folder: &Path) -> io::Result<()> {
    let bytes_of = |service: &str| {
        let files =
            ["backup", "restoring", "restored"].map(|stage| folder.join(format!("{service}.{stage}")));
        files.iter().find_map(|file| Some(file.metadata().ok()?.len()))
    };
    let checked = match manifest::read(folder) {
        Ok(manifest) => manifest.map_or(Ok(()), |manifest| manifest.check(bytes_of)),
        Err(error) => Err(format!("cannot read the manifest: {error}")),
    };
    checked.map_err(|cause| {
        io::Error::other(format!(
            "{cause}; use another backup, or delete manifest.json in {} to restore the files as they are",
            folder.display()
        ))
    })
}
