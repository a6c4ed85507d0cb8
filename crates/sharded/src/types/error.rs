use quorate_core::{InvalidConfig, NodeId, Outcome};
use quorate_partition::PartitionId;
use quorate_transport::error::RegisterError;

/// Why a client's call failed. Its [`outcome`](Self::outcome) says whether it took effect.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No server executed the call within the timeout. It holds the last cause.
    #[error("not done: {0}")]
    Unavailable(String),
    /// The call was sent, and no answer came within the timeout. It may still take effect, once.
    #[error("outcome unknown, so read before you retry: {0}")]
    Indeterminate(String),
    /// The call cannot succeed as it is: it is too large, does not fit the server's types or is not allowed.
    #[error("not done: {0}")]
    Rejected(String),
    /// The servers refused the connection, as they do for another cluster ID or secret.
    #[error("not done: {0}")]
    Refused(String),
    /// The command was applied, but its response is too large, was evicted or does not fit the client's type.
    #[error("the command was applied, but its response is lost: {0}")]
    ResponseLost(String),
    /// The drain is recorded, and goes on when the obstacle is gone.
    #[error("node {node} is still draining: {range} has no majority; restart one of its nodes")]
    #[non_exhaustive]
    DrainBlocked {
        /// The node that is draining.
        node: NodeId,
        /// One of its ranges that cannot move.
        range: PartitionId,
    },
    /// The drain is recorded, and goes on when a node can take the replicas.
    #[error(
        "node {node} is still draining: too few nodes can take its replicas; add, restart or upgrade one"
    )]
    #[non_exhaustive]
    DrainNeedsNode {
        /// The node that is draining.
        node: NodeId,
    },
    /// A backup file cannot be written or read, is damaged, or does not fit the program.
    #[error("not done: {0}")]
    Backup(String),
    /// The replicas of the key's range differ and no majority has the same state, so the range has refused the
    /// call until its timeout. [`Client::keep_replica`](crate::Client::keep_replica) ends the dispute.
    #[error("not done: {0}")]
    Disputed(String),
}

impl Error {
    /// Its text, without the outcome.
    pub(crate) fn cause(&self) -> String {
        match self {
            Self::Unavailable(cause)
            | Self::Indeterminate(cause)
            | Self::Rejected(cause)
            | Self::Refused(cause)
            | Self::Disputed(cause)
            | Self::Backup(cause) => cause.clone(),
            other => other.to_string(),
        }
    }

    /// Whether the call took effect.
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::Unavailable(_)
            | Self::Rejected(_)
            | Self::Refused(_)
            | Self::Backup(_)
            | Self::Disputed(_) => Outcome::NotDone,
            Self::Indeterminate(_) | Self::DrainBlocked { .. } | Self::DrainNeedsNode { .. } => {
                Outcome::Unknown
            }
            Self::ResponseLost(_) => Outcome::Done,
        }
    }
}

quorate_core::impl_has_outcome!(Error);

/// Why a server did not start. Nothing is left running.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// A setting is out of range, or does not fit the transport or the log.
    #[error(transparent)]
    Config(#[from] InvalidConfig),
    /// The metadata group did not start.
    #[error(transparent)]
    Raft(#[from] quorate_raft::error::StartError),
    /// The transport is closed, or already has a sharded server.
    #[error("cannot serve on the transport: {0}")]
    Transport(RegisterError),
}

impl From<RegisterError> for StartError {
    fn from(error: RegisterError) -> Self {
        Self::Transport(error)
    }
}
