//! Weighted nodes, and changes to a list of them.

use quorate_core::NodeId;

use crate::{Error, NODES_MAX};

/// A node ID and its weight.
///
/// Converts from a [`NodeId`] or `u64` with weight 1, and from an `(id, weight)` pair.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize), serde(deny_unknown_fields))]
pub struct Node {
    /// The node's ID.
    pub id: NodeId,
    /// The node's relative share of the keys. A weight of 0 drains it: it stays a member but gets no keys.
    pub weight: u32,
}

impl Node {
    /// Creates a node with the given weight.
    pub const fn new(id: NodeId, weight: u32) -> Self {
        Self { id, weight }
    }
}

impl From<NodeId> for Node {
    fn from(id: NodeId) -> Self {
        Self { id, weight: 1 }
    }
}

impl From<u64> for Node {
    fn from(id: u64) -> Self {
        NodeId::new(id).into()
    }
}

impl From<(u64, u32)> for Node {
    fn from((id, weight): (u64, u32)) -> Self {
        Self { id: NodeId::new(id), weight }
    }
}

/// A membership change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    /// Adds the node or changes its weight.
    Set(Node),
    /// Removes the node.
    Remove(NodeId),
}

/// Sorts the nodes by ID, the order in which every placement is built.
pub(crate) fn sorted<N: Into<Node>>(nodes: impl IntoIterator<Item = N>) -> Result<Vec<Node>, Error> {
    let mut sorted: Vec<Node> = nodes.into_iter().map(Into::into).collect();
    sorted.sort_unstable();
    if let Some(pair) = sorted.windows(2).find(|pair| pair[0].id == pair[1].id) {
        return Err(Error::DuplicateNode(pair[0].id));
    }
    if sorted.len() > NODES_MAX {
        return Err(Error::TooManyNodes { nodes: sorted.len(), max: NODES_MAX });
    }
    Ok(sorted)
}

/// The nodes after `changes`, in ID order.
pub(crate) fn changed(nodes: &[Node], changes: &[Change]) -> Result<Vec<Node>, Error> {
    let mut after: std::collections::BTreeMap<NodeId, u32> =
        nodes.iter().map(|node| (node.id, node.weight)).collect();
    for change in changes {
        match *change {
            Change::Set(node) => {
                after.insert(node.id, node.weight);
            }
            Change::Remove(id) => {
                after.remove(&id).ok_or(Error::UnknownNode(id))?;
            }
        }
    }
    sorted(after.into_iter().map(|(id, weight)| Node { id, weight }))
}
