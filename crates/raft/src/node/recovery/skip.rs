//! Takes a command that panics out of a log.

use quorate_core::NodeId;

use super::error::RecoveryError;
use super::forced::{configuration, restart_alone};
use crate::engine::compat::owner::check_owner;
use crate::engine::{recorded_poison, without_command};
use crate::storage::{Storage, Write};
use crate::types::entry::{EntryId, Index};
use crate::types::identity::Identity;

/// Takes a poison command out of a stopped node's log, and makes the node the only voter of a new cluster as
/// [`force_recover`](super::force_recover) does. Returns the last entry of the log.
///
/// Use it only if all members stop at entry `index`, and on the one with the highest
/// [`Status::last`](crate::status::Status::last). All other entries stay. The other members rejoin empty, so none can
/// apply the command. Its session is closed, so that a retry does not bring it back; the session's later
/// commands fail too. See the [procedure](crate::manual::operations#skip-a-poison-command).
///
/// The call blocks. If it is interrupted, the entries from `index` on may be gone; none of them was
/// acknowledged.
///
/// # Errors
///
/// [`RecoveryError::NotSkipped`] if the entry is no command or a snapshot covers it, or if the storage has
/// [files](Storage::snapshot_files) that do not show a panic at it. Otherwise as for `force_recover`.
#[doc(alias("poison pill", "poison message", "crash loop"))]
pub fn skip_command(
    storage: impl Storage,
    node: impl Into<NodeId>,
    index: Index,
) -> Result<EntryId, RecoveryError> {
    skip(storage, node.into(), index, false)
}

/// [`skip_command`]. With `is_forced`, no panic need be recorded.
pub fn skip(
    mut storage: impl Storage,
    node: NodeId,
    index: Index,
    is_forced: bool,
) -> Result<EntryId, RecoveryError> {
    let refused = |reason| RecoveryError::NotSkipped { index, reason };
    let _claim = storage.claim()?;
    let recovered = storage.recover()?;
    check_owner(&recovered, node)?;
    let current = configuration(recovered.latest_membership().ok_or(RecoveryError::Empty)?)?;
    if let Some(files) = storage.snapshot_files() {
        if !is_forced && recorded_poison(&*files)? != Some((index, index)) {
            return Err(refused(
                "this node has not stopped at it; start the node, and use the entry that its error names",
            ));
        }
    }
    if recovered.snapshot.as_ref().is_some_and(|snapshot| index <= snapshot.last.index) {
        return Err(refused("a snapshot covers it, so it was applied"));
    }
    let mut entries = storage.entries(index, recovered.last + 1, usize::MAX)?;
    let last = entries
        .last()
        .ok_or(refused("the log does not have it; after an interrupted call, use a forced recovery"))?
        .id;
    entries[0].payload = without_command(&entries[0].payload).ok_or(refused("it is not a command"))?;

    // If no other log of this cluster can have the entry, the cluster instance stays. A configuration keeps
    // only a few predecessors, so a new instance for each skip would soon lose the one that the clients know.
    let joined = Identity::read(&recovered.hard_state).and_then(|identity| identity.instance);
    let is_alone =
        current.members.keys().eq([&node]) && (current.version < index || !current.predecessors.is_empty());
    if !is_alone || joined != current.instance {
        return restart_alone(&mut storage, recovered, node, None, entries);
    }
    storage.write(&Write { truncate_from: Some(index), entries, ..Write::default() })?;
    storage.sync()?;
    Ok(last)
}
