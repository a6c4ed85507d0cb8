use bytes::Bytes;
use quorate_clocks::VersionVector;
use quorate_core::StoreId;

use super::record::Record;
use super::scope::Scope;

/// A message between sites, encoded by [`wire`](super::wire).
///
/// The `known` vectors also carry link metadata in reserved entries. Deliver them unchanged.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Message {
    /// Requests changes.
    Pull {
        /// An ID that the reply repeats. A newer request supersedes the previous one.
        call: u64,
        /// The sender's position in the recipient's changes; `None` to start from the beginning.
        place: Option<Place>,
        /// Writes that the sender already has for all keys of the link, which need not be sent.
        known: VersionVector,
        /// Whether the answer may wait until there is a change.
        hold: bool,
        /// The sender's conflict policy: 0 for `LastWriter`, 1 for `Keep`, 2 for `Merge`, 3 for `Resolve`. A
        /// site with a different policy does not reply, because the two would not converge.
        settles: u8,
    },
    /// A batch of changes, possibly empty.
    Changes {
        /// Copied from the request.
        call: u64,
        /// The requester's position after this batch.
        place: Place,
        /// An upper bound on the remaining changes.
        behind: u64,
        /// The current records of the changed keys.
        records: Vec<(Bytes, Record)>,
        /// If the requester has now caught up, the sender's version vector for the link's keys.
        known: Option<VersionVector>,
    },
    /// One page of a full resynchronization.
    Part {
        /// Copied from the request.
        call: u64,
        /// Where to continue: at the next page or, after the last, in the changes.
        place: Place,
        /// The first key of the page's range.
        from: Bytes,
        /// The records in the range. A version that is absent but covered by `known` was deleted.
        records: Vec<(Bytes, Record)>,
        /// The version vector that the page reflects.
        known: VersionVector,
    },
    /// Requests records that are corrupt at the sender.
    Fetch {
        /// An ID that the reply repeats.
        call: u64,
        /// The keys.
        keys: Vec<Bytes>,
    },
    /// The reply to a fetch. Each record's context is all that the site knows for the key, or empty if the
    /// link excludes the key. Corrupt and oversized records are omitted.
    Fetched {
        /// Copied from the request.
        call: u64,
        /// The records, including empty ones for absent keys.
        records: Vec<(Bytes, Record)>,
    },
}

/// A replication checkpoint: one site's position in a peer's changes. It survives restarts of both.
#[doc(alias = "checkpoint")]
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Place {
    /// An opaque ID, derived from the peer's store ID, of the history in which the position is valid.
    pub store: StoreId,
    /// The link's filter. Replication starts over if it changes.
    pub scope: Scope,
    /// The sequence number of the last change received.
    pub position: u64,
    /// During a full resynchronization, the next key to fetch. Changes then resume after `position`.
    pub cursor: Option<Bytes>,
}
