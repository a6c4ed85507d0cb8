//! A cluster member and its location.

use std::fmt;

use quorate_core::NodeId;

/// A failure domain, such as a data centre or rack.
#[doc(alias("rack", "datacenter", "failure domain"))]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize), serde(transparent))]
pub struct Zone(u32);

impl Zone {
    /// Creates a zone from a number.
    pub const fn new(id: u32) -> Self {
        Self(id)
    }

    /// Returns the number.
    pub const fn get(self) -> u32 {
        self.0
    }
}

impl fmt::Display for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "zone {}", self.0)
    }
}

/// A cluster member and its location.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize), serde(deny_unknown_fields))]
pub struct Member {
    /// The node.
    pub node: NodeId,
    /// The machine that the node runs on. A level that requires `k` replicas also requires `k` hosts, or all
    /// of the replicas' hosts if there are fewer.
    pub host: u64,
    /// Its zone.
    pub zone: Zone,
}

impl Member {
    /// Creates a member in zone 0, with its node ID as its host.
    pub const fn new(node: NodeId) -> Self {
        Self { node, host: node.get(), zone: Zone::new(0) }
    }
}

impl From<NodeId> for Member {
    fn from(node: NodeId) -> Self {
        Self::new(node)
    }
}

impl From<u64> for Member {
    fn from(node: u64) -> Self {
        Self::new(NodeId::new(node))
    }
}
