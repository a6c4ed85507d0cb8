//! The revisions of the kit.

/// A fixed set of cases. Each revision includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[non_exhaustive]
pub enum Revision {
    /// Clauses 1 to 20, which need only the required methods of [`Transport`](crate::Transport).
    V1,
    /// Adds addresses, `dial` and throughput, which are clauses 21 to 23.
    V2,
}
