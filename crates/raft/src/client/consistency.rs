//! The consistency levels of a client's queries.

/// How current a query's answer is. The [manual](crate::manual::reads) compares the levels.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum Consistency {
    /// As [`Node::read`](crate::Node::read): it reflects each command that any client had seen acknowledged.
    #[default]
    Linearizable,
    /// As [`Node::lease_read`](crate::Node::lease_read): the same, while the servers' clocks keep to their
    /// drift limit.
    Lease,
    /// As [`Node::sequential_read`](crate::Node::sequential_read): it reflects this client's own commands and
    /// earlier answers. It needs no leader.
    Sequential,
    /// As [`Node::local`](crate::Node::local): it may be arbitrarily stale.
    Local,
}
