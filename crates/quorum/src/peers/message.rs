//! Protocol extensions, which travel in wire format 1.
//!
//! An extension is a plain write to a consensus key, with an operation number that no coordinator uses. A node on
//! 0.1.0 rejects it, which identifies its version. The payload is a kind byte and little-endian fields. Later versions
//! may append fields.

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::{BootId, NodeId, StoreId, Time};
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::{Reader, ReaderExt};
use quorate_storage::io::Urgency;
use quorate_storage::{Key, KeyspaceId};

use super::{Addresses, Mark, Support};
use crate::context::Ctx;
use crate::layout::Entry;
use crate::membership::message::Control;
use crate::wire::{put_list, put_optional};
use crate::{Answer, Ask, Body, CallId, Manner, Message, Output};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Extension {
    Hello(Box<Hello>),
    Ping(Ping),
    /// Echoes a ping. The mark is omitted if it was not recorded.
    Pong(Ping),
    List(List),
    Listed(Listed),
    Control(Box<Control>),
    /// The peer runs 0.1.0.
    Unsupported,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Hello {
    /// Whether the sender needs an answer.
    pub(super) asks: bool,
    pub(super) boot: BootId,
    /// The process incarnation whose hello this answers.
    pub(super) answers: Option<BootId>,
    pub(super) store: StoreId,
    /// The recipient's last mark that the sender knows.
    pub(super) mark: Option<Mark>,
    /// The recipient's generation and store ID in the sender's roster.
    pub(crate) registered: Option<(u32, StoreId)>,
    /// Whether the sender caught up without the recipient's records, which may therefore be the only copies.
    pub(crate) has_forsaken: bool,
    /// Whether the sender is catching up and has nothing left to erase.
    pub(super) is_refilling: bool,
    pub(super) wall: Option<Time>,
    /// Hashes of the view and of the anti-entropy secret.
    pub(super) view: u64,
    pub(super) secret: Option<u16>,
    /// The tombstone grace period in seconds.
    pub(super) grace: u64,
    /// Hashes of the roster's entries. Empty until the sender has met a cluster.
    pub(super) stores: Vec<u64>,
    /// Sorted by ID.
    pub(super) keyspaces: Vec<Entry>,
    /// Release 0.1.1 omits this field and the following ones.
    pub(super) support: Support,
    pub(super) provenance: Option<Provenance>,
    pub(super) addresses: Addresses,
}

/// Where the sender's view comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Provenance {
    pub(super) has_plan: bool,
    /// Whether the sender has new storage, and may have the view only from its configuration.
    pub(super) is_configured: bool,
}

/// Announces a mark. Its echo also shows that earlier messages on its lane are no longer in flight.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Ping {
    pub(super) boot: BootId,
    pub(super) sequence: u64,
    pub(super) urgency: Urgency,
    pub(super) mark: Option<Mark>,
}

/// Requests up to `limit` keys, from `from` on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct List {
    pub(crate) id: u64,
    pub(crate) from: Key,
    pub(crate) limit: u32,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Listed {
    pub(crate) id: u64,
    pub(crate) keys: Vec<Bytes>,
    /// The first key that was not examined, unless the keyspace has ended.
    pub(crate) next: Option<Bytes>,
}

impl Hello {
    pub(super) fn is_configured(&self) -> bool {
        self.provenance.is_some_and(|provenance| provenance.is_configured)
    }

    pub(crate) fn has_plan(&self) -> bool {
        self.provenance.is_some_and(|provenance| provenance.has_plan)
    }

