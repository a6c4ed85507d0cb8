//! Checks backups, and recovers a cluster whose metadata group has lost its majority. These calls block.
//!
//! [`Client`](crate::Client) takes and restores backups, and recovers single ranges. The manual has the
//! [procedures](crate::manual::recovery).

use std::path::Path;

use quorate_raft::Log;
#[doc(no_inline)]
pub use quorate_raft::recovery::RecoveryError;
use quorate_raft::recovery::offline::Replica;
use quorate_wal::Disk;

use crate::backup_file::{Reader, file_error};
use crate::{Config, Error, Shard};

/// Makes a stopped node the only voter of the metadata group, after the permanent loss of that group's majority.
///
/// First call [`rejoin`] on each other node that has its disk, and start those. Then start this one. It waits for them for twice the sum
/// of [`down_after`](Config::down_after) and [`call_timeout`](Config::call_timeout), and then recovers each range without a majority from
/// its most recent copy. **Writes that have not reached that copy are lost.** Run it as a one-off command, not at each start.
///
/// # Errors
///
/// [`RecoveryError`] if the log has no metadata, is in use, belongs to another node, or fails.
#[doc(alias("quorum loss", "unsafe recovery"))]
pub fn force_recover<D: Disk>(config: &Config, log: &Log<D>) -> Result<(), RecoveryError> {
    quorate_raft::recovery::force_recover(log.group(config.first_group), config.raft.node).map(drop)
}

/// Deletes a stopped node's copy of the metadata, and keeps its ranges. The node can then join the cluster that another node has
/// [recovered](force_recover), so call that first. Repeating it is safe.
///
/// # Errors
///
/// [`RecoveryError`] if this is the recovered node, or if the log is in use, belongs to another node, or fails.
pub fn rejoin<D: Disk>(config: &Config, log: &Log<D>) -> Result<(), RecoveryError> {
    // A copy that is damaged, or half deleted, names no owner.
    if let Ok(copy) = Replica::read(log.group(config.first_group), false) {
        copy.check_owner(config.raft.node)?;
        if copy.is_voter && copy.members.len() == 1 {
            return Err(RecoveryError::OnlyCopy);
        }
    }
    Ok(log.remove_group(config.first_group)?)
}

/// Verifies a backup's checksums, and returns its number of ranges.
///
/// # Errors
///
/// [`Error::Backup`].
pub fn verify_backup(path: impl AsRef<Path>) -> Result<usize, Error> {
    let path = path.as_ref();
    let count = |mut reader: Reader| reader.try_fold(0, |count, part| part.map(|_| count + 1));
    Reader::open(path).and_then(count).map_err(|error| file_error(path, error))
}

/// Checks a new program against real data, in a test. It decodes each range of a backup, migrates it to that program's version, and
/// passes it to `inspect`.
///
/// # Errors
///
/// [`Error::Backup`] if the file is damaged, if a step fails or panics, or if a field is dropped that the [`Schema`](crate::Schema) does
/// not declare as removed.
#[doc(alias("dry run", "upgrade test"))]
pub fn check_backup<S: Shard>(path: impl AsRef<Path>, mut inspect: impl FnMut(S)) -> Result<(), Error> {
    let path = path.as_ref();
    for part in Reader::open(path).map_err(|error| file_error(path, error))? {
        let part = part.map_err(|error| file_error(path, error))?;
        inspect(part.rehearse(S::APPLICATION_VERSION, false).map_err(|cause| file_error(path, cause))?);
    }
    Ok(())
}
