//! The backups that an operator has put into a node's directory, for a restore.
//!
//! `restore/NAME.backup` becomes `NAME.restoring` before the service stores anything, and `NAME.restored`
//! afterwards. So a restore resumes after a crash, runs only once, and deletes no backup.

use std::io;
use std::path::{Path, PathBuf};

use quorate_core::internal::fs::rename_durably;
use quorate_operator::layout::{BACKUP_FILE, RESTORE_FOLDER};

use super::bare::first_bytes;
use super::kind::Kind;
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
    pub(super) fn claim(
        directory: &Path,
        service: &str,
        kind: Kind,
        has_data: bool,
    ) -> Result<Option<Self>, Error> {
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
        require_kind(&staged, kind).map_err(failed)?;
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

/// The names of the backups in a node's directory that no service has claimed yet.
pub(super) fn staged_names(directory: &Path) -> io::Result<Vec<String>> {
    let files = match directory.join(RESTORE_FOLDER).read_dir() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        files => files?,
    };
    let mut names = Vec::new();
    for file in files {
        if let Some(name) = file?.file_name().to_string_lossy().strip_suffix(BACKUP_FILE) {
            names.push(name.to_owned());
        }
    }
    names.sort();
    Ok(names)
}

/// Refuses a backup of another kind of service while the file has its first name, so that the operator can
/// replace it. A damaged file passes, because the restore reports that.
fn require_kind(file: &Path, kind: Kind) -> io::Result<()> {
    let start = first_bytes(file)?;
    let is_leaderless = kind == Kind::QUORUM;
    let problem = if ONE_NODE_MAGICS.iter().any(|magic| start.starts_with(magic)) {
        "has one node's storage instead of a whole store; replace it with the file from `quorate-admin quorum backup \
         --whole-store`"
    } else if start.starts_with(WHOLE_STORE_MAGIC) && !is_leaderless {
        "is a backup of a leaderless store; name it after the service that `Cluster::quorum` starts"
    } else if start.starts_with(GROUP_MAGIC) && is_leaderless {
        "is a backup of a Raft group; name it after the key-value store or state machine whose data it has"
    } else {
        return Ok(());
    };
    Err(io::Error::other(format!("nothing was restored, because {} {problem}", file.display())))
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

/// How the backups start. A build without a kind's crate must know that too.
const GROUP_MAGIC: &[u8] = b"quorate-raft-backup\0";
const WHOLE_STORE_MAGIC: &[u8] = b"quorate replication backup 3\n";
const ONE_NODE_MAGICS: [&[u8]; 2] = [b"quorate replication backup 1\n", b"quorate replication backup 2\n"];
