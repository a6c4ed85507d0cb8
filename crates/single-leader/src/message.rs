use bytes::Bytes;
use quorate_core::{BootId, NodeId, StoreId};

use super::entry::{Epoch, Mark};
use super::log::Base;

/// A message of the single-leader protocol, encoded by [`wire`](super::wire).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Message {
    /// The log's ID, which is the initial leader's store ID, or zero if the sender has no log. Messages about
    /// another log are rejected.
    pub history: StoreId,
    /// The sender's store ID.
    pub store: StoreId,
    /// The sender's process incarnation.
    pub boot: BootId,
    /// The sender's epoch. The recipient adopts a newer epoch and then ignores older ones.
    pub epoch: Epoch,
    /// The payload.
    pub body: Body,
}

/// The payload of a [`Message`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Body {
    /// Announces the epoch's leader or candidate.
    Claim {
        /// The leader or candidate.
        by: NodeId,
    },
    /// Requests the recipient's state before a promotion changes anything, like a Raft pre-vote.
    Canvass {
        /// An ID that the reply repeats.
        call: u64,
    },
    /// The reply to [`Canvass`](Self::Canvass).
    Canvassed {
        /// Copied from the request.
        call: u64,
        /// The sender's last entry.
        last: Mark,
        /// The last entry that the sender may have acknowledged, even if since discarded; `None` with new
        /// storage.
        witness: Option<Mark>,
        /// Whether the sender is its epoch's leader or has had a reply from it.
        is_led: bool,
    },
    /// Requests the entries after `after`. It also acknowledges the sender's durable entries and fences older
    /// epochs.
    Pull {
        /// An ID that the reply repeats. A newer request supersedes the previous one.
        call: u64,
        /// The last entry that the sender has.
        after: Mark,
        /// The sender's last durable index.
        durable: u64,
        /// Whether the sender holds all that it ever acknowledged. Only then does its acknowledgement count.
        is_full: bool,
        /// The last entry that the sender may have acknowledged, even if since discarded; `None` with new
        /// storage.
        witness: Option<Mark>,
        /// Whether the reply may wait for a new entry. Otherwise the recipient reports its log position as
        /// soon as that is confirmed.
        hold: bool,
        /// The ID of the last answered request, which confirms the recipient's leadership at the time of that
        /// reply.
        heard: u64,
    },
    /// A batch of entries, possibly empty.
    Entries {
        /// Copied from the request.
        call: u64,
        /// Copied from the request.
        after: Mark,
        /// The encoded entries.
        entries: Vec<Bytes>,
        /// The index of the last entry that is durable at the sender.
        last: u64,
        /// The log's byte offset at that entry.
        offset: u64,
        /// Nanoseconds between the sender's last confirmed leadership and the request's arrival; zero if it
        /// was confirmed after the arrival.
        age: u64,
    },
    /// The requested position has diverged from this log or has been compacted.
    Off {
        /// Copied from the request.
        call: u64,
        /// The earliest index after which entries are available.
        first: u64,
        /// The log's end and epochs, from which to resume after state transfer.
        base: Base,
    },
    /// Requests records for repair or state transfer.
    Fetch {
        /// An ID that the reply repeats.
        call: u64,
        /// The requested keys.
        wanted: Wanted,
    },
    /// The reply to [`Fetch`](Self::Fetch).
    Fetched {
        /// Copied from the request.
        call: u64,
        /// An upper bound on the log index that the records reflect.
        through: u64,
        /// Keys and values; `None` for a requested key that is absent.
        records: Vec<(Bytes, Option<Bytes>)>,
        /// The start of the next page, if any.
        next: Option<Bytes>,
    },
}

/// The records that a [`Body::Fetch`] requests.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Wanted {
    /// The listed keys.
    Keys(Vec<Bytes>),
    /// All keys from this one, inclusive.
    From(Bytes),
}
