//! What a storage holds beside the entries.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::{NodeId, StoreId};

use super::entry::{EntryId, Index, Membership, Term};

/// A node's persistent term, vote and identity.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct HardState {
    /// The current term.
    pub term: Term,
    /// The candidate that this node voted for in that term.
    pub vote: Option<NodeId>,
    /// Whether the store may vote in format 1.
    pub standing: Standing,
    /// Store IDs and identity data, which a [`Storage`](crate::storage::Storage) must preserve exactly.
    ///
    /// Two reserved keys, which are not members, hold the owning node and its cluster instance. Format 1 also
    /// records the first store heard from each other voter, and counts answers from that store only. Format 2
    /// records the voters' stores in the log.
    pub stores: BTreeMap<NodeId, StoreId>,
}

/// Whether a store may vote in format 1.
///
/// In format 2 the configuration decides; see [`Status::voter`](crate::status::Status::voter).
#[doc(alias = "voting eligibility")]
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Hash)]
pub enum Standing {
    /// A non-voting member in format 1: it replicates and serves calls, but counts toward no quorum. A wiped
    /// disk that starts without a member list has this standing.
    #[doc(alias = "non-voting member")]
    #[default]
    Standby,
    /// The store was bootstrapped as an initial member.
    Voter,
}

/// A state machine's state as of an entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Snapshot {
    /// The last entry and the configuration that it covers.
    pub meta: SnapshotMeta,
    /// The state, in the state machine's own format.
    pub data: Bytes,
}

/// A snapshot's position in the log and its configuration.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SnapshotMeta {
    /// The last entry it covers.
    pub last: EntryId,
    /// The configuration at that entry.
    pub membership: Membership,
}

/// The stored state that [`Storage::recover`](crate::storage::Storage::recover) returns.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Recovered {
    /// The store ID, chosen at random when the storage was created.
    pub store: StoreId,
    /// The last hard state written, or the default.
    pub hard_state: HardState,
    /// The newest snapshot's metadata.
    pub snapshot: Option<SnapshotMeta>,
    /// The entry before the first retained one, or [`EntryId::ZERO`] if none was discarded.
    pub before_first: EntryId,
    /// The index of the last entry, or `before_first.index` if there is none.
    pub last: Index,
    /// The first retained index of each term, in index order.
    pub terms: Vec<TermRun>,
    /// The retained membership entries, in index order.
    pub memberships: Vec<(Index, Membership)>,
}

impl Recovered {
    /// The newest membership, or `None` for a storage without entries or snapshot.
    pub(crate) fn latest_membership(&self) -> Option<&Membership> {
        let snapshot = self.snapshot.as_ref().map(|meta| (meta.last.index, &meta.membership));
        let logged = self.memberships.last().map(|(index, membership)| (*index, membership));
        logged.into_iter().chain(snapshot).max_by_key(|(index, _)| *index).map(|(_, membership)| membership)
    }
}

/// A run of entries of one term.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub struct TermRun {
    /// The index of its first entry.
    pub first: Index,
    /// Their term.
    pub term: Term,
}
