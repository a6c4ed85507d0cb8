//! The messages of the protocol.
//!
//! To extend the protocol, append a field to the [`Hello`], and send new payloads only to peers that have
//! announced them.

#[cfg(test)]
mod frozen;
#[cfg(test)]
mod tests;
mod wire;

use bytes::Bytes;
use quorate_core::{BootId, NodeId, StoreId};

use super::entry::{Epoch, Mark};
use super::log::Base;
use super::settings::Settings;

/// A message between the nodes of a group. A driver sends the result of [`encode`](Self::encode), and gives the
/// recipient the result of [`decode`](Self::decode).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Message {
    /// The log's ID, which is the initial leader's store ID, or zero if the sender has no log. Messages about
    /// another log are rejected.
    pub(crate) history: StoreId,
    /// The sender's store ID.
    pub(crate) store: StoreId,
    /// The sender's process incarnation.
    pub(crate) boot: BootId,
    /// The sender's epoch. The recipient adopts a newer epoch and then ignores older ones.
    pub(crate) epoch: Epoch,
    pub(crate) payload: Payload,
}

/// In each payload, `call` is the ID of a request, which the reply repeats.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Payload {
    /// Announces the epoch's leader or candidate.
    Claim {
        by: NodeId,
    },
    /// Requests a [`Hello`].
    Handshake(HandshakeId),
    Hello(HandshakeId, Hello),
    /// The reply to a handshake from a release that is too old to work with.
    OutdatedHello(HandshakeId),
    /// Requests the recipient's [`Position`], as a pre-vote or to learn whether a page of records was lost.
    Probe {
        call: u64,
    },
    Position {
        call: u64,
        position: Position,
    },
    Pull(Pull),
    Entries(Entries),
    /// The pull's position has diverged from the sender's log, or has been compacted.
    NoMatch {
        call: u64,
        /// The earliest index after which entries are available.
        first: u64,
        /// The log's end and epochs, from which to resume after a state transfer.
        base: Base,
    },
    /// Requests records for a repair or a state transfer.
    Fetch {
        call: u64,
        wanted: Wanted,
    },
    Fetched(Fetched),
}

/// Identifies the handshakes of one process incarnation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct HandshakeId(u64);

/// The reply to a handshake.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Hello {
    /// The newest entry that the sender holds or has acknowledged.
    pub(crate) last: Mark,
    /// The last entry that the recipient has acknowledged to the sender.
    pub(crate) acknowledged: Mark,
    pub(crate) leader: Option<NodeId>,
    pub(crate) settings: Settings,
}

/// The reply to a probe.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Position {
    /// The sender's last entry.
    pub(crate) last: Mark,
    /// As in a [`Pull`].
    pub(crate) witness: Option<Mark>,
    /// Whether the sender is its epoch's leader or has had a reply from it.
    pub(crate) is_led: bool,
}

/// Requests entries. It also acknowledges the sender's durable entries and fences older epochs. A newer pull
/// supersedes the previous one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Pull {
    pub(crate) call: u64,
    /// The last entry that the sender has.
    pub(crate) after: Mark,
    /// The sender's last durable index.
    pub(crate) durable: u64,
    /// Whether the sender holds all that it ever acknowledged. Only then does its acknowledgement count.
    pub(crate) is_caught_up: bool,
    /// The last entry that the sender may have acknowledged, even if since discarded; `None` with new storage.
    pub(crate) witness: Option<Mark>,
    /// Whether the reply may wait for a new entry. Otherwise the recipient reports its log position as soon as
    /// that is confirmed.
    pub(crate) hold: bool,
    /// The ID of the last answered pull, which confirms the recipient's leadership at the time of that reply.
    pub(crate) heard: u64,
}

/// The reply to a pull: a batch of entries, possibly empty.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Entries {
    pub(crate) call: u64,
    /// Copied from the pull.
    pub(crate) after: Mark,
    /// The encoded entries.
    pub(crate) entries: Vec<Bytes>,
    /// The index of the last entry that is durable at the sender.
    pub(crate) last: u64,
    /// The log's byte offset at that entry.
    pub(crate) offset: u64,
    /// Nanoseconds between the sender's last confirmed leadership and the pull's arrival; zero if it was
    /// confirmed after the arrival.
    pub(crate) age: u64,
    /// An earlier pull after whose arrival the sender's leadership was confirmed. `age` is then `u64::MAX`.
    pub(crate) confirmed_call: Option<u64>,
}

/// The records that a fetch requests.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Wanted {
    Keys(Vec<Bytes>),
    /// All keys from this one, inclusive.
    From(Bytes),
}

/// The reply to a fetch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Fetched {
    pub(crate) call: u64,
    /// An upper bound on the log index that the records reflect.
    pub(crate) through: u64,
    /// Keys and values; `None` for a requested key that is absent.
    pub(crate) records: Vec<(Bytes, Option<Bytes>)>,
    /// The keys of the page whose records the sender cannot read, in order, each with the checksum of an
    /// intact copy, or an empty one if that is unknown. They are not in `records`.
    pub(crate) corrupt: Vec<(Bytes, Bytes)>,
    /// The start of the next page, if any.
    pub(crate) next: Option<Bytes>,
}

impl HandshakeId {
    pub(crate) const fn of(boot: BootId) -> Self {
        Self(boot.get() & u64::MAX >> 1)
    }
}

/// The ID after which a process incarnation numbers its requests. A late reply to an earlier incarnation then
/// matches none of them.
pub(crate) const fn first_call(boot: BootId) -> u64 {
    boot.get() >> 1
}

/// How many keys one request lists.
pub(crate) const FETCH_KEYS_MAX: usize = 256;
