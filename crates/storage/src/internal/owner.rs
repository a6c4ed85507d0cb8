//! Binds single-leader and multi-leader storage to a node ID. Leaderless storage is bound by its roster.
//!
//! The entry is a version byte and the little-endian node ID. Later versions may append fields.

use bytes::Bytes;
use quorate_core::NodeId;

use crate::error::InvalidConfig;

/// The error for storage that `node` does not own. Format 1 does not always name the `owner`.
pub fn wrong_node(node: NodeId, owner: Option<NodeId>) -> InvalidConfig {
    let owner = owner.map_or_else(|| "unknown".to_owned(), |owner| owner.to_string());
    let reason = format!(
        "the storage belongs to another node and was not changed (this is node {node}, the storage's node is {owner}); use \
         this node's own storage or an empty one"
    );
    InvalidConfig::conflict("node", reason)
}

/// The entry that names `node`.
pub fn entry(node: NodeId) -> Bytes {
    [&[VERSION][..], &node.get().to_le_bytes()].concat().into()
}

/// Checks that the `stored` entry names `node`.
pub fn check(stored: &[u8], node: NodeId) -> Result<(), InvalidConfig> {
    let owner = stored.strip_prefix(&[VERSION]).and_then(<[u8]>::first_chunk);
    match owner.map(|id| NodeId::new(u64::from_le_bytes(*id))) {
        Some(owner) if owner == node => Ok(()),
        Some(owner) => Err(wrong_node(node, Some(owner))),
        None => {
            Err(InvalidConfig::conflict("recovered", "stored metadata is corrupt or from a newer version"))
        }
    }
}

const VERSION: u8 = 1;
