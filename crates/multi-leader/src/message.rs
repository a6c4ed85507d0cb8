//! The messages between sites.

#[cfg(test)]
mod frozen;
mod reserved;
#[cfg(test)]
mod tests;
mod wire;

use bytes::Bytes;
use quorate_clocks::VersionVector;

use super::place::Place;
use super::record::Record;

/// A message between sites. A driver sends the result of [`encode`](Self::encode), and gives the recipient the
/// result of [`decode`](Self::decode).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Message(pub(crate) Box<Payload>);

/// In each payload, `call` is the ID of a request, which the reply repeats.
#[expect(clippy::large_enum_variant, reason = "a message boxes it")]
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Payload {
    Pull(Header, Pull),
    Changes(Header, Changes),
    Page(Header, Page),
    /// Requests records that are corrupt at the sender.
    Fetch {
        call: u64,
        keys: Vec<Bytes>,
    },
    /// The reply to a fetch. Each record's context is all that the site knows for the key, or empty if the link
    /// excludes the key. An absent key has an empty record. Corrupt and oversized records are omitted.
    Fetched {
        call: u64,
        records: Vec<(Bytes, Record)>,
    },
    /// The bytes of a message from a release that is too old to work with.
    Outdated(Bytes),
}

/// The sender's identity and clock.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Header {
    /// Its process incarnation.
    pub(crate) boot: u64,
    /// Its wall clock in milliseconds; zero if unknown.
    pub(crate) wall: u64,
    /// One store of its roster.
    pub(crate) witness: u64,
    /// A hash of its roster.
    pub(crate) digest: u64,
    /// The roster's stores and nodes; empty if the recipient is known to have the same.
    pub(crate) roster: Vec<(u64, u64)>,
}

/// Requests changes. A newer pull supersedes the previous one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Pull {
    pub(crate) call: u64,
    /// The sender's position in the recipient's changes; `None` to start from the beginning.
    pub(crate) place: Option<Place>,
    /// Writes that the sender already has for all keys of the link, which need not be sent.
    pub(crate) known: VersionVector,
    /// Whether the answer may wait until there is a change.
    pub(crate) hold: bool,
    /// The number of the sender's conflict policy. A site with another does not reply, because the two would
    /// not converge.
    pub(crate) policy: u8,
    /// Whether the reply should carry [`Changes::ages`].
    pub(crate) wants_ages: bool,
    /// Whether the sender has skipped a record, so that `known` cannot grow.
    pub(crate) is_skipping: bool,
}

/// A batch of changes, possibly empty.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Changes {
    pub(crate) call: u64,
    /// The requester's position after this batch.
    pub(crate) place: Place,
    /// An upper bound on the remaining changes.
    pub(crate) behind: u64,
    /// The current records of the changed keys.
    pub(crate) records: Vec<(Bytes, Record)>,
    /// If the requester has now caught up, the sender's version vector for the link's keys.
    pub(crate) known: Option<VersionVector>,
    /// See [`Horizon`](super::horizon::Horizon).
    pub(crate) ages: Vec<u64>,
}

/// A page of a resynchronization.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Page {
    pub(crate) call: u64,
    /// Where to continue: at the next page or, after the last, in the changes.
    pub(crate) place: Place,
    /// The first key of the page's range.
    pub(crate) from: Bytes,
    /// The records in the range. A version that is absent but covered by `known` was deleted.
    pub(crate) records: Vec<(Bytes, Record)>,
    /// The version vector that the page reflects.
    pub(crate) known: VersionVector,
    /// The deletes whose tombstones the sender has evicted. The wire carries only those of the origins in `known`.
    pub(crate) evicted: VersionVector,
    /// Whether a withheld key lies before this page, so that the resynchronization does not deliver all of
    /// `known`.
    pub(crate) is_partial: bool,
}

impl Message {
    pub(crate) fn new(payload: Payload) -> Self {
        Self(Box::new(payload))
    }
}

/// The largest digest, node ID or age that a message carries.
pub(crate) const VALUE_MAX: u64 = (1 << 62) - 1;
