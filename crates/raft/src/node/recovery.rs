//! Backups, disaster recovery and the conversion of format 1.
//!
//! A restore or a forced recovery starts a new cluster instance with one voter, which fences off the old one.
//! See the [procedures](crate::manual::operations#back-up-and-restore). The `quorate-admin` program runs both
//! from a shell.

mod backup;
mod founding;
#[doc(hidden)]
pub mod offline;
mod skip;
mod spool;
mod stream;

use std::path::PathBuf;

#[doc(hidden)]
pub use quorate_core::internal::fs::NewFile;
use quorate_core::{ClusterId, InvalidConfig, NodeId, Outcome, StoreId};

pub use self::backup::Backup;
pub(crate) use self::backup::is_service_name;
#[doc(hidden)]
pub use self::founding::Founding;
pub use self::skip::skip_command;
pub(crate) use self::spool::spool;
pub use self::stream::BackupError;
pub(crate) use self::stream::{write_backup, write_file, write_named_file};
pub use crate::engine::compat::format_1::{Conversion, ConvertError, convert_format_1};
use crate::engine::compat::owner::check_owner;
use crate::storage::{HardState, Recovered, Storage, StorageError, Write};
use crate::types::entry::{Entry, EntryId, EntryPayload, Index, Membership};
use crate::types::error::Misconfiguration;
use crate::types::identity::{Identity, Instance};
use crate::types::membership::{Configuration, MemberRecord, Revision};
use crate::types::node_map::NodeMap;

/// Makes a stopped node the only voter of a new cluster, after the permanent loss of a majority. Returns the
/// last entry of the log that it kept.
///
/// **Writes that had not reached this node are lost**, and its uncommitted entries become committed. Choose
/// the survivor with the highest [`Status::last`](crate::status::Status::last). Then start it as usual and add empty
/// nodes. Old members cannot affect the new cluster, and stop when they reach it.
///
/// The call blocks. If it is interrupted, repeat it. Run it as a one-off command, not at each start.
///
/// ```no_run
/// # #[cfg(feature = "wal")]
/// quorate_raft::recovery::force_recover(quorate_raft::Log::open("data")?, 3)?;
/// # Ok::<(), quorate_raft::recovery::RecoveryError>(())
/// ```
///
/// # Errors
///
/// [`RecoveryError`] if the storage is empty or in use, belongs to another node, or fails.
#[doc(alias("force new cluster", "quorum loss", "unsafe recovery"))]
pub fn force_recover(storage: impl Storage, node: impl Into<NodeId>) -> Result<EntryId, RecoveryError> {
    recover(storage, node.into(), None)
}

/// Makes a copy of a node's storage the only voter of a new cluster with another
/// [name](ClusterId::from_name). The original cluster can keep running. Otherwise it is like
/// [`force_recover`].
///
/// # Errors
///
/// As for `force_recover`, and [`RecoveryError::Name`].
#[doc(alias("fork", "copy to staging"))]
pub fn clone_as(
    storage: impl Storage,
    node: impl Into<NodeId>,
    name: ClusterId,
) -> Result<EntryId, RecoveryError> {
    recover(storage, node.into(), Some(name))
}

fn recover(
    mut storage: impl Storage,
    node: NodeId,
    new_name: Option<ClusterId>,
) -> Result<EntryId, RecoveryError> {
    let _claim = storage.claim()?;
    let recovered = storage.recover()?;
    check_owner(&recovered, node)?;
    restart_alone(&mut storage, recovered, node, new_name, Vec::new())
}

