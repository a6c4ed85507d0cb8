//! Verifies a backup file of any kind of service.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use quorate_raft::recovery::offline::{
    BackupFile, backup_application_version, backup_service, verify_backup,
};
use quorate_raft::storage::EntryId;

use super::problem::{Kind, Problem};
use super::progress::Progress;

pub(super) enum AnyBackup {
    Group(Backup),
    #[cfg(feature = "sharded")]
    Sharded {
        ranges: usize,
        application_version: Option<u32>,
    },
    #[cfg(feature = "quorum")]
    Leaderless {
        is_whole_store: bool,
    },
}

impl AnyBackup {
    pub(super) fn verify(path: &Path) -> Result<Self, Problem> {
        let mut start = Vec::new();
        let read = File::open(path).and_then(|file| file.take(64).read_to_end(&mut start));
        read.map_err(|error| Problem::io(path, &error))?;
        if start.starts_with(SHARDED_MAGIC) {
            Progress::during("verifying", path, |_| verify_sharded(path))
        } else if start.starts_with(REPLICATION_MAGIC) {
            Progress::during("verifying", path, |_| verify_leaderless(path))
        } else {
            Backup::verify(path).map(Self::Group)
        }
    }

    /// A program needs at least this version to restore the backup.
    pub(super) fn application_version(&self) -> Option<u32> {
        match self {
            Self::Group(backup) => backup.application_version,
            #[cfg(feature = "sharded")]
            Self::Sharded { application_version, .. } => *application_version,
            #[cfg(feature = "quorum")]
            Self::Leaderless { .. } => None,
        }
    }

    pub(super) fn is_leaderless(&self) -> bool {
        match self {
            Self::Group(_) => false,
            #[cfg(feature = "sharded")]
            Self::Sharded { .. } => false,
            #[cfg(feature = "quorum")]
            Self::Leaderless { .. } => true,
        }
    }

    /// Refuses a backup from which a `Cluster` would not restore this service.
    pub(super) fn require_service(&self, name: &str) -> Result<(), Problem> {
        match self {
            Self::Group(Backup { service: Some(recorded), .. }) if recorded != name => Err(Kind::WrongPath
                .because(format_args!("it is a backup of the service `{recorded}`"))
                .remedy("name each file SERVICE.backup")),
            #[cfg(feature = "quorum")]
            Self::Leaderless { is_whole_store: false } => Err(Kind::WrongPath
                .because("it has one node's storage instead of a whole service")
                .remedy(WHOLE_STORE)),
            _ => Ok(()),
        }
    }
}

/// The backup of one Raft group.
pub(super) struct Backup {
    pub(super) last: EntryId,
    pub(super) instance: Option<u64>,
    pub(super) service: Option<String>,
    pub(super) bytes: u64,
    pub(super) application_version: Option<u32>,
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
                // The file is intact, so a header that this release cannot read is no damage.
                let application_version = backup_application_version(path).ok();
                return Ok(Self { last, instance, service, bytes, application_version });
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

#[cfg(feature = "sharded")]
fn verify_sharded(path: &Path) -> Result<AnyBackup, Problem> {
    match quorate_sharded::recovery::backup_versions(path) {
        Ok(versions) => {
            Ok(AnyBackup::Sharded { ranges: versions.len(), application_version: versions.into_iter().max() })
        }
        Err(error) => Err(Kind::Damaged.because(error).remedy("use another copy")),
    }
}

#[cfg(feature = "quorum")]
fn verify_leaderless(path: &Path) -> Result<AnyBackup, Problem> {
    use quorate_quorum::storage::Tenant;
    use quorate_quorum::storage::backup::{BackupError, BackupInfo};

    match BackupInfo::read(path) {
        Ok(info) if info.style.is_some_and(|style| style != Tenant::Quorums) => {
            Err(Kind::WrongPath.because("it is a backup of another replication style").at(path.display()))
        }
        Ok(info) => Ok(AnyBackup::Leaderless { is_whole_store: info.is_whole_store() }),
        Err(BackupError::File { source, .. }) if source.kind() != std::io::ErrorKind::InvalidData => {
            Err(Problem::io(path, &source))
        }
        Err(error) => Err(Kind::Damaged.because(error).remedy("use another copy")),
    }
}

#[cfg(not(feature = "sharded"))]
fn verify_sharded(path: &Path) -> Result<AnyBackup, Problem> {
    let problem = Kind::Unchecked.because("this build cannot read a sharded service's backup");
    Err(problem.at(path.display()).remedy("build quorate-admin with the feature `sharded`"))
}

#[cfg(not(feature = "quorum"))]
fn verify_leaderless(path: &Path) -> Result<AnyBackup, Problem> {
    let problem = Kind::Unchecked.because("this build cannot read a leaderless store's backup");
    Err(problem.at(path.display()).remedy("build quorate-admin with the feature `quorum`"))
}

/// The remedy for the files that `quorum backup` writes for each member.
pub(super) const WHOLE_STORE: &str = "for a `Cluster`, back the store up with `quorum backup --whole-store \
                                      FOLDER/SERVICE.backup`; a node's own file is for `quorum verify` and `quorum restore`";

/// How each version of these formats starts. A build without a kind's crate must know that too.
const SHARDED_MAGIC: &[u8] = b"quorate-sharded-backup\0";
const REPLICATION_MAGIC: &[u8] = b"quorate replication backup ";
