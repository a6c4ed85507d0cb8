//! The mistakes in a deployment that a node detects and cannot resolve by itself.

use quorate_core::{ClusterId, NodeId};

use crate::types::entry::EntryId;
use crate::types::wire::error::OLDER_PEER;

/// A disagreement between a node, its storage and its peers that an operator must resolve. No data was
/// deleted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Misconfiguration {
    /// The storage was written by another node.
    #[error("node {node} was given the storage of node {}; check the node ID and the directory", list(.owners, " or "))]
    #[non_exhaustive]
    WrongNode {
        /// The configured node.
        node: NodeId,
        /// The owner. Format 1 storage may leave several candidates.
        owners: Vec<NodeId>,
    },
    /// A peer's log comes from another bootstrap, restore or forced recovery.
    #[error(
        "node {peer} holds the log of a different cluster than this node; check addresses and directories, and which \
         of the two has your data; delete the other's copy of this group, as `quorate-admin delete-service` does, so that \
         its nodes can join empty"
    )]
    #[non_exhaustive]
    ForeignCluster {
        /// The peer.
        peer: NodeId,
    },
    /// Another cluster has taken the place of this storage's cluster, usually by a restore or forced
    /// recovery.
    #[error(
        "another cluster has replaced this node's cluster; if that is a mistake, stop the other one and use \
         forced recovery here; otherwise move this directory away, start empty and add the node"
    )]
    Fenced,
    /// A newly restored or recovered node found a working cluster or a second recovery, and stopped.
    #[error(
        "this node was restored or recovered, but node {peer} runs a working or separately recovered cluster; \
         start this node empty to join that one, or stop all nodes and repeat the recovery on one only"
    )]
    #[non_exhaustive]
    RecoveryConflict {
        /// The peer.
        peer: NodeId,
    },
    /// So many voters have lost their storage that no leader can be elected.
    #[error(
        "no majority is left because these voters have lost their storage: {}; mount their volumes, or if those are lost, \
         use forced recovery (`quorate-admin recover`) or restore a backup", list(.wiped, ", ")
    )]
    #[non_exhaustive]
    MajorityLost {
        /// The voters that run on an empty or replaced storage, which has no vote.
        wiped: Vec<NodeId>,
    },
    /// A cluster exists and this node was never added, or was removed.
    #[error(
        "node {node} is not a member of the existing cluster; add it with a membership change on a member \
         (editing the configured list does not change membership)"
    )]
    #[non_exhaustive]
    NotMember {
        /// This node.
        node: NodeId,
    },
    /// Two running processes use one node ID. The peers talk only to the newer one.
    #[error("two running processes use the ID of node {node}; stop the one that was started by mistake")]
    #[non_exhaustive]
    DuplicateNode {
        /// The node.
        node: NodeId,
    },
    /// Two empty nodes list different initial members.
    #[error(
        "cannot bootstrap: this node lists members {} but node {peer} lists {}; give all the same list",
        list(.ours, ", "), list(.theirs, ", ")
    )]
    #[non_exhaustive]
    BootstrapMismatch {
        /// The peer.
        peer: NodeId,
        /// This node's list.
        ours: Vec<NodeId>,
        /// The peer's list.
        theirs: Vec<NodeId>,
    },
    /// This node is empty and cannot reach initial members that might hold data.
    #[error(
        "this node's storage is empty and these members have not answered: {}; start them, or check their \
         addresses and this node's directory", list(.missing, ", ")
    )]
    #[non_exhaustive]
    InitialMembersMissing {
        /// The unreachable members.
        missing: Vec<NodeId>,
    },
    /// An on-disk state machine is ahead of the log, or belongs to another cluster.
    #[error(
        "the state machine's database (applied entry {applied}) does not belong to this log (last entry {last}); \
         check both paths, or move both away and start the node empty"
    )]
    #[non_exhaustive]
    ForeignStateMachine {
        /// The last entry that the database has applied.
        applied: EntryId,
        /// The log's last entry.
        last: EntryId,
    },
    /// An on-disk state machine is empty or older than the log's latest snapshot, whose data it must hold.
    #[error(
        "the state machine's database is missing or older than entry {needed}, the latest snapshot; check its \
         path, or move the database and the log away and start the node empty"
    )]
    #[non_exhaustive]
    StateMachineLost {
        /// The entry that the database must have applied.
        needed: EntryId,
    },
    /// The log was restored from a backup, which would overwrite the data in an on-disk state machine.
    #[error(
        "this log was restored from a backup, but the state machine's database has data; start with a new one"
    )]
    RestoreOverStateMachine,
    /// The cluster has committed a newer [application version](crate::StateMachine::application_version) than
    /// this program's.
    #[error(
        "this program has application version {own}, but the cluster needs {cluster}; run the newer program"
    )]
    #[non_exhaustive]
    ApplicationTooOld {
        /// This program's version.
        own: u32,
        /// The cluster's version.
        cluster: u32,
    },
    /// This node's data is corrupt, and no peer can [repair](crate::manual::repair) it.
    #[error(
        "this node's data is damaged and was not repaired ({damage}); if a majority is intact, start those nodes and \
         restart this one; otherwise run `quorate-admin recover` on a node that `quorate-admin verify` finds intact, or \
         restore a backup"
    )]
    #[non_exhaustive]
    Unrepairable {
        /// What is corrupt, and what kept it from being repaired.
        damage: String,
    },
    /// An earlier process on this storage stopped with [`RecoveryConflict`](Self::RecoveryConflict).
    #[error(
        "this node was restored or recovered, but then found a working or separately recovered cluster; \
         start this node empty to join that one, or stop all nodes and repeat the recovery on one only"
    )]
    RecoveryAbandoned,
    /// A restore into this storage did not finish.
    #[error("a restore into this storage was interrupted; repeat it, or use a new directory to start empty")]
    RestoreInterrupted,
    /// The storage has another [cluster name](ClusterId::from_name) than the transport.
    #[error(
        "this storage belongs to a cluster with another name (ID {stored}, not {configured}); build the endpoint with \
         that name, also after adopting it; to make a \
         copy into a new cluster, run `quorate-admin clone` on one node's directory and start the other nodes empty"
    )]
    #[non_exhaustive]
    WrongCluster {
        /// The storage's cluster.
        stored: ClusterId,
        /// The transport's cluster.
        configured: ClusterId,
    },
    /// The storage is in format 1, and needs `recovery::convert_format_1`. The node has written nothing.
    #[error(
        "this storage is in Raft format 1; stop all members, and run `quorate-admin convert` on their directories (or \
         call `recovery::convert_format_1`); if the other members are converted already, start this node empty"
    )]
    Format1,
    /// A peer speaks an older protocol than this node does. Its messages are dropped.
    #[error("node {peer} is refused, because {OLDER_PEER}")]
    #[non_exhaustive]
    PeerTooOld {
        /// The peer.
        peer: NodeId,
    },
}

fn list(nodes: &[NodeId], separator: &str) -> String {
    nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(separator)
}
