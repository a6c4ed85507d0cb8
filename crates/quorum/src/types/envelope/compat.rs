//! Converts between an [`Envelope`] and the [`Message`] of the wire format.
//!
//! That format has no kinds for the other payloads. They travel as a plain write to a consensus key, with a
//! call ID that no coordinator uses. The record is a kind byte and little-endian fields, to which a later
//! version may append.

#[cfg(test)]
pub(crate) mod frozen;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::{BootId, StoreId, Time};
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;
use quorate_storage::io::Urgency;
use quorate_storage::{Key, KeyspaceId};

use super::addresses::Addresses;
use super::control::Control;
use super::exchange::Exchange;
use super::{Envelope, Hello, List, Listed, Mark, Payload, Ping};
use crate::types::error::Refusal;
use crate::types::keyspace::{Kind, Manner};
use crate::types::layout::Entry;
use crate::types::message::{Answer, Ask, Body, CallId, Message};
use crate::types::wire::{put_bytes, put_key, put_list, put_optional, read_bytes, read_key};

#[inline]
pub(crate) fn encode(Envelope { store, epoch, payload }: Envelope) -> Message {
    let body = match payload {
        Payload::Base(body) => body,
        payload => encode_payload(&payload),
    };
    Message { store, epoch, body }
}

#[inline]
pub(crate) fn decode(Message { store, epoch, body }: Message) -> Result<Envelope, WireError> {
    let payload = match body {
        Body::Request { call: CALL, ask: Ask::Write { record }, .. } => {
            read_extension(&mut Reader::new(record))?
        }
        Body::Reply { call: CALL, .. } => Payload::Outdated,
        body => Payload::Base(body),
    };
    Ok(Envelope { store, epoch, payload })
}

fn encode_payload(payload: &Payload) -> Body {
    let mut out = BytesMut::with_capacity(64);
    match payload {
        Payload::Base(body) => return body.clone(),
        Payload::Outdated => {
            return Body::Reply { call: CALL, answer: Answer::Refused(Refusal::Keyspace) };
        }
        Payload::Hello(hello) => {
            out.put_u8(HELLO);
            put_hello(hello, &mut out);
        }
        Payload::Ping(ping) | Payload::Pong(ping) => {
            out.put_u8(if matches!(payload, Payload::Ping(_)) { PING } else { PONG });
            out.put_u64_le(ping.boot.get());
            out.put_u64_le(ping.sequence);
            out.put_u8((ping.urgency == Urgency::Bulk).into());
            put_optional(&mut out, ping.mark, Mark::encode);
        }
        Payload::List(list) => {
            out.put_u8(LIST);
            out.put_u64_le(list.id);
            put_key(&list.from, &mut out);
            out.put_u32_le(list.limit);
        }
        Payload::Listed(listed) => {
            out.put_u8(LISTED);
            out.put_u64_le(listed.id);
            put_list(&mut out, &listed.keys, put_bytes);
            put_optional(&mut out, listed.next.as_ref(), put_bytes);
        }
        Payload::Control(control) => {
            out.put_u8(CONTROL);
            control.encode(&mut out);
        }
        Payload::Exchange(exchange) => {
            out.put_u8(EXCHANGE);
            exchange.encode(&mut out);
        }
    }
    let key = Key::new(KeyspaceId::new(u32::MAX), Bytes::new());
    Body::Request { call: CALL, key, manner: Manner::Consensus, ask: Ask::Write { record: out.freeze() } }
}

fn read_extension(reader: &mut Reader) -> Result<Payload, WireError> {
    Ok(match reader.u8()? {
        HELLO => read_hello(reader)?.map_or(Payload::Outdated, |hello| Payload::Hello(Box::new(hello))),
        kind @ (PING | PONG) => {
            let boot = BootId::new(reader.u64()?);
            let sequence = reader.u64()?;
            let urgency = if reader.flag("lane")? { Urgency::Bulk } else { Urgency::Normal };
            let ping = Ping { boot, sequence, urgency, mark: reader.optional(Mark::decode)? };
            if kind == PING { Payload::Ping(ping) } else { Payload::Pong(ping) }
        }
        LIST => Payload::List(List { id: reader.u64()?, from: read_key(reader)?, limit: reader.u32()? }),
        LISTED => Payload::Listed(Listed {
            id: reader.u64()?,
            keys: reader.list(read_bytes)?,
            next: reader.optional(read_bytes)?,
        }),
        CONTROL => Payload::Control(Box::new(Control::decode(reader)?)),
        EXCHANGE => Exchange::decode(reader)?.into(),
        _ => return Err(WireError::Field("kind")),
    })
}

