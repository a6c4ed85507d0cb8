//! The errors of backups, restores and forced recoveries.

use std::io;
use std::path::PathBuf;

use quorate_core::{InvalidConfig, Outcome};

use super::spool::SpoolError;
use crate::storage::StorageError;
use crate::types::entry::Index;
use crate::types::error::{Misconfiguration, ReadError};

/// Why a call on a [`Backup`](super::Backup) or on a stopped node's storage failed.
// `r#source` keeps thiserror from returning a cause that the text already gives.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecoveryError {
    /// A restore needs an empty storage.
    #[error("not restored: the storage already holds a log; restore into a new directory")]
    NotEmpty,
    /// A forced recovery needs a storage with a log.
    #[error("not recovered: the storage holds no log; check the directory, or restore a backup")]
    Empty,
    /// The bytes are not an intact backup.
    #[error("cannot read the backup: {0}; use another copy")]
    InvalidBackup(&'static str),
    /// The storage belongs to another node.
    #[error(transparent)]
    Misconfigured(#[from] Misconfiguration),
    /// The storage failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The backup file cannot be read or written.
    #[error(
        "cannot access backup file {path:?}: {source}; check the path (a backup is never written over a file)"
    )]
    #[non_exhaustive]
    File {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        r#source: io::Error,
    },
    /// The operating system's random number generator failed.
    #[error("not done: the system's random number generator failed: {0}")]
    Random(String),
    /// The ID for [`clone_as`](super::clone_as) is not that of a name, or the storage has it already.
    #[error("not cloned: {0}")]
    Name(InvalidConfig),
    /// The state machine has failed [`Backup::check`](super::Backup::check).
    #[error("this program cannot take over the backup's state: {0}")]
    Incompatible(String),
    /// The copy that was to be deleted is that of its group's only member.
    #[error("not deleted: this node is the only member, so no other has a copy; check the directory")]
    OnlyCopy,
    /// [`skip_command`](super::skip_command) has refused the entry.
    #[error("entry {index} was not skipped: {reason}")]
    #[non_exhaustive]
    NotSkipped {
        /// The entry.
        index: Index,
        /// Why not.
        reason: &'static str,
    },
}

impl From<InvalidConfig> for RecoveryError {
    fn from(error: InvalidConfig) -> Self {
        Self::Name(error)
    }
}

impl RecoveryError {
    /// Whether the storage was changed: not done, or unknown.
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::Storage(error) => error.outcome(),
            _ => Outcome::NotDone,
        }
    }
}

/// Why [`Node::backup_to`](crate::Node::backup_to) failed. A failed backup does not stop the node.
// `r#source` keeps thiserror from returning a cause that the text already gives.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The node could not confirm that its state is current, or it has stopped.
    #[error("no backup was made: {0}")]
    Read(ReadError),
    /// The state machine returned an error or panicked while it wrote its snapshot.
    #[error("no backup was made: the state cannot be encoded ({0}); fix the state machine's snapshot")]
    Unencodable(String),
    /// The file exists or cannot be written.
    #[error("cannot write backup file {path:?}: {source}; use a new file in a directory with free space")]
    #[non_exhaustive]
    File {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        r#source: io::Error,
    },
    /// The log's directory could not hold the part of a state on disk that the backup's reader had yet to take.
    #[error(
        "no backup was made: cannot buffer it in the log's directory: {source}; make room for a copy of the state there"
    )]
    #[non_exhaustive]
    Buffer {
        /// The operating system's error.
        r#source: io::Error,
    },
}

impl From<ReadError> for BackupError {
    fn from(error: ReadError) -> Self {
        Self::Read(error)
    }
}

impl BackupError {
    /// Returns [`Outcome::NotDone`].
    pub fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }

    /// Describes the failure of a view's writer.
    pub(crate) fn of_writer(error: io::Error) -> Self {
        match error.downcast() {
            Ok(SpoolError(source)) => Self::Buffer { source },
            Err(error) => Self::Unencodable(error.to_string()),
        }
    }
}

quorate_core::impl_has_outcome!(BackupError, RecoveryError);
