use quorate_core::NodeId;
use quorate_ring::Location;

/// A node that can hold replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Node {
    pub(super) id: NodeId,
    pub(super) state: NodeState,
    pub(super) weight: u32,
    pub(super) capacity: u64,
    pub(super) location: Option<Location>,
}

/// What a node's replicas need, and whether it can take more.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize), serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum NodeState {
    /// It gets its share of the replicas.
    #[default]
    Up,
    /// It serves its replicas, but accepts no more.
    #[doc(alias("unschedulable", "full"))]
    Cordoned,
    /// It serves its replicas until they have moved away.
    Draining,
    /// It does not answer, but may return. It keeps its replicas, and their partitions move only for a
    /// repair.
    Down,
    /// It is not expected to return. Its replicas are replaced before anything else is done.
    Dead,
}

impl Node {
    /// Creates a node that is up, with weight 1, no capacity limit and no location.
    pub fn new(id: impl Into<NodeId>) -> Self {
        Self { id: id.into(), state: NodeState::Up, weight: 1, capacity: u64::MAX, location: None }
    }

    /// Sets the node's relative share of the size and load.
    #[must_use]
    pub fn weight(self, weight: u32) -> Self {
        Self { weight, ..self }
    }

    /// Sets the node's state.
    #[must_use]
    pub fn state(self, state: NodeState) -> Self {
        Self { state, ..self }
    }

    /// Sets the weight to zero, which acts as [`NodeState::Draining`].
    #[must_use]
    pub fn drain(self) -> Self {
        self.weight(0)
    }

    /// Limits the total size of the node's replicas, in bytes.
    #[must_use]
    pub fn capacity(self, bytes: u64) -> Self {
        Self { capacity: bytes, ..self }
    }

    /// Sets the node's zone and rack. If one node has a location, each node that keeps its replicas needs
    /// one.
    #[must_use]
    pub fn location(self, location: Location) -> Self {
        Self { location: Some(location), ..self }
    }

    /// Sets the node's zone, with an unnamed rack.
    #[must_use]
    pub fn zone(self, zone: impl Into<String>) -> Self {
        self.location(Location::new(zone, ""))
    }
}

impl From<NodeId> for Node {
    fn from(id: NodeId) -> Self {
        Self::new(id)
    }
}

impl From<u64> for Node {
    fn from(id: u64) -> Self {
        Self::new(id)
    }
}

impl From<quorate_ring::Node> for Node {
    fn from(node: quorate_ring::Node) -> Self {
        Self::new(node.id).weight(node.weight)
    }
}