    /// The first difference that makes working together unsafe.
    pub(super) fn conflict(&self, other: &Self, is_same_epoch: bool) -> Option<&'static str> {
        // Store IDs are random, so only rosters of one cluster share any.
        let is_related = self.stores.iter().any(|store| other.stores.contains(store));
        let places_otherwise = |ours: &Entry| {
            let at = other.keyspaces.binary_search_by_key(&ours.keyspace, |theirs| theirs.keyspace);
            at.is_ok_and(|at| other.keyspaces[at].placement != ours.placement)
        };
        if !is_related && !self.stores.is_empty() && !other.stores.is_empty() {
            Some("cluster")
        } else if is_same_epoch && self.view != other.view {
            Some("view")
        } else {
            (is_same_epoch && self.keyspaces.iter().any(places_otherwise)).then_some("strategy")
        }
    }

    /// The first difference that a rolling restart may cause.
    pub(super) fn difference(&self, other: &Self) -> Option<&'static str> {
        let mode = |entry: &Entry| (entry.keyspace, entry.manner);
        if !self.keyspaces.iter().map(mode).eq(other.keyspaces.iter().map(mode)) {
            Some("keyspaces")
        } else if self.secret.zip(other.secret).is_some_and(|(ours, theirs)| ours != theirs) {
            Some("anti_entropy.secret")
        } else {
            (self.grace != other.grace).then_some("tombstones_after")
        }
    }

    fn encode(&self, out: &mut BytesMut) {
        out.put_u8(self.asks.into());
        out.put_u64_le(self.boot.get());
        put_optional(out, self.answers, |boot, out| out.put_u64_le(boot.get()));
        out.put_u128_le(self.store.get());
        put_optional(out, self.mark, Mark::encode);
        put_optional(out, self.registered, |(generation, store), out| {
            out.put_u32_le(generation);
            out.put_u128_le(store.get());
        });
        out.put_slice(&[self.has_forsaken.into(), self.is_refilling.into()]);
        put_optional(out, self.wall, |wall, out| out.put_u64_le(wall.as_nanos()));
        out.put_u64_le(self.view);
        put_optional(out, self.secret, |secret, out| out.put_u16_le(secret));
        out.put_u64_le(self.grace);
        put_list(out, &self.stores, |store, out| out.put_u64_le(*store));
        put_list(out, &self.keyspaces, Entry::encode);
        out.put_u8(self.support as u8);
        if let Some(provenance) = self.provenance {
            out.put_slice(&[provenance.has_plan.into(), provenance.is_configured.into()]);
            self.addresses.encode(out);
        }
    }

    fn decode(reader: &mut Reader) -> Result<Self, WireError> {
        Ok(Self {
            asks: reader.flag("question")?,
            boot: BootId::new(reader.u64()?),
            answers: reader.optional(Reader::u64)?.map(BootId::new),
            store: StoreId::new(reader.u128()?),
            mark: reader.optional(Mark::decode)?,
            registered: reader.optional(|reader| Ok((reader.u32()?, StoreId::new(reader.u128()?))))?,
            has_forsaken: reader.flag("forsaken")?,
            is_refilling: reader.flag("refilling")?,
            wall: reader.optional(Reader::u64)?.map(Time::from_nanos),
            view: reader.u64()?,
            secret: reader.optional(Reader::u16)?,
            grace: reader.u64()?,
            stores: reader.list(Reader::u64)?,
            keyspaces: reader.list(Entry::decode)?,
            support: if reader.is_empty() { Support::Lacking } else { Support::from_u8(reader.u8()?) },
            provenance: match reader.is_empty() {
                true => None,
                false => {
                    Some(Provenance { has_plan: reader.flag("plan")?, is_configured: reader.flag("view")? })
                }
            },
            addresses: if reader.is_empty() { Addresses::default() } else { Addresses::decode(reader)? },
        })
    }
}

impl Extension {
    /// Sends this at once. Extensions trigger no handshake or ping.
    pub(crate) fn send(&self, cx: &mut Ctx, to: NodeId, urgency: Urgency) {
        let message = Message { store: cx.store, epoch: cx.epoch, body: self.encode() };
        cx.outbox.release(Output::Send { to, message, urgency });
    }

