//! Online backup and restore of one node's storage, for all three replication styles.
//!
//! A backup copies the storage page by page, together with the writes made meanwhile. Replaying both in order
//! gives the storage as it was when the last page was copied. The hints of a separate log follow, in the form
//! that they have in the storage.

mod file;
mod info;
pub(crate) mod source;
pub(crate) mod whole;

use std::fs::File;
use std::io::{self, BufReader, Seek};
use std::path::{Path, PathBuf};

use quorate_core::Outcome;

use self::file::BackupReader;
pub use self::info::BackupInfo;
use crate::internal::restored;
use crate::internal::shared::write_bytes;
use crate::{Storage, StorageError};

/// Why a backup or restore failed.
// `r#source` keeps thiserror from returning a cause that the text already gives.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The backup file could not be created, written or read. An existing file is not overwritten.
    #[error("cannot access the backup file {}: {source}", path.display())]
    #[non_exhaustive]
    File {
        /// The backup file.
        path: PathBuf,
        /// The cause. Its kind is `InvalidData` for a file that is corrupt, truncated or not a backup.
        r#source: io::Error,
    },
    /// The storage failed. After a failed restore, start again with empty storage.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The storage to restore into has been used.
    #[error("nothing was restored: the storage is not empty; restore into new storage")]
    NotEmpty,
    /// Another backup of this node is in progress.
    #[error("no backup was made: another backup of this node is in progress")]
    Busy,
    /// More than 256 MiB of concurrent writes were waiting to be copied.
    #[error(
        "no backup was made: the node writes faster than the backup; use a faster disk or a quieter time"
    )]
    Overrun,
    /// The node stopped.
    #[error("no backup was made: the node is not running")]
    NotRunning,
    /// A backup of a whole store could not read some keys from a quorum. The text gives the cause.
    #[error("no backup was made: {0}")]
    Unavailable(String),
}

impl BackupError {
    /// Always [`Outcome::NotDone`]: there is no backup file, or no storage that a node starts from.
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }

    fn file(path: &Path) -> impl Fn(io::Error) -> Self {
        move |source| Self::File { path: path.to_owned(), source }
    }
}

quorate_core::impl_has_outcome!(BackupError);

/// Restores a backup file into empty storage, for the node that made the backup. Blocks on I/O.
///
/// A backup of a [whole leaderless store](BackupInfo::is_whole_store) is for any one node, which starts as
/// the only member.
///
/// The file comes from `backup` on a `Store`, `Replica` or `Site`. Those methods describe how the restored
/// node rejoins. Use [`BackupInfo::read`] to check first which cluster, node and time the file is from, and
/// whether it is complete.
///
/// Under another [`ClusterId`](quorate_core::ClusterId) than the backup's, the restored nodes form a separate
/// cluster.
///
/// # Errors
///
/// Fails without changing the storage if it is not empty, or if the file is corrupt or truncated. No node
/// starts on the storage of an interrupted restore.
pub fn restore(path: impl AsRef<Path>, storage: &mut dyn Storage) -> Result<(), BackupError> {
    let failed = BackupError::file(path.as_ref());
    if !storage.recover()?.states.is_empty() {
        return Err(BackupError::NotEmpty);
    }
    let mut file = BufReader::new(File::open(&path).map_err(&failed)?);
    let info = BackupReader::new(&mut file).and_then(BackupReader::verify).map_err(&failed)?;

    file.rewind().map_err(&failed)?;
    let mut reader = BackupReader::new(file).map_err(&failed)?;
    storage.write(&[restored::started()])?;
    let mut unsynced = 0;
    while let Some(mut batch) = reader.batch().map_err(&failed)? {
        batch.retain(|write| !restored::is_mark(write));
        storage.write(&batch)?;
        unsynced += batch.iter().map(write_bytes).sum::<usize>();
        // Bounds the memory that the storage needs for unsynced writes.
        if unsynced >= PAGE_BYTES {
            storage.sync()?;
            unsynced = 0;
        }
    }
    storage.write(&restored::finished(info.store, info.cluster))?;
    Ok(storage.sync()?)
}

const PAGE_BYTES: usize = 1 << 20;
