//! The bodies that have no kind of their own in the wire format.
//!
//! They travel as a plain write to a consensus key, with a call ID that no coordinator uses. The record is a kind
//! byte and little-endian fields, to which a later version may append.

#[cfg(test)]
pub(crate) mod frozen;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::{BootId, StoreId, Time};
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;
use quorate_storage::io::Urgency;
use quorate_storage::{Key, KeyspaceId};

use crate::types::error::Refusal;
use crate::types::fields::{put_bytes, put_key, put_list, put_optional, read_bytes, read_key};
use crate::types::keyspace::{Kind, Manner};
use crate::types::layout::Entry;
use crate::types::message::addresses::Addresses;
use crate::types::message::control::Control;
use crate::types::message::exchange::Exchange;
use crate::types::message::handshake::{Hello, Ping};
use crate::types::message::mark::Mark;
use crate::types::message::{Answer, Ask, Body, CallId, List, Listed};

/// Returns the body that carries this one, unless it has a kind of its own.
#[inline]
pub(super) fn wrap(body: &Body) -> Option<Body> {
    if let Body::Outdated = body {
        return Some(Body::Reply { call: CALL, answer: Answer::Refused(Refusal::Keyspace) });
    }
    let ask = Ask::Write { record: record(body)? };
    let key = Key::new(KeyspaceId::new(u32::MAX), Bytes::new());
    Some(Body::Request { call: CALL, key, manner: Manner::Consensus, ask })
}

/// Returns the body that this one carries, or else this one.
#[inline]
pub(super) fn unwrap(body: Body) -> Result<Body, WireError> {
    match body {
        Body::Request { call: CALL, ask: Ask::Write { record }, .. } => read_record(&mut Reader::new(record)),
        // A peer without a handshake takes a hello for a write, and refuses it.
        Body::Reply { call: CALL, .. } => Ok(Body::Outdated),
        body => Ok(body),
    }
}

/// The record of the write that carries a body, if a write does.
pub(crate) fn record(body: &Body) -> Option<Bytes> {
    let mut out = BytesMut::new();
    match body {
        Body::Request { .. }
        | Body::Reply { .. }
        | Body::View(_)
        | Body::Roster(_)
        | Body::Register { .. }
        | Body::Pull { .. }
        | Body::Standing { .. }
        | Body::Compare { .. }
        | Body::Outdated => return None,
        Body::Hello(hello) => {
            out.put_u8(HELLO);
            put_hello(hello, &mut out);
        }
        Body::Ping(ping) | Body::Pong(ping) => {
            out.put_u8(if matches!(body, Body::Ping(_)) { PING } else { PONG });
            out.put_u64_le(ping.boot.get());
            out.put_u64_le(ping.sequence);
            out.put_u8((ping.urgency == Urgency::Bulk).into());
            put_optional(&mut out, ping.mark, Mark::encode);
        }
        Body::List(list) => {
            out.put_u8(LIST);
            out.put_u64_le(list.id);
            put_key(&list.from, &mut out);
            out.put_u32_le(list.limit);
            if list.records > 0 || list.records_end.is_some() {
                out.put_u32_le(list.records);
                put_optional(&mut out, list.records_end.as_ref(), put_bytes);
            }
        }
        Body::Listed(listed) => {
            out.put_u8(LISTED);
            out.put_u64_le(listed.id);
            put_list(&mut out, &listed.keys, put_bytes);
            put_optional(&mut out, listed.next.as_ref(), put_bytes);
            if !listed.records.is_empty() {
                put_list(&mut out, &listed.records, put_bytes);
            }
        }
        Body::Control(control) => {
            out.put_u8(CONTROL);
            control.encode(&mut out);
        }
        Body::Exchange(exchange) => {
            out.put_u8(EXCHANGE);
            exchange.encode(&mut out);
        }
    }
    Some(out.freeze())
}

fn read_record(reader: &mut Reader) -> Result<Body, WireError> {
    Ok(match reader.u8()? {
        HELLO => read_hello(reader)?.map_or(Body::Outdated, |hello| Body::Hello(Box::new(hello))),
        kind @ (PING | PONG) => {
            let boot = BootId::new(reader.u64()?);
            let sequence = reader.u64()?;
            let urgency = if reader.flag("lane")? { Urgency::Bulk } else { Urgency::Normal };
            let ping = Ping { boot, sequence, urgency, mark: reader.optional(Mark::decode)? };
            if kind == PING { Body::Ping(ping) } else { Body::Pong(ping) }
        }
        LIST => Body::List(List {
            id: reader.u64()?,
            from: read_key(reader)?,
            limit: reader.u32()?,
            records: if reader.is_empty() { 0 } else { reader.u32()? },
            records_end: if reader.is_empty() { None } else { reader.optional(read_bytes)? },
        }),
        LISTED => Body::Listed(Listed {
            id: reader.u64()?,
            keys: reader.list(read_bytes)?,
            next: reader.optional(read_bytes)?,
            records: if reader.is_empty() { Vec::new() } else { reader.list(read_bytes)? },
        }),
        CONTROL => Body::Control(Box::new(Control::decode(reader)?)),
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

const CALL: CallId = CallId { boot: BootId::new(0), operation: 0, attempt: u32::MAX };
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
    use crate::types::message::{Epoch, Message};

    proptest! {
        /// Bytes of 0 and 1 make valid flags and short lists, so that many inputs decode.
        #[test]
        fn decoding_does_not_panic_and_inverts_encoding(
            kind in 0..9_u8,
            bytes in prop::collection::vec(prop_oneof![20 => Just(0), 2 => Just(1), 1 => any::<u8>()], 0..200),
        ) {
            if let Ok(body) = read_record(&mut Reader::new([vec![kind], bytes].concat().into())) {
                let message = Message { store: StoreId::new(1), epoch: Epoch::default(), body };
                prop_assert_eq!(Message::decode(message.encode()), Ok(message));
            }
        }
    }
}
