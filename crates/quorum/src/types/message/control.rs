//! The messages of membership changes.

#[cfg(test)]
mod frozen;

use bytes::{BufMut, BytesMut};
use quorate_core::NodeId;
use quorate_storage::Key;
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;

use super::addresses::Addresses;
use super::losses::Losses;
use crate::types::fields::{put_key, put_list, put_nodes, put_optional, read_key, read_nodes};
use crate::types::view::PlannedView;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Control {
    /// Replaces [`Body::View`](crate::types::message::Body::View) for a view that has a plan.
    View(PlannedView),
    /// Asks for a promise or, with a value, for an acceptance.
    Propose {
        ballot: Ballot,
        value: Option<PlannedView>,
    },
    /// The acceptor's state after a proposal with this ballot.
    Vote {
        ballot: Ballot,
        votes: Votes,
    },
    Losses(Losses),
    /// Asks for a report, and once per token for a repair.
    Poll {
        token: u64,
        repairs: bool,
    },
    Report(Report),
    /// Asks a seed for its view, and gives the sender's address. It needs no handshake, because the sender
    /// has not started.
    Seek(Addresses),
    /// The seed's answer, and whether it belongs to a new cluster that is still waiting for its initial
    /// members.
    Found(PlannedView, Addresses, bool),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct Ballot {
    /// The proposer's view epoch, so that the ballots of later members are greater.
    pub(crate) epoch: u64,
    pub(crate) round: u64,
    /// Random, so that no two proposals share a ballot.
    pub(crate) nonce: u64,
}

/// An acceptor's durable state.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Votes {
    pub(crate) promised: Ballot,
    pub(crate) accepted: Option<(Ballot, PlannedView)>,
    /// Whether a lost store of this node may have accepted a later value.
    pub(crate) has_forgotten: bool,
}

/// A node's state, for a procedure that waits for it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Report {
    pub(crate) token: u64,
    /// Whether it holds all keys that the view assigns to it.
    pub(crate) is_caught_up: bool,
    /// Whether it has handed over all hints, and all records that it does not replicate.
    pub(crate) is_drained: bool,
    pub(crate) is_repaired: bool,
    /// Changes while it makes progress.
    pub(crate) work: u64,
    pub(crate) transferred: u64,
    /// The sources that its state transfer waits for.
    pub(crate) lacks: Vec<NodeId>,
    /// Keys that may have lost their latest write in its last state transfer.
    pub(crate) lost: Vec<Key>,
    /// Keys whose corrupt records the repair could not refetch, or whose timestamps it does not trust.
    pub(crate) unrepairable: Vec<Key>,
    /// The peers that its autopilot has heard from recently. An empty list is omitted.
    pub(crate) live: Vec<NodeId>,
}

impl Report {
    /// The most keys in each list.
    pub(crate) const KEYS_MAX: usize = 64;
}

impl Control {
    pub(crate) fn is_voting(&self) -> bool {
        matches!(self, Self::Propose { .. } | Self::Vote { .. })
    }

