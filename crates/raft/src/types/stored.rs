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
    /// Whether the store could vote in format 1. A [`Storage`](crate::storage::Storage) must preserve it.
    pub standing: Standing,
    /// Store IDs and identity data, which a [`Storage`](crate::storage::Storage) must preserve exactly.
    ///
    /// Reserved keys, which are not members, hold the owning node and its cluster instance. Storage from
    /// format 1 also has the first store that its node heard from each other voter.
    pub stores: BTreeMap<NodeId, StoreId>,
}

/// Whether a store could vote in format 1. Only the conversion of that format reads it.
///
/// On a running node, the configuration decides; see [`Status::voter`](crate::status::Status::voter).
#[doc(alias = "voting eligibility")]
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Hash)]
pub enum Standing {
    /// The store has no vote under a configuration of format 1.
    #[doc(alias = "non-voting member")]
    #[default]
    Standby,
    /// The store was bootstrapped as an initial member in format 1.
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

    /// The last entry of the log.
    #[cfg(feature = "driver")]
    pub(crate) fn last_logged(&self) -> EntryId {
        EntryId::new(self.terms.last().map_or(self.before_first.term, |run| run.term), self.last)
    }

    /// The snapshot's last entry, if the log lacks it. A crash then came between installing the snapshot and
    /// dropping the log that it replaces.
    #[cfg(feature = "driver")]
    pub(crate) fn snapshot_beyond_log(&self) -> Option<EntryId> {
        let covered = self.snapshot.as_ref()?.last;
        let run = self.terms.iter().rfind(|run| run.first <= covered.index);
        (covered.index > self.last || run.is_some_and(|run| run.term != covered.term)).then_some(covered)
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
