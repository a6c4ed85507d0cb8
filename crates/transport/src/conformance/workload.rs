//! What a transport can carry, according to the clauses that it keeps.

use std::fmt;

use thiserror::Error;

/// Something that runs on a transport. [`Report::carries`](super::Report::carries) checks one.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum Workload {
    /// Raft with a fixed list of members. It relies on clauses 1 to 20, and on 23.
    Raft,
    /// The quorum store with a fixed list of members. It relies on the same clauses as Raft.
    Quorum,
    /// `quorate::cluster::Cluster`, and anything else that takes a seed. It also relies on clauses 21 and 22.
    Cluster,
}

impl Workload {
    /// All workloads.
    pub const ALL: &'static [Self] = &[Self::Raft, Self::Quorum, Self::Cluster];

    pub(super) fn needs(self, clause: u8) -> bool {
        let is_about_addresses = matches!(clause, 21 | 22);
        self == Self::Cluster || !is_about_addresses
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Raft => "Raft",
            Self::Quorum => "quorum",
            Self::Cluster => "Cluster",
        })
    }
}

/// Why a report does not show that its transport can carry a [`Workload`].
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("cannot carry {workload}: {}", self.reason())]
#[non_exhaustive]
pub struct CannotCarry {
    /// The workload.
    pub workload: Workload,
    /// A clause that the workload relies on.
    pub clause: u8,
    /// How the clause was broken, or `None` if the run did not test it.
    pub breach: Option<String>,
}

impl CannotCarry {
    pub(super) fn reason(&self) -> String {
        match &self.breach {
            Some(breach) => format!("clause {} is broken: {breach}", self.clause),
            None => format!("clause {} was not tested; use `run_revision` with `Revision::V2`", self.clause),
        }
    }
}