fn put_hello(hello: &Hello, out: &mut BytesMut) {
    out.put_u8(hello.asks.into());
    out.put_u64_le(hello.boot.get());
    put_optional(out, hello.answers, |boot, out| out.put_u64_le(boot.get()));
    out.put_u128_le(hello.store.get());
    put_optional(out, hello.mark, Mark::encode);
    put_optional(out, hello.registered, |(generation, store), out| {
        out.put_u32_le(generation);
        out.put_u128_le(store.get());
    });
    out.put_slice(&[hello.has_forsaken.into(), hello.is_refilling.into()]);
    put_optional(out, hello.wall, |wall, out| out.put_u64_le(wall.as_nanos()));
    out.put_u64_le(hello.view);
    put_optional(out, hello.secret, |secret, out| out.put_u16_le(secret));
    out.put_u64_le(hello.grace);
    put_list(out, &hello.stores, |store, out| out.put_u64_le(*store));
    let (plain, with_data_type): (Vec<&Entry>, Vec<&Entry>) =
        hello.keyspaces.iter().partition(|entry| matches!(entry.kind, Kind::Plain(_)));
    put_list(out, plain, Entry::encode);
    out.put_slice(&[ALL_SUPPORT, hello.has_plan.into(), hello.is_configured.into()]);
    hello.addresses.encode(out);
    out.put_slice(&[HELLO_VERSION, ALL_SUPPORT]);
    put_list(out, with_data_type, Entry::encode);
}

/// Returns `None` if the hello ends early or denies support for record format 2, as an outdated peer's does.
fn read_hello(reader: &mut Reader) -> Result<Option<Hello>, WireError> {
    let mut hello = Hello {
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
        has_plan: false,
        is_configured: false,
        addresses: Addresses::default(),
    };
    if hello.keyspaces.iter().any(|entry| matches!(entry.kind, Kind::Crdt(_))) {
        return Err(WireError::Field("manner"));
    }
    // The support for self-describing values, which every peer reads whatever it reports.
    if read_byte(reader)?.is_none() || reader.is_empty() {
        return Ok(None);
    }
    hello.has_plan = reader.flag("plan")?;
    hello.is_configured = reader.flag("view")?;
    hello.addresses = Addresses::decode(reader)?;
    let _version = read_byte(reader)?;
    if read_byte(reader)?.is_none_or(|support| support == 0) {
        return Ok(None);
    }
    hello.keyspaces.extend(reader.list::<_, Vec<Entry>>(Entry::decode)?);
    hello.keyspaces.sort_by_key(|entry| (entry.keyspace, entry.kind.to_u8()));
    Ok(Some(hello))
}

/// The next byte, unless the input has ended.
fn read_byte(reader: &mut Reader) -> Result<Option<u8>, WireError> {
    if reader.is_empty() { Ok(None) } else { Ok(Some(reader.u8()?)) }
}

const HELLO_VERSION: u8 = 4;
/// Says that all members support a format: first self-describing values, then record format 2. Without these
/// two bytes, a peer on the previous release writes bincode, and refuses sets, maps, counters and times to live.
const ALL_SUPPORT: u8 = 2;

pub(crate) const CALL: CallId = CallId { boot: BootId::new(0), operation: 0, attempt: u32::MAX };
const HELLO: u8 = 1;
const PING: u8 = 2;
const PONG: u8 = 3;
const LIST: u8 = 4;
const LISTED: u8 = 5;
const CONTROL: u8 = 6;
const EXCHANGE: u8 = 7;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::types::message::Epoch;

    proptest! {
        /// Bytes of 0 and 1 make valid flags and short lists, so that many inputs decode.
        #[test]
        fn decoding_does_not_panic_and_inverts_encoding(
            kind in 0..9_u8,
            bytes in prop::collection::vec(prop_oneof![20 => Just(0), 2 => Just(1), 1 => any::<u8>()], 0..200),
        ) {
            if let Ok(payload) = read_extension(&mut Reader::new([vec![kind], bytes].concat().into())) {
                let envelope = Envelope { store: StoreId::new(1), epoch: Epoch::default(), payload };
                prop_assert_eq!(decode(encode(envelope.clone())), Ok(envelope));
            }
        }
    }
}
