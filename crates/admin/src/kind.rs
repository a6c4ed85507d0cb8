//! The kinds of service of a `quorate::Cluster`, as far as their administration differs.

use quorate_operator::layout::{LEADERLESS_KIND, SHARDED_KIND};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// One Raft group, whatever its state machine.
    Group,
    Sharded,
    Leaderless,
}

impl Kind {
    /// The kind that a node or a marker names. As on a node, that of a later release counts as one Raft
    /// group.
    pub(crate) fn named(name: &str) -> Self {
        match name {
            SHARDED_KIND => Self::Sharded,
            LEADERLESS_KIND => Self::Leaderless,
            _ => Self::Group,
        }
    }
}
