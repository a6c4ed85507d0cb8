//! The errors of the operator's calls.

use quorate_core::{NodeId, Outcome};

use super::Misconfiguration;

/// Why a membership change, leadership transfer or member query failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AdminError {
    /// No leader was ready within `proposal_timeout`.
    #[error("not done: no leader was ready in time; check that a majority of the voters is running")]
    NoLeader,
    /// The node has no leader for a reason that needs an operator, or a new member belongs to another
    /// cluster.
    #[error("not done: {0}")]
    Misconfigured(Misconfiguration),
    /// The precondition of [`Change::if_version`](crate::types::membership::Change::if_version) failed.
    #[error("not done: the membership has version {actual}, not {expected}; read the member list again")]
    #[non_exhaustive]
    VersionMismatch {
        /// The version that the change expected.
        expected: u64,
        /// The committed version.
        actual: u64,
    },
    /// The request names a node that is not a member.
    #[error("not done: node {0} is not a member; check the member list")]
    UnknownMember(NodeId),
    /// The change adds a node that already votes at another address.
    #[error("not done: node {0} is already a voter at another address; use a new ID, or change its address")]
    AlreadyMember(NodeId),
    /// The change gives one node two roles.
    #[error("not done: the change gives node {0} two roles; to replace its disk, just start it empty")]
    ConflictingRoles(NodeId),
    /// This node's new address is longer than 512 bytes or has a control character.
    #[error("not done: the address of node {0} must have at most 512 bytes and no control characters")]
    InvalidAddress(NodeId),
    /// The transport cannot use an address of the change, a new member needs one, or a node is given two.
    #[error("not done: {0}")]
    UnusableAddress(UnusableAddress),
    /// This member already has the address.
    #[error("not done: node {0} already has that address; remove or move it in the same change")]
    AddressInUse(NodeId),
    /// The remaining voters would have no working majority.
    #[error(
        "not done: the change would leave {healthy} healthy voters of {voters}, which is no majority; add \
         a voter, or repair or remove the failed ones first"
    )]
    #[non_exhaustive]
    WouldLoseQuorum {
        /// How many of the remaining voters are healthy.
        healthy: usize,
        /// How many voters would remain.
        voters: usize,
    },
    /// The configuration would not fit in a message or a log entry.
    #[error("not done: the configuration needs {len} bytes and the limit is {max}; use fewer members")]
    #[non_exhaustive]
    TooLarge {
        /// Its size in bytes.
        len: usize,
        /// The limit in bytes.
        max: usize,
    },
    /// The transfer's target is a learner or is unreachable.
    #[error("not done: node {0} cannot lead because it is a learner or unreachable; choose another voter")]
    CannotLead(NodeId),
    /// No other voter can take over.
    #[error("not done: no other voter is reachable and caught up; check the member list")]
    NoSuccessor,
    /// Too many calls are waiting on this node.
    #[error("not done: too many calls are waiting on this node; retry later")]
    Overloaded,
    /// The node had stopped before the call.
    #[error("not done: the node has stopped; call another member")]
    NotRunning,
    /// The request was sent but did not finish in time. A recorded change continues in the background.
    #[error(
        "outcome unknown: the request did not finish in time and may still complete; check the member list \
         for a node that is unreachable or catching up"
    )]
    TimedOut,
    /// A later change altered or cancelled this one.
    #[error("outcome unknown: a later membership change overrode this one; check the member list")]
    Superseded,
    /// The node stopped during the call.
    #[error("outcome unknown: the node stopped during the call; check the member list on another member")]
    Stopped,
    /// A new member runs an older [application version](crate::StateMachine::application_version) than the
    /// cluster.
    #[error(
        "not done: node {node} has application version {version}, but the cluster needs {required}; upgrade it first"
    )]
    #[non_exhaustive]
    ApplicationTooOld {
        /// The new member.
        node: NodeId,
        /// Its version.
        version: u32,
        /// The cluster's version.
        required: u32,
    },
    /// The node could not catch up, or its state has no encoding. It took no snapshot and kept its log.
    #[error("no snapshot was taken: {0}")]
    SnapshotFailed(String),
    /// The cluster needs this node, or may need it.
    #[error("not safe to stop: {0}")]
    UnsafeToStop(String),
    /// A member has not declared the application version that was to be committed.
    #[error(
        "not done: node {node} has not declared application version {version}; check that it is running the new program, \
         is healthy"
    )]
    #[non_exhaustive]
    VersionNotDeclared {
        /// The member.
        node: NodeId,
        /// The version.
        version: u32,
    },
    /// The replicas are not compared, so it is unknown which of them differ.
    #[error(
        "not done: the replicas are not compared; that needs a state machine with a digest, \
         `divergence_check_interval`"
    )]
    NotCompared,
    /// The replica that was to be kept is quarantined, or was rebuilt while the call waited for the
    /// leadership.
    #[error(
        "not done: this node is quarantined or was just rebuilt, so its state cannot be kept; choose another replica"
    )]
    Quarantined,
    /// This member could not back up its state, so no replica was rebuilt.
    #[error("not done: node {0} could not back up its state, so no replica was rebuilt; its log says why")]
    BackupFailed(NodeId),
    /// This member was rebuilt from the kept replica, and has since applied a command differently.
    #[error(
        "outcome unknown: node {0} was rebuilt and differs again, so `apply` is still not deterministic; deploy the fix \
         on all nodes, and repeat the call"
    )]
    DiffersAgain(NodeId),
    /// The kept replica lost the leadership, or the others did not all have its state in time.
    #[error(
        "outcome unknown: not all replicas have the kept state yet; check that each runs this release and has room for a \
         backup, and repeat the call on the same node to continue"
    )]
    Interrupted,
}

impl From<UnusableAddress> for AdminError {
    fn from(error: UnusableAddress) -> Self {
        Self::UnusableAddress(error)
    }
}

impl AdminError {
    /// Whether the request took effect: not done, or unknown.
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::TimedOut | Self::Superseded | Self::Stopped | Self::DiffersAgain(_) | Self::Interrupted => {
                Outcome::Unknown
            }
            _ => Outcome::NotDone,
        }
    }
}

/// An entry of a member list that cannot work: the transport cannot use its address, or its ID already has
/// another.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("node {node} cannot be reached at {address:?}: {reason}")]
#[non_exhaustive]
pub struct UnusableAddress {
    /// The member.
    pub node: NodeId,
    /// Its address.
    pub address: String,
    /// What is wrong with it.
    pub reason: String,
}

impl UnusableAddress {
    pub(crate) fn repeated(node: NodeId, earlier: &str, address: String) -> Self {
        Self {
            node,
            address,
            reason: format!("its ID is already listed with {earlier:?}; list each ID once"),
        }
    }
}
