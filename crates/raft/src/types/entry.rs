//! The entries of the replicated log, and the terms and indexes that identify them.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_core::text::pad;

/// An election term, which has at most one leader (Raft, section 5.1). Zero precedes the first election.
pub type Term = u64;

/// Messages with this term or a higher one are refused, so that incrementing a term cannot overflow.
pub(crate) const TERM_MAX: Term = Term::MAX / 2;

/// A position in the log, counted from one. Zero is before the first entry.
pub type Index = u64;

/// The term and index of a log entry, which identify it uniquely within a cluster.
///
/// Ordered by term, then index, as elections compare logs (Raft, section 5.4.1).
#[doc(alias = "LogId")]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize))]
pub struct EntryId {
    /// The term whose leader appended it.
    pub term: Term,
    /// The log index.
    pub index: Index,
}

impl EntryId {
    /// The position before the first entry.
    pub const ZERO: Self = Self { term: 0, index: 0 };

    /// Creates an ID from a term and an index.
    pub const fn new(term: Term, index: Index) -> Self {
        Self { term, index }
    }
}

/// Formats as `term/index`.
impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        pad(f, format_args!("{}/{}", self.term, self.index))
    }
}

/// Parses `term/index`.
impl std::str::FromStr for EntryId {
    type Err = quorate_core::ParseIdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let number = |text| quorate_core::text::parse(text, 10, u64::from_str_radix, "`term/index`");
        let (term, index) = text.split_once('/').unwrap_or((text, ""));
        Ok(Self::new(number(term)?, number(index)?))
    }
}

impl fmt::Debug for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// One entry of the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// The term and index.
    pub id: EntryId,
    /// The contents.
    pub payload: EntryPayload,
}

impl Entry {
    /// The size that counts against byte limits: the payload plus [`ENTRY_OVERHEAD_BYTES`].
    #[inline]
    pub fn cost(&self) -> usize {
        self.payload.cost()
    }
}

/// The contents of a log entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum EntryPayload {
    /// A no-op, which a new leader appends to learn the commit index (Raft, section 8).
    #[doc(alias = "no-op")]
    Blank,
    /// A command for the state machine, opaque to the protocol.
    Command(Bytes),
    /// A cluster configuration.
    Membership(Membership),
}

impl EntryPayload {
    #[inline]
    pub(crate) fn cost(&self) -> usize {
        let bytes = match self {
            Self::Blank => 0,
            Self::Command(command) => command.len(),
            Self::Membership(membership) => membership.bytes(),
        };
        bytes + ENTRY_OVERHEAD_BYTES
    }
}

/// A cluster configuration as stored in the log and in snapshots.
///
/// Applications read [`Members`](crate::types::membership::Members) instead.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Membership {
    /// The voters, each with an opaque value. Format 2 encodes the full configuration in the values, so a
    /// [`Storage`](crate::storage::Storage) must preserve them exactly.
    pub voters: BTreeMap<NodeId, Bytes>,
}

impl Membership {
    /// A simple majority of the voters: floor(n / 2) + 1. It does not account for joint consensus.
    pub fn quorum(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    #[cold]
    fn bytes(&self) -> usize {
        self.voters.values().map(|address| address.len() + 12).sum()
    }
}

/// Collects voters with empty values.
impl<I: Into<NodeId>> FromIterator<I> for Membership {
    fn from_iter<T: IntoIterator<Item = I>>(nodes: T) -> Self {
        Self { voters: nodes.into_iter().map(|node| (node.into(), Bytes::new())).collect() }
    }
}

/// The bytes that [`Entry::cost`] adds for an entry's header on the wire and in memory.
pub const ENTRY_OVERHEAD_BYTES: usize = 32;
