//! The typed messages that the protocol logic sends and receives.
//!
//! The public [`Message`](crate::protocol::Message) is frozen at wire format 1, so [`compat`] converts at the node's
//! edge. To extend the protocol, add a [`Protocol`] version. A reply must use no later version than the pull
//! that it answers.

pub(crate) mod compat;

use bytes::Bytes;
use quorate_clocks::VersionVector;

use super::message::Place;
use super::record::Record;

/// A payload with its protocol version.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Envelope {
    pub(crate) protocol: Protocol,
    pub(crate) payload: Payload,
}

/// A protocol version, with what it says about the sender.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Protocol {
    /// Release 0.1.0, and the fetches of all releases.
    V1,
    /// Release 0.1.1 and later.
    V2(Header),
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

/// [`Message`](crate::protocol::Message) documents the fields that wire format 1 has too.
#[expect(clippy::large_enum_variant, reason = "an envelope is converted at once, or boxed")]
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Payload {
    Pull(Pull),
    Changes(Changes),
    Page(Page),
    Fetch { call: u64, keys: Vec<Bytes> },
    Fetched { call: u64, records: Vec<(Bytes, Record)> },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Pull {
    pub(crate) call: u64,
    pub(crate) place: Option<Place>,
    pub(crate) known: VersionVector,
    pub(crate) hold: bool,
    /// The number of the sender's conflict policy.
    pub(crate) policy: u8,
    /// Whether the reply should carry [`Changes::ages`]. False in version 1.
    pub(crate) wants_ages: bool,
    /// Whether the sender has skipped a record, so that `known` cannot grow. `None` if it is too old to
    /// understand [`Page::is_partial`].
    pub(crate) is_skipping: Option<bool>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Changes {
    pub(crate) call: u64,
    pub(crate) place: Place,
    pub(crate) behind: u64,
    pub(crate) records: Vec<(Bytes, Record)>,
    /// Present if no more changes follow.
    pub(crate) known: Option<VersionVector>,
    /// See [`Horizon`](super::horizon::Horizon). Version 1 says nothing about the sites behind the sender,
    /// and counts as all zeros.
    pub(crate) ages: Vec<u64>,
}

/// A page of a resynchronization.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Page {
    pub(crate) call: u64,
    pub(crate) place: Place,
    pub(crate) from: Bytes,
    pub(crate) records: Vec<(Bytes, Record)>,
    pub(crate) known: VersionVector,
    /// The deletes whose tombstones the sender has evicted. In version 1, that can be any in `known`.
    pub(crate) evicted: VersionVector,
    /// Whether a withheld key lies before this page, so that the resynchronization does not deliver all of
    /// `known`.
    pub(crate) is_partial: bool,
}

impl Protocol {
    pub(crate) const fn header(&self) -> Option<&Header> {
        match self {
            Self::V1 => None,
            Self::V2(header) => Some(header),
        }
    }
}

/// The largest digest, node ID or age that an envelope carries.
pub(crate) const VALUE_MAX: u64 = (1 << 62) - 1;
