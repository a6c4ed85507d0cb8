//! Lets a replica apply an update at most once, with bounded memory and across restarts.

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::{BootId, StoreId};
use quorate_storage::internal::wire::Reader;

use crate::types::message::Answer;
use crate::types::version::Ordinal;

/// A position in one process incarnation's list of recent requests.
///
/// An update carries a ticket that was issued before it was first sent. While the list still reaches back to
/// the ticket, an update that is not in the list is new.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Ticket {
    pub(super) boot: BootId,
    pub(super) position: u64,
}

impl Ticket {
    pub(crate) const BYTES: usize = 16;

    /// The wire format has no answer for a ticket, so it travels as a tag. Only a keyspace with a data
    /// type has tickets.
    pub(crate) fn to_answer(self) -> Answer {
        let store = StoreId::new(MARK << 64 | u128::from(self.boot.get()));
        Answer::Tag(Ordinal { counter: self.position, store })
    }

    pub(crate) fn from_answer(answer: &Answer) -> Option<Self> {
        let Answer::Tag(tag) = answer else { return None };
        let ticket = Self { boot: BootId::new(tag.store.get() as u64), position: tag.counter };
        (tag.store.get() >> 64 == MARK).then_some(ticket)
    }

    pub(crate) fn encode(self, out: &mut BytesMut) {
        out.put_u64_le(self.boot.get());
        out.put_u64_le(self.position);
    }

    /// Splits the value of a request into its ticket and its encoded update.
    pub(super) fn split(value: Option<&Bytes>) -> Option<(Self, Bytes)> {
        let mut reader = Reader::new(value?.clone());
        let ticket = Self { boot: BootId::new(reader.u64().ok()?), position: reader.u64().ok()? };
        Some((ticket, reader.rest()))
    }
}

/// Tells a ticket from the tag with which a replica answers if it has the keyspace without a data type.
const MARK: u128 = 1;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_is_frozen() {
        let ticket = Ticket { boot: BootId::new(2), position: 3 };
        let tag = Ordinal { counter: 3, store: StoreId::new(1 << 64 | 2) };
        assert_eq!(ticket.to_answer(), Answer::Tag(tag));
        assert_eq!(Ticket::from_answer(&Answer::Tag(tag)), Some(ticket));
        assert_eq!(Ticket::from_answer(&Answer::Tag(Ordinal::ZERO)), None);
        let mut out = BytesMut::new();
        ticket.encode(&mut out);
        assert_eq!(out[..], [2, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(Ticket::split(Some(&out.freeze())), Some((ticket, Bytes::new())));
    }
}