    pub(crate) fn encode(&self) -> Body {
        let mut out = BytesMut::with_capacity(64);
        match self {
            Self::Hello(hello) => {
                out.put_u8(HELLO);
                hello.encode(&mut out);
            }
            Self::Ping(ping) | Self::Pong(ping) => {
                out.put_u8(if matches!(self, Self::Ping(_)) { PING } else { PONG });
                out.put_u64_le(ping.boot.get());
                out.put_u64_le(ping.sequence);
                out.put_u8((ping.urgency == Urgency::Bulk).into());
                put_optional(&mut out, ping.mark, Mark::encode);
            }
            Self::List(list) => {
                out.put_u8(LIST);
                out.put_u64_le(list.id);
                out.put_u32_le(list.from.keyspace.get());
                put_key(&list.from.bytes, &mut out);
                out.put_u32_le(list.limit);
            }
            Self::Listed(listed) => {
                out.put_u8(LISTED);
                out.put_u64_le(listed.id);
                put_list(&mut out, &listed.keys, put_key);
                put_optional(&mut out, listed.next.as_ref(), put_key);
            }
            Self::Control(control) => {
                out.put_u8(CONTROL);
                control.encode(&mut out);
            }
            Self::Unsupported => {
                return Body::Reply { call: CALL, answer: Answer::Refused(crate::Refusal::Keyspace) };
            }
        }
        let key = Key::new(KeyspaceId::new(u32::MAX), Bytes::new());
        Body::Request { call: CALL, key, manner: Manner::Consensus, ask: Ask::Write { record: out.freeze() } }
    }

    /// Returns `None` for an ordinary message.
    pub(crate) fn decode(message: &Message) -> Option<Result<Self, WireError>> {
        match &message.body {
            Body::Request { call: CALL, ask: Ask::Write { record }, .. } => {
                Some(Self::read(&mut Reader::new(record.clone())))
            }
            Body::Reply { call: CALL, .. } => Some(Ok(Self::Unsupported)),
            _ => None,
        }
    }

    fn read(reader: &mut Reader) -> Result<Self, WireError> {
        let key = |reader: &mut Reader| reader.length().and_then(|length| reader.bytes(length));
        Ok(match reader.u8()? {
            HELLO => Self::Hello(Box::new(Hello::decode(reader)?)),
            kind @ (PING | PONG) => {
                let (boot, sequence) = (BootId::new(reader.u64()?), reader.u64()?);
                let urgency = if reader.flag("lane")? { Urgency::Bulk } else { Urgency::Normal };
                let ping = Ping { boot, sequence, urgency, mark: reader.optional(Mark::decode)? };
                if kind == PING { Self::Ping(ping) } else { Self::Pong(ping) }
            }
            LIST => {
                let (id, keyspace) = (reader.u64()?, KeyspaceId::new(reader.u32()?));
                Self::List(List { id, from: Key::new(keyspace, key(reader)?), limit: reader.u32()? })
            }
            LISTED => Self::Listed(Listed {
                id: reader.u64()?,
                keys: reader.list(key)?,
                next: reader.optional(key)?,
            }),
            CONTROL => Self::Control(Box::new(Control::decode(reader)?)),
            _ => return Err(WireError::Field("kind")),
        })
    }
}

fn put_key(key: &Bytes, out: &mut BytesMut) {
    out.put_u32_le(key.len() as u32);
    out.put_slice(key);
}

const CALL: CallId = CallId { boot: BootId::new(0), operation: 0, attempt: u32::MAX };
const HELLO: u8 = 1;
const PING: u8 = 2;
const PONG: u8 = 3;
const LIST: u8 = 4;
const LISTED: u8 = 5;
const CONTROL: u8 = 6;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::Epoch;

    proptest! {
        /// Bytes of 0 and 1 make valid flags and short lists, so that many inputs decode.
        #[test]
        fn decoding_does_not_panic_and_inverts_encoding(
            kind in 0..8_u8,
            bytes in prop::collection::vec(prop_oneof![20 => Just(0), 2 => Just(1), 1 => any::<u8>()], 0..200),
        ) {
            if let Ok(extension) = Extension::read(&mut Reader::new([vec![kind], bytes].concat().into())) {
                let message = Message { store: StoreId::new(1), epoch: Epoch::default(), body: extension.encode() };
                prop_assert_eq!(Extension::decode(&message), Some(Ok(extension)));
            }
        }
    }
}
