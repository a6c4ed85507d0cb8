//! The typed messages that the protocol logic sends and receives.
//!
//! The public [`Message`](crate::protocol::Message) is frozen at wire format 1, so [`compat`] converts at the node's
//! edge. To extend the protocol, add a version to [`Hello`], and send new payloads only to peers that have
//! announced it.

pub(crate) mod compat;

use bytes::Bytes;
use quorate_core::{BootId, NodeId, StoreId};

use super::entry::{Epoch, Mark};
use super::log::Base;
use super::message::Wanted;
use super::metadata::Settings;

/// A payload with its sender's identity. The fields are those of [`Message`](crate::protocol::Message).
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Envelope {
    pub(crate) history: StoreId,
    pub(crate) store: StoreId,
    pub(crate) boot: BootId,
    pub(crate) epoch: Epoch,
    pub(crate) payload: Payload,
}

/// [`Body`](crate::protocol::Body) documents the fields that wire format 1 has too.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Payload {
    /// Announces the epoch's leader or candidate.
    Claim {
        by: NodeId,
    },
    /// Requests a [`Hello`].
    Handshake(HandshakeId),
    Hello(HandshakeId, Hello),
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
        first: u64,
        base: Base,
    },
    Fetch {
        call: u64,
        wanted: Wanted,
    },
    Fetched(Fetched),
}

/// Identifies the handshakes of one process incarnation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct HandshakeId(u64);

/// The reply to a handshake, by the sender's protocol version.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Hello {
    /// Release 0.1.0.
    V1 {
        /// The newest entry that the sender holds or has acknowledged.
        last: Mark,
    },
    /// Release 0.1.1 and later.
    V2 {
        last: Mark,
        /// The last entry that the recipient has acknowledged to the sender.
        acknowledged: Mark,
        leader: Option<NodeId>,
        settings: Settings,
        /// Whether the sender understands [`Fetched::corrupt`] and [`Entries::confirmed_call`]. False for
        /// releases 0.1.1 and 0.1.2.
        has_extensions: bool,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Position {
    pub(crate) last: Mark,
    pub(crate) witness: Option<Mark>,
    pub(crate) is_led: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Pull {
    pub(crate) call: u64,
    pub(crate) after: Mark,
    pub(crate) durable: u64,
    pub(crate) is_caught_up: bool,
    pub(crate) witness: Option<Mark>,
    pub(crate) hold: bool,
    pub(crate) heard: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Entries {
    pub(crate) call: u64,
    pub(crate) after: Mark,
    pub(crate) entries: Vec<Bytes>,
    pub(crate) last: u64,
    pub(crate) offset: u64,
    pub(crate) age: u64,
    /// An earlier pull after whose arrival the sender's leadership was confirmed. `age` is then `u64::MAX`.
    pub(crate) confirmed_call: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Fetched {
    pub(crate) call: u64,
    pub(crate) through: u64,
    pub(crate) records: Vec<(Bytes, Option<Bytes>)>,
    /// The keys of the page whose records the sender cannot read, in order, each with the checksum of an
    /// intact copy, or an empty one if that is unknown. They are not in `records`.
    pub(crate) corrupt: Vec<(Bytes, Bytes)>,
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
