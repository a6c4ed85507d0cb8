//! What a storage read is for, and the state that waits for its result.

use bytes::Bytes;
use quorate_clocks::VersionVector;
use quorate_core::NodeId;
use quorate_storage::KeyspaceId;

use super::place::Place;
use super::record::Record;

/// The purpose of a storage read.
#[derive(Clone, Debug)]
pub(crate) enum Purpose {
    /// The records that the current batch of jobs needs.
    Batch,
    /// The oldest tombstones.
    Evict,
    /// A page of the index of long contexts.
    Prune,
    /// The change index, for a peer.
    List(ChangesReply),
    /// The records of these changes, for a peer.
    Changed(ChangesReply, Vec<(u64, Bytes)>),
    /// A page of the records, for a peer's resynchronization.
    Page(PageReply),
    /// The change index from this change on, to check a page against.
    Audit(PageReply, u64),
    /// Records for a peer whose copies are corrupt.
    Fetch(FetchReply),
    /// A page of an index or of the records, to load or rebuild the indexes.
    Recover(Pass),
}

impl Purpose {
    /// Whether the records are sent with the version vector from before the read, to show what they have
    /// replaced.
    pub(crate) const fn has_vector(&self) -> bool {
        matches!(self, Self::Page(_) | Self::Fetch(_))
    }
}

/// A batch of changes, while it is read.
#[derive(Clone, Debug)]
pub(crate) struct ChangesReply {
    pub(crate) to: NodeId,
    pub(crate) call: u64,
    pub(crate) place: Place,
    /// The site's version vector, last change and ages when the first read began.
    pub(crate) known: VersionVector,
    pub(crate) last: u64,
    pub(crate) ages: Vec<u64>,
    /// The batch covers the changes after this one.
    pub(crate) after: u64,
    pub(crate) is_complete: bool,
}

/// A page of a resynchronization, while it is read.
#[derive(Clone, Debug)]
pub(crate) struct PageReply {
    pub(crate) to: NodeId,
    pub(crate) call: u64,
    pub(crate) place: Place,
    /// The site's version vector and last change when the read began.
    pub(crate) known: VersionVector,
    pub(crate) last: u64,
}

/// A reply to a peer's fetch, while its records are read.
#[derive(Clone, Debug)]
pub(crate) struct FetchReply {
    pub(crate) to: NodeId,
    pub(crate) call: u64,
    /// Each key, the writes applied for it, and whether it must have a record.
    pub(crate) wanted: Vec<(Bytes, VersionVector, bool)>,
    pub(crate) records: Vec<(Bytes, Record)>,
}

/// A recovery in progress.
#[derive(Clone, Debug)]
pub(crate) struct Pass {
    pub(crate) keyspace: KeyspaceId,
    pub(crate) saw_corruption: bool,
    /// The keys of corrupt records that have no index entry.
    pub(crate) unlisted: Vec<Bytes>,
}
