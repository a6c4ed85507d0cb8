//! Verifies a backup file.

use std::path::Path;

use quorate_raft::recovery::offline::{BackupFile, backup_service, verify_backup};
use quorate_raft::storage::EntryId;

use super::problem::{Kind, Problem};
use super::progress::Progress;

pub(super) struct Backup {
    pub(super) last: EntryId,
    pub(super) instance: Option<u64>,
    pub(super) service: Option<String>,
    pub(super) bytes: u64,
}

impl Backup {
    pub(super) fn verify(path: &Path) -> Result<Self, Problem> {
        let (found, bytes) = Progress::during("verifying", path, |progress| {
            (verify_backup(path, &|bytes| progress.add(bytes)), progress.bytes())
        });
        let problem = match found.map_err(|error| Problem::io(path, &error))? {
            BackupFile::Intact { last, instance } => {
                let service =
                    backup_service(path).map_err(|error| Kind::Damaged.because(error).at(path.display()))?;
                return Ok(Self { last, instance, service, bytes });
            }
            BackupFile::Damaged => Kind::Damaged
                .because("the backup is truncated or fails its checksum")
                .remedy("use another copy"),
            BackupFile::NewerFormat => {
                Kind::NewerFormat.because("this release does not know the backup's format")
            }
            BackupFile::Unrelated => Kind::WrongPath
                .because("the file does not start like a quorate-raft backup")
                .remedy("name a backup or a node's directory; if this was a backup, use another copy"),
        };
        Err(problem.at(path.display()))
    }
}
