//! The autopilot's decisions, as events and the log report them.

use std::fmt;

use quorate_core::NodeId;

use crate::types::error::AdminError;

/// Something that a leader with a [`Seed`](super::Seed) did to its members, and why.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Decision {
    /// What it did.
    pub action: Action,
    /// Why.
    pub reason: Reason,
    /// Why the action failed, if it did. The leader decides again later.
    pub error: Option<AdminError>,
}

/// A change of the members. Without the [`Autopilot`](super::Autopilot), there are only `SetAddress` and
/// those for [`Reason::Restored`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Action {
    /// Adds a node as a learner, at this address.
    Add(NodeId, String),
    /// Records a member's new address.
    SetAddress(NodeId, String),
    /// Gives learners a vote.
    Promote(Vec<NodeId>),
    /// Makes a node a learner, or cancels its promotion.
    Demote(NodeId),
    /// Moves a vote in one step.
    #[non_exhaustive]
    Swap {
        /// It becomes a learner.
        voter: NodeId,
        /// It becomes a voter.
        learner: NodeId,
    },
    /// Removes a member.
    Remove(NodeId),
    /// Leaves a dead voter in the list.
    Keep(NodeId),
    /// Makes a voter the leader.
    TransferLeadership(NodeId),
    /// Adds a node that votes once it has caught up, at this address.
    AddVoter(NodeId, String),
}

/// The cause of an [`Action`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Reason {
    /// A process asked to join.
    Joined,
    /// A member reported another address.
    Moved,
    /// There are too few voters, and learners are stable.
    TooFewVoters,
    /// There are too many voters.
    TooManyVoters,
    /// The node has been unavailable for `stable_after`.
    Unavailable,
    /// The node has been silent for `remove_after`.
    Dead,
    /// A removal would leave too few voters to survive a failure, and no learner can take the vote.
    QuorumAtRisk,
    /// The voters are spread better over the zones afterwards.
    Zones,
    /// The other node has a higher `leader_priority`.
    Priority,
    /// A restore or a forced recovery has left fewer voters than the seed's `size`, and an empty process
    /// asked to join.
    Restored,
}

impl fmt::Display for Decision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, because {}", self.action, self.reason)?;
        if let Some(error) = &self.error {
            write!(f, "; failed: {error}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Add(node, address) => write!(f, "add node {node} at {address} as a learner"),
            Self::AddVoter(node, address) => write!(f, "add node {node} at {address} as a voter"),
            Self::SetAddress(node, address) => write!(f, "move node {node} to {address}"),
            Self::Promote(nodes) => {
                write!(
                    f,
                    "promote node {}",
                    Vec::from_iter(nodes.iter().map(NodeId::to_string)).join(" and node ")
                )
            }
            Self::Demote(node) => write!(f, "make node {node} a learner"),
            Self::Swap { voter, learner } => write!(f, "move the vote of node {voter} to node {learner}"),
            Self::Remove(node) => write!(f, "remove node {node}"),
            Self::Keep(node) => write!(f, "keep the dead node {node}"),
            Self::TransferLeadership(node) => write!(f, "make node {node} the leader"),
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Joined => "it asked to join",
            Self::Moved => "it reported that address",
            Self::TooFewVoters => "there are too few voters",
            Self::TooManyVoters => "there are too many voters",
            Self::Unavailable => "it has been unavailable for `stable_after`",
            Self::Dead => "it has been silent for `remove_after`",
            Self::QuorumAtRisk => "too few voters would remain; start another process",
            Self::Zones => "that spreads the voters over more zones",
            Self::Priority => "of a higher `leader_priority`",
            Self::Restored => "the restored cluster has too few voters",
        })
    }
}