    pub(crate) fn encode(&self, out: &mut BytesMut) {
        match self {
            Self::View(view) => {
                out.put_u8(VIEW);
                view.encode(out);
            }
            Self::Propose { ballot, value } => {
                out.put_u8(PROPOSE);
                ballot.encode(out);
                put_optional(out, value.as_ref(), PlannedView::encode);
            }
            Self::Vote { ballot, votes } => {
                out.put_u8(VOTE);
                ballot.encode(out);
                votes.encode(out);
            }
            Self::Losses(losses) => {
                out.put_u8(LOSSES);
                losses.encode(out);
            }
            Self::Poll { token, repairs } => {
                out.put_u8(POLL);
                out.put_u64_le(*token);
                out.put_u8((*repairs).into());
            }
            Self::Report(report) => {
                out.put_u8(REPORT);
                out.put_u64_le(report.token);
                out.put_slice(&[report.is_caught_up, report.is_drained, report.is_repaired].map(u8::from));
                out.put_u64_le(report.work);
                out.put_u64_le(report.transferred);
                put_nodes(out, &report.lacks);
                put_list(out, &report.lost, put_key);
                put_list(out, &report.unrepairable, put_key);
                if !report.live.is_empty() {
                    put_nodes(out, &report.live);
                }
            }
            Self::Seek(addresses) => {
                out.put_u8(SEEK);
                addresses.encode(out);
            }
            Self::Found(view, addresses, is_forming) => {
                out.put_u8(FOUND);
                view.encode(out);
                addresses.encode(out);
                out.put_u8((*is_forming).into());
            }
        }
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Self, WireError> {
        Ok(match reader.u8()? {
            VIEW => Self::View(PlannedView::decode(reader)?),
            PROPOSE => Self::Propose {
                ballot: Ballot::decode(reader)?,
                value: reader.optional(PlannedView::decode)?,
            },
            VOTE => Self::Vote { ballot: Ballot::decode(reader)?, votes: Votes::decode(reader)? },
            LOSSES => Self::Losses(Losses::decode(reader)?),
            POLL => Self::Poll { token: reader.u64()?, repairs: reader.flag("repair")? },
            REPORT => Self::Report(Report {
                token: reader.u64()?,
                is_caught_up: reader.flag("caught up")?,
                is_drained: reader.flag("drained")?,
                is_repaired: reader.flag("repaired")?,
                work: reader.u64()?,
                transferred: reader.u64()?,
                lacks: read_nodes(reader)?,
                lost: reader.list(read_key)?,
                unrepairable: reader.list(read_key)?,
                live: if reader.is_empty() { Vec::new() } else { read_nodes(reader)? },
            }),
            SEEK => Self::Seek(Addresses::decode(reader)?),
            FOUND => {
                Self::Found(PlannedView::decode(reader)?, Addresses::decode(reader)?, reader.flag("forming")?)
            }
            _ => return Err(WireError::Field("kind")),
        })
    }
}

impl Ballot {
    fn encode(self, out: &mut BytesMut) {
        out.put_u64_le(self.epoch);
        out.put_u64_le(self.round);
        out.put_u64_le(self.nonce);
    }

    fn decode(reader: &mut Reader) -> Result<Self, WireError> {
        Ok(Self { epoch: reader.u64()?, round: reader.u64()?, nonce: reader.u64()? })
    }
}

impl Votes {
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        self.promised.encode(out);
        put_optional(out, self.accepted.as_ref(), |(ballot, value), out| {
            ballot.encode(out);
            value.encode(out);
        });
        out.put_u8(self.has_forgotten.into());
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Self, WireError> {
        Ok(Self {
            promised: Ballot::decode(reader)?,
            accepted: reader
                .optional(|reader| Ok((Ballot::decode(reader)?, PlannedView::decode(reader)?)))?,
            has_forgotten: reader.flag("forgotten")?,
        })
    }
}

const VIEW: u8 = 0;
const PROPOSE: u8 = 1;
const VOTE: u8 = 2;
const LOSSES: u8 = 3;
const POLL: u8 = 4;
const REPORT: u8 = 5;
const SEEK: u8 = 6;
const FOUND: u8 = 7;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::types::view::Plan;
    use crate::types::view::{Member, View};

    proptest! {
        #[test]
        fn a_damaged_message_is_an_error_or_encodes_again(
            kind in 0..9_u8,
            edits in prop::collection::vec((any::<prop::sample::Index>(), 0..3_u8), 0..4),
        ) {
            let view = View::new(3, [Member::from(1)]).joint([Member::from(2)]);
            let value = PlannedView { view, plan: Some(Plan { replicas: 5, lost: vec![NodeId::new(1)] }) };
            let ballot = Ballot::default();
            let votes = Votes { accepted: Some((ballot, value.clone())), ..Votes::default() };
            let mut bytes = BytesMut::new();
            match kind {
                VIEW => Control::View(value).encode(&mut bytes),
                PROPOSE => Control::Propose { ballot, value: Some(value) }.encode(&mut bytes),
                VOTE => Control::Vote { ballot, votes }.encode(&mut bytes),
                FOUND => Control::Found(value, Addresses([(NodeId::new(1), (7, "a:1".into()))].into()), true).encode(&mut bytes),
                _ => bytes.extend([kind].into_iter().chain([0; 48])),
            }
            for (at, byte) in &edits {
                *at.get_mut(&mut bytes) = *byte;
            }
            let decoded = Control::decode(&mut Reader::new(bytes.freeze()));
            prop_assert!(decoded.is_ok() || !edits.is_empty() || kind > FOUND);
            if let Ok(control) = decoded {
                let mut again = BytesMut::new();
                control.encode(&mut again);
                prop_assert_eq!(Control::decode(&mut Reader::new(again.freeze())), Ok(control));
            }
        }
    }
}
