//! A node's role in its epoch.

use quorate_core::{NodeId, Time};

use super::io::RequestId;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Role {
    Leader,
    Candidate(Candidacy),
    Follower,
}

/// A promotion that begins, or has begun, an epoch.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Candidacy {
    pub(crate) request: Option<RequestId>,
    pub(crate) deadline: Time,
    /// How many peers must be fenced.
    pub(crate) needed: usize,
    /// A rebuild waits until then, or until all peers follow, so that it can yield to a concurrent one.
    pub(crate) not_before: Time,
    /// The peer from which the candidate catches up.
    pub(crate) donor: Option<NodeId>,
}
