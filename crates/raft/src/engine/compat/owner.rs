//! Finds the node that a storage belongs to. Format 1 records none, so there the owner is inferred.

use quorate_core::NodeId;

use crate::storage::{Recovered, Standing};
use crate::types::error::Misconfiguration;
use crate::types::identity::Identity;

/// Refuses state that another node wrote. Format 1 may leave several possible owners.
pub(crate) fn check_owner(recovered: &Recovered, node: NodeId) -> Result<(), Misconfiguration> {
    let hard = &recovered.hard_state;
    let owners: Vec<NodeId> = match (Identity::read(hard), recovered.latest_membership()) {
        (Some(identity), _) => vec![identity.node],
        // A node never records its own store among those of its peers.
        (None, Some(membership)) if hard.standing == Standing::Voter || hard.stores.contains_key(&node) => {
            membership.voters.keys().copied().filter(|id| !hard.stores.contains_key(id)).collect()
        }
        _ => Vec::new(),
    };
    if owners.is_empty() || owners.contains(&node) {
        return Ok(());
    }
    Err(Misconfiguration::WrongNode { node, owners })
}

/// The owner, if only one node can be it.
#[cfg(feature = "driver")]
pub(crate) fn sole_owner(recovered: &Recovered) -> Option<NodeId> {
    // `check_owner` names the owner only when it refuses a node. It refuses at least one of any two IDs.
    [0, 1].into_iter().find_map(|node| match check_owner(recovered, NodeId::new(node)) {
        Err(Misconfiguration::WrongNode { owners, .. }) if owners.len() == 1 => Some(owners[0]),
        _ => None,
    })
}
