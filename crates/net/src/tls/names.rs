use quorate_core::{ClusterId, NodeId};

/// Maps a node ID to the subject alternative name (SAN) that its certificate must carry.
///
/// The name must be a DNS name or an IP address, and unique per node. It does not have to resolve. A wildcard
/// certificate can act as any node that it matches.
///
/// Use [`ClusterNames`] or a closure:
///
/// ```
/// use quorate_net::{NodeId, NodeNames};
///
/// let names = |node: NodeId| format!("db-{node}.eu.example.org");
/// assert_eq!(names.name(NodeId::new(7)), "db-7.eu.example.org");
/// ```
#[doc(alias = "SAN")]
pub trait NodeNames: Send + Sync + 'static {
    /// Returns the certificate name of `node`.
    fn name(&self, node: NodeId) -> String;
}

impl<F: Fn(NodeId) -> String + Send + Sync + 'static> NodeNames for F {
    fn name(&self, node: NodeId) -> String {
        self(node)
    }
}

/// The standard certificate naming scheme, `node-<node ID>.<cluster ID>.quorate`.
///
/// The node ID is decimal and the cluster ID has 16 hexadecimal digits. A certificate is therefore valid in only one
/// cluster, even if clusters share a CA.
///
/// ```
/// use quorate_net::{ClusterId, ClusterNames, NodeId, NodeNames};
///
/// let names = ClusterNames(ClusterId::new(0xc1));
/// assert_eq!(names.name(NodeId::new(7)), "node-7.00000000000000c1.quorate");
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClusterNames(
    /// The cluster.
    pub ClusterId,
);

impl NodeNames for ClusterNames {
    fn name(&self, node: NodeId) -> String {
        format!("node-{node}.{}.quorate", self.0)
    }
}