/// Appends a configuration whose only voter is `node`, in a new term and a new cluster instance. The old
/// members refuse another instance's messages, so the two histories cannot mix. `entries` replace the end of
/// the log.
fn restart_alone(
    storage: &mut dyn Storage,
    recovered: Recovered,
    node: NodeId,
    new_name: Option<ClusterId>,
    mut entries: Vec<Entry>,
) -> Result<EntryId, RecoveryError> {
    let Identity { name, instance: joined, .. } = Identity::read(&recovered.hard_state).unwrap_or_default();
    let old = configuration(recovered.latest_membership().ok_or(RecoveryError::Empty)?)?;
    if let Some(new) = new_name {
        // An interrupted call may have written the identity alone.
        let is_new = name != new_name || joined != old.instance;
        InvalidConfig::require(
            new.is_named() && is_new,
            "name",
            new,
            "a named ID that the storage does not have yet",
        )?;
    }
    let restart_after = recovered.snapshot_beyond_log();
    let last = restart_after.unwrap_or(recovered.last_logged());
    let id = EntryId::new(recovered.hard_state.term + 1, last.index + 1);

    // A node that is still catching up belongs to a newer instance than its last configuration names.
    let lineage = old.predecessors.iter().copied().chain(old.instance).chain(joined).collect();
    // A clone runs beside the original, so it does not inherit the address.
    let address = match old.members.get(node) {
        Some(member) if new_name.is_none() => member.address.clone(),
        _ => String::new(),
    };
    let owner = Identity { node, name: new_name.or(name), ..Identity::default() };
    let (hard, membership) = new_cluster(owner, address, recovered.store, id, lineage, old.revision)?;
    let truncate_from = entries.first().map(|entry| entry.id.index);
    entries.push(Entry { id, payload: EntryPayload::Membership(membership) });
    storage.write(&Write {
        hard_state: Some(hard),
        restart_after,
        truncate_from,
        entries,
        ..Write::default()
    })?;
    storage.sync()?;
    Ok(last)
}

fn configuration(membership: &Membership) -> Result<Configuration, StorageError> {
    Configuration::from_membership(membership)
        .map_err(|error| StorageError::Damaged(format!("the cluster configuration: {error}")))
}

/// The state of a new instance whose first configuration takes effect at entry `at`.
fn new_cluster(
    owner @ Identity { node, .. }: Identity,
    address: String,
    disk: StoreId,
    at: EntryId,
    mut predecessors: Vec<Instance>,
    revision: Option<Revision>,
) -> Result<(HardState, Membership), RecoveryError> {
    let random = || crate::types::config::random().map_err(|error| RecoveryError::Random(error.to_string()));
    let instance = Some(Instance::fresh(random()?));
    let identity = Identity { salt: random()?, instance, joining: true, ..owner };
    let mut hard = HardState { term: at.term, ..HardState::default() };
    identity.write(&mut hard);
    predecessors.dedup();
    predecessors.drain(..predecessors.len().saturating_sub(PREDECESSORS_KEPT));
    if predecessors.is_empty() {
        // A format 1 cluster has no instance. An entry still marks this cluster as recovered.
        predecessors.push(Instance::upgraded(0));
    }
    let configuration = Configuration {
        instance,
        version: at.index,
        members: NodeMap::from_iter([(node, MemberRecord { address, ..MemberRecord::default() })]),
        voters: NodeMap::from_iter([(node, Some(identity.store(disk)))]),
        predecessors,
        revision,
        ..Configuration::default()
    };
    Ok((hard, configuration.to_membership()))
}

/// Why a call on a [`Backup`] or on a stopped node's storage failed.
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
        r#source: std::io::Error,
    },
    /// The operating system's random number generator failed.
    #[error("not done: the system's random number generator failed: {0}")]
    Random(String),
    /// The ID for [`clone_as`] is not that of a name, or the storage has it already.
    #[error("not cloned: {0}")]
    Name(InvalidConfig),
    /// The state machine has failed [`Backup::check`].
    #[error("this program cannot take over the backup's state: {0}")]
    Incompatible(String),
    /// The copy that was to be deleted is that of its group's only member.
    #[error("not deleted: this node is the only member, so no other has a copy; check the directory")]
    OnlyCopy,
    /// [`skip_command`] has refused the entry.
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

quorate_core::impl_has_outcome!(BackupError, RecoveryError);

const PREDECESSORS_KEPT: usize = 8;
