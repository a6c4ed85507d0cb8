//! Checks backups, and recovers a cluster whose metadata group has lost its majority. These calls block.
//!
//! [`Client`](crate::Client) takes and restores backups, and recovers single ranges. The manual has the
//! [procedures](crate::manual::operations#back-up-and-restore).

use std::path::Path;

use quorate_raft::Log;
#[doc(no_inline)]
pub use quorate_raft::recovery::RecoveryError;
use quorate_raft::recovery::offline::Replica;
#[doc(no_inline)]
pub use quorate_raft::storage::EntryId;
use quorate_raft::storage::Storage;
use quorate_wal::disk::Disk;

use crate::client::backup_file::{Reader, file_error};
use crate::{Config, Error, Shard};

/// Why [`rejoin`] has deleted nothing, or must be repeated.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RejoinError {
    /// The recovered copy lacks changes of this one, and ranges could lose writes through that.
    #[error(
        "not deleted: this copy of the metadata ends at entry {last}, after the recovered one; put the recovered node's directory back, \
         and recover this node instead"
    )]
    #[non_exhaustive]
    LaterCopy {
        /// This copy's last entry.
        last: EntryId,
    },
    /// This is the recovered node, or the log is corrupt, is in use, belongs to another node, or fails.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
}

/// Makes a stopped node the only voter of the metadata group, after the permanent loss of that group's
/// majority. Returns the last entry of its copy.
///
/// Next call [`rejoin`] on each other node that has its disk, and start those. Then start this one. It waits
/// for them for twice the sum of [`down_after`](Config::down_after) and
/// [`call_timeout`](Config::call_timeout), and then recovers each range without a majority from its most
/// recent copy. **Writes that have not reached that copy are lost.** Run it as a one-off command, not at each
/// start.
///
/// # Errors
///
/// [`RecoveryError`] if the log has no metadata, is in use, belongs to another node, or fails.
#[doc(alias("quorum loss", "unsafe recovery"))]
pub fn force_recover<D: Disk>(config: &Config, log: &Log<D>) -> Result<EntryId, RecoveryError> {
    let copy = || log.group(config.first_group);
    let is_repeat = Replica::read(copy(), false).is_ok_and(|it| it.members.len() == 1);
    let stored = copy().recover()?;
    let mut last = quorate_raft::recovery::force_recover(copy(), config.raft.node)?;
    // Each earlier call has added a configuration in a term of its own, which would make this copy look later
    // than all others.
    let mut runs = stored.terms.iter().rev().peekable();
    let is_configuration = |index| is_repeat && stored.memberships.iter().any(|(other, _)| *other == index);
    while runs.next().is_some_and(|run| run.first == last.index && is_configuration(last.index)) {
        last = EntryId::new(runs.peek().map_or(stored.before_first.term, |run| run.term), last.index - 1);
    }
    Ok(last)
}

/// Deletes a stopped node's copy of the metadata, and keeps its ranges, so that it can join the recovered
/// cluster. `recovered` is what [`force_recover`] has returned on the other node. Repeating it before the
/// node starts is safe.
///
/// # Errors
///
/// [`RejoinError`]. A node with a corrupt log must start empty instead.
pub fn rejoin<D: Disk>(config: &Config, log: &Log<D>, recovered: EntryId) -> Result<(), RejoinError> {
    match own_copy(config, log)? {
        Some(last) if (last.term, last.index) > (recovered.term, recovered.index) => {
            Err(RejoinError::LaterCopy { last })
        }
        _ => Ok(force_rejoin(config, log)?),
    }
}

/// Like [`rejoin`], for a node that returns after the recovered cluster has served. **What only this node has
/// of a recovered range is lost.**
///
/// # Errors
///
/// As in [`RejoinError::Recovery`].
pub fn force_rejoin<D: Disk>(config: &Config, log: &Log<D>) -> Result<(), RecoveryError> {
    own_copy(config, log)?;
    Ok(log.remove_group(config.first_group)?)
}

/// The last entry of a copy that may be deleted. `None` if it is damaged or half deleted.
fn own_copy<D: Disk>(config: &Config, log: &Log<D>) -> Result<Option<EntryId>, RecoveryError> {
    // This fails for a corrupt log, which could not start a new copy.
    log.group(config.first_group).sync()?;
    let Ok(copy) = Replica::read(log.group(config.first_group), false) else { return Ok(None) };
    copy.check_owner(config.raft.node)?;
    if copy.is_voter && copy.members.len() == 1 { Err(RecoveryError::OnlyCopy) } else { Ok(Some(copy.last)) }
}

/// Verifies a backup's checksums, and returns its number of ranges.
///
/// # Errors
///
/// [`Error::Backup`].
pub fn verify_backup(path: impl AsRef<Path>) -> Result<usize, Error> {
    Ok(backup_versions(path.as_ref())?.len())
}

/// For `quorate-admin` only. Like [`verify_backup`], and returns each range's application version.
#[doc(hidden)]
pub fn backup_versions(path: &Path) -> Result<Vec<u32>, Error> {
    let versions = |reader: Reader| reader.map(|part| Ok(part?.application_version)).collect();
    Reader::open(path).and_then(versions).map_err(|error| file_error(path, error))
}

/// Checks a new program against real data, in a test. It decodes each range of a backup, migrates it to that
/// program's version, and passes it to `inspect`.
///
/// # Errors
///
/// [`Error::Backup`] if the file is damaged, if a step fails or panics, or if a field is dropped that the
/// [`Schema`](crate::Schema) does not declare as removed.
#[doc(alias("dry run", "upgrade test"))]
pub fn check_backup<S: Shard>(path: impl AsRef<Path>, mut inspect: impl FnMut(S)) -> Result<(), Error> {
    let path = path.as_ref();
    for part in Reader::open(path).map_err(|error| file_error(path, error))? {
        let part = part.map_err(|error| file_error(path, error))?;
        inspect(part.rehearse(S::APPLICATION_VERSION, false).map_err(|cause| file_error(path, cause))?);
    }
    Ok(())
}
