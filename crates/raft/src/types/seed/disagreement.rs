//! Reports members whose settings ask for different numbers of voters.

use std::fmt;

use quorate_core::NodeId;

/// A member whose settings ask for another number of voters than this node's, from `Node::disagreements`.
///
/// That number is [`Autopilot::voters`](super::Autopilot::voters), or else [`Seed::size`](super::Seed::size).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Disagreement {
    /// The member.
    pub node: NodeId,
    /// The number of voters that the member asks for.
    pub theirs: usize,
    /// The number of voters that this node asks for.
    pub ours: usize,
}

impl fmt::Display for Disagreement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, theirs, ours } = self;
        write!(f, "node {node} has a `size` of {theirs}, and this node has {ours}; give all nodes the same")
    }
}
