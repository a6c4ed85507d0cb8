//! The results of an operator's calls.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use quorate_core::{NodeId, Outcome};

use crate::types::view::{Member, View};

/// The members of a store, and what each says about itself.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ClusterStatus {
    /// The newest view that any node has shown.
    pub view: View,
    /// The node that has asked the others.
    pub contact: NodeId,
    /// The nodes of that view, sorted by ID.
    pub nodes: Vec<NodeStatus>,
}

impl ClusterStatus {
    /// Whether all nodes answer and pass their health checks.
    pub fn is_healthy(&self) -> bool {
        self.nodes.iter().all(|node| node.problem.is_none())
    }
}

/// One node of a [`ClusterStatus`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct NodeStatus {
    /// Its ID and location.
    pub member: Member,
    /// Its part in the change in progress.
    pub role: Role,
    /// The address that it has advertised, if that is known.
    pub address: Option<String>,
    /// Why it is unhealthy, or why it has not answered.
    pub problem: Option<String>,
    /// `None` if it has not answered.
    pub details: Option<NodeDetails>,
}

/// A node's part in a membership change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Role {
    /// It is a member, and stays one.
    Member,
    /// The change in progress adds it.
    Joining,
    /// The change in progress removes it.
    Leaving,
}

/// What a node reports about its work. [`Progress`](crate::status::Progress) explains the counts.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct NodeDetails {
    /// How many more members can fail before some key could lose its quorum, as this node sees it.
    pub fault_tolerance: u64,
    /// Hints that wait for delivery.
    pub hints_queued: u64,
    /// Corrupt records that wait to be refetched.
    pub damaged: u64,
    /// Records received by state transfer since the node started.
    pub transferred: u64,
    /// The nodes from which its state transfer is unfinished, or whose vote is overdue.
    pub waiting_for: Vec<NodeId>,
}

/// One node's verified backup.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct BackupFile {
    /// The node, which is the only one that can start from the file.
    pub node: NodeId,
    /// The file.
    pub path: PathBuf,
    /// Its length.
    pub bytes: u64,
}

/// Why a call of an [`Admin`](super::Admin) failed. Each call can be repeated.
// `r#source` keeps thiserror from returning a cause that the text already gives.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AdminError {
    /// No node behind the seed has answered. The text has the reason for each address.
    #[error("not done: no node of a leaderless store has answered: {0}")]
    Unreachable(String),
    /// The request was refused, or its work failed.
    #[error("{reason}")]
    #[non_exhaustive]
    Failed {
        /// What went wrong, such as a [`ProcedureError`](crate::procedure::ProcedureError) or a missing
        /// access level.
        reason: String,
        /// Whether it may have taken effect.
        outcome: Outcome,
    },
    /// A file or directory on this machine cannot be used.
    #[error("cannot write the backup to {}: {source}", path.display())]
    #[non_exhaustive]
    File {
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        r#source: io::Error,
    },
    /// Some nodes have no complete backup. The files that were written stay, and each is intact.
    #[error("the backup is incomplete, and {} of its files were written: {}", files.len(), list(problems))]
    #[non_exhaustive]
    IncompleteBackup {
        /// The files that were written.
        files: Vec<BackupFile>,
        /// What is wrong with each of those nodes.
        problems: BTreeMap<NodeId, String>,
    },
}

impl AdminError {
    /// Whether the call may have changed the store.
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::Failed { outcome, .. } => *outcome,
            Self::Unreachable(_) | Self::File { .. } | Self::IncompleteBackup { .. } => Outcome::NotDone,
        }
    }
}

quorate_core::impl_has_outcome!(AdminError);

fn list(problems: &BTreeMap<NodeId, String>) -> String {
    Vec::from_iter(problems.iter().map(|(node, problem)| format!("node {node}: {problem}"))).join("; ")
}
