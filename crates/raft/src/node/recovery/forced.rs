//! Starts a new cluster instance whose only voter is one node.

use quorate_core::{ClusterId, InvalidConfig, NodeId, StoreId};

use super::error::RecoveryError;
use crate::engine::compat::owner::check_owner;
use crate::storage::{HardState, Recovered, Storage, StorageError, Write};
use crate::types::entry::{Entry, EntryId, EntryPayload, Membership};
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
pub(super) fn restart_alone(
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

pub(super) fn configuration(membership: &Membership) -> Result<Configuration, StorageError> {
    Configuration::from_membership(membership)
        .map_err(|error| StorageError::Damaged(format!("the cluster configuration: {error}")))
}

/// The state of a new instance whose first configuration takes effect at entry `at`.
pub(super) fn new_cluster(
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

const PREDECESSORS_KEPT: usize = 8;
