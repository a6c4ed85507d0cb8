//! The errors between a client and a node.

use quorate_core::{NodeId, Outcome};
use quorate_storage::error::WireError;
use quorate_transport::{Access, CallError};

/// A failure that only a [`Client`](crate::client::Client) has. [`outcome`](Self::outcome) tells whether the
/// operation may have taken effect.
// `r#source` keeps thiserror from returning a cause that the text already gives.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// No node was reached in time, or all have refused the connection.
    #[error("request not sent: no node of the store was reached: {reason}")]
    #[non_exhaustive]
    Unreachable {
        /// The latest failure.
        reason: String,
    },
    /// The client's credential does not allow the operation.
    #[error("request denied: it needs `{needed}` access, which the client's credential lacks")]
    #[non_exhaustive]
    Denied {
        /// The access level that the operation needs.
        needed: Access,
    },
    /// The node has rejected the operation, for example because it lacks the keyspace.
    #[error("node {node}: {reason}")]
    #[non_exhaustive]
    Rejected {
        /// The node.
        node: NodeId,
        /// The text of the node's error.
        reason: String,
    },
    /// The call to a node has failed.
    #[error("the call to node {node} failed: {source}")]
    #[non_exhaustive]
    Call {
        /// The node.
        node: NodeId,
        /// The transport's error.
        r#source: CallError,
        /// Whether the operation may have taken effect. A read has none.
        outcome: Outcome,
    },
    /// The node's response cannot be decoded.
    #[error("outcome unknown: the response of node {node} cannot be decoded: {source}")]
    #[non_exhaustive]
    Malformed {
        /// The node.
        node: NodeId,
        /// What is wrong with the response.
        r#source: WireError,
    },
}

impl ClientError {
    /// Whether the operation may have taken effect.
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::Unreachable { .. } | Self::Denied { .. } | Self::Rejected { .. } => Outcome::NotDone,
            Self::Call { outcome, .. } => *outcome,
            Self::Malformed { .. } => Outcome::Unknown,
        }
    }
}

quorate_core::impl_has_outcome!(ClientError);
