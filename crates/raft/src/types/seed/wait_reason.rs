//! The reasons for which a node with a seed waits, instead of forming or joining a cluster.

use quorate_core::NodeId;

/// Why a node that started from a [`Seed`](super::Seed) has neither formed a cluster nor joined one. It keeps
/// trying.
#[doc(alias("bootstrap blocker", "Doubt"))]
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WaitReason {
    /// The node has just started, or has restarted during the first election.
    #[error("listening for an existing cluster before forming one")]
    Listening,
    /// A name has no answer.
    #[error("a seed does not resolve: {0}")]
    Unresolved(String),
    /// A listed address has not answered, and may belong to an existing cluster.
    #[error(
        "{address} has not answered and may hold data ({cause}); correct that, and remove it from the seed only if its process is gone"
    )]
    #[non_exhaustive]
    Unreachable {
        /// The address.
        address: String,
        /// What the transport reported, such as a wrong secret or cluster ID.
        cause: String,
    },
    /// No listed address leads to this process.
    #[error("the seed does not list this process yet; publish processes before they are ready")]
    NotListed,
    /// Fewer processes than [`size`](super::Seed::size) have answered.
    #[error("found {found} of the {size} processes that a new cluster needs; each needs an ID of its own")]
    #[non_exhaustive]
    TooFew {
        /// The number of distinct node IDs, including this node's.
        found: usize,
        /// The number that is needed.
        size: usize,
    },
    /// The list is so long that a resolver may have cut it.
    #[error("the seed has more than 31 addresses; form the cluster with fewer, and then add the rest")]
    TooMany,
    /// Another process expects another size.
    #[error("node {node} expects a cluster of {size}; give all processes the same size")]
    #[non_exhaustive]
    OtherSize {
        /// The process.
        node: NodeId,
        /// Its setting.
        size: usize,
    },
    /// This process is ready, but the named one waits itself or finds other processes behind the seed.
    #[error("node {0} is not ready to form the cluster with the same processes; see its log if this lasts")]
    OtherView(NodeId),
    /// All processes are empty, and wait for `init` or for a restore.
    #[doc(alias = "init")]
    #[error(
        "no process has a cluster to join; if this cluster or service is new, run `quorate-admin init` once; \
         otherwise check the volumes and the seed, or restore a backup"
    )]
    BootstrapOff,
    /// The named node has a cluster's log, and this node is not a member yet.
    #[error(
        "node {0} has a cluster; waiting for its leader to add this node, by autopilot or `change_members`"
    )]
    NotAdded(NodeId),
    /// `Node::leave` has removed this node.
    #[error("this node has left its cluster; shut it down, or restart it to join again")]
    Left,
    /// The named node has seen a cluster, but no process that answers has its log.
    #[error(
        "node {0} has seen a cluster whose members do not answer; start them or restore a backup, or to start over, \
         stop all processes and delete this group's data on each"
    )]
    ClusterMissing(NodeId),
    /// The named node has the log of another cluster than this node.
    #[error(
        "node {0} has the log of another cluster; delete this group's data on the nodes of the cluster that is not wanted"
    )]
    ForeignCluster(NodeId),
    /// The process at this address answers, but does not run this group.
    #[error(
        "the process at {0} answers, but has not started this service or group; if it has finished starting, check the name"
    )]
    NotStarted(String),
    /// The named node has a cluster's log, but no member that answers has a leader, which alone could add
    /// this node.
    #[error(
        "node {0} has a cluster, but knows no leader to add this node; if this lasts, the health of node {0} names the cause"
    )]
    NoLeader(NodeId),
}
