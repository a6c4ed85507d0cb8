//! Converts between an [`Envelope`] and the [`Message`] of wire format 1, which all releases decode.
//!
//! That format has no handshake. The request travels as a [`Body::Canvass`] whose ID has the top bit set,
//! which release 0.1.0 answers like any other. A [`Hello::V2`] travels as the only record of a
//! [`Body::Fetched`] with that ID. Later versions may append fields to the record.
//!
//! A [corrupt](Fetched::corrupt) key follows the records of its page, listed twice: without a value, then
//! with its checksum. An [`Entries::confirmed_call`] travels as an age of 2^63 plus its distance from the
//! reply's ID, which earlier releases take for no confirmation.

#[cfg(test)]
mod frozen;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::{BootId, NodeId};
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;

use super::{Entries, Envelope, Fetched, HandshakeId, Hello, Payload, Position, Pull};
use crate::entry::{put_mark, read_mark};
use crate::message::{Body, Message};
use crate::metadata::Settings;

pub(crate) fn encode(envelope: Envelope) -> Message {
    let Envelope { history, store, boot, epoch, payload } = envelope;
    let body = match payload {
        Payload::Claim { by } => Body::Claim { by },
        Payload::Handshake(id) => Body::Canvass { call: id.0 | HANDSHAKE },
        Payload::Hello(id, hello) => encode_hello(id.0 | HANDSHAKE, hello),
        Payload::Probe { call } => Body::Canvass { call },
        Payload::Position { call, position: Position { last, witness, is_led } } => {
            Body::Canvassed { call, last, witness, is_led }
        }
        Payload::Pull(Pull { call, after, durable, is_caught_up, witness, hold, heard }) => {
            Body::Pull { call, after, durable, is_full: is_caught_up, witness, hold, heard }
        }
        Payload::Entries(Entries { call, after, entries, last, offset, age, confirmed_call }) => {
            let age = confirmed_call.map_or(age, |confirmed| CONFIRMED_CALL | call.saturating_sub(confirmed));
            Body::Entries { call, after, entries, last, offset, age }
        }
        Payload::NoMatch { call, first, base } => Body::Off { call, first, base },
        Payload::Fetch { call, wanted } => Body::Fetch { call, wanted },
        Payload::Fetched(Fetched { call, through, mut records, corrupt, next }) => {
            records.extend(
                corrupt.into_iter().flat_map(|(key, checksum)| [(key.clone(), None), (key, Some(checksum))]),
            );
            Body::Fetched { call, through, records, next }
        }
    };
    Message { history, store, boot, epoch, body }
}

/// `recipient` is this node's process incarnation. A hello for an earlier one decodes as a reply that matches
/// no request.
pub(crate) fn decode(message: Message, recipient: BootId) -> Result<Envelope, WireError> {
    let Message { history, store, boot, epoch, body } = message;
    let own = HandshakeId::of(recipient);
    let payload = match body {
        Body::Canvass { call } if call & HANDSHAKE != 0 => Payload::Handshake(HandshakeId(call ^ HANDSHAKE)),
        Body::Canvassed { call, last, witness, .. } if call == own.0 | HANDSHAKE => {
            Payload::Hello(own, Hello::V1 { last: last.max(witness.unwrap_or(last)) })
        }
        Body::Fetched { call, mut records, .. } if call == own.0 | HANDSHAKE => {
            let record = records.pop().and_then(|(_, value)| value).ok_or(WireError::Short)?;
            Payload::Hello(own, decode_hello(record)?)
        }
        Body::Claim { by } => Payload::Claim { by },
        Body::Canvass { call } => Payload::Probe { call },
        Body::Canvassed { call, last, witness, is_led } => {
            Payload::Position { call, position: Position { last, witness, is_led } }
        }
        Body::Pull { call, after, durable, is_full, witness, hold, heard } => {
            Payload::Pull(Pull { call, after, durable, is_caught_up: is_full, witness, hold, heard })
        }
        Body::Entries { call, after, entries, last, offset, age } => {
            let confirmed_call =
                call.checked_sub(age ^ CONFIRMED_CALL).filter(|_| age >> 62 == CONFIRMED_CALL >> 62);
            let age = if confirmed_call.is_some() { u64::MAX } else { age };
            Payload::Entries(Entries { call, after, entries, last, offset, age, confirmed_call })
        }
        Body::Off { call, first, base } => Payload::NoMatch { call, first, base },
        Body::Fetch { call, wanted } => Payload::Fetch { call, wanted },
        Body::Fetched { call, through, mut records, next } => {
            let pairs =
                records.rchunks_exact(2).take_while(|pair| pair[0].0 == pair[1].0 && pair[0].1.is_none());
            let first = records.len() - 2 * pairs.count();
            let corrupt =
                records.drain(first..).filter_map(|(key, checksum)| Some((key, checksum?))).collect();
            Payload::Fetched(Fetched { call, through, records, corrupt, next })
        }
    };
    Ok(Envelope { history, store, boot, epoch, payload })
}

fn encode_hello(call: u64, hello: Hello) -> Body {
    match hello {
        Hello::V1 { last } => Body::Canvassed { call, last, witness: None, is_led: false },
        Hello::V2 { last, acknowledged, leader, settings, has_extensions } => {
            let mut out = BytesMut::new();
            put_mark(&mut out, last);
            put_mark(&mut out, acknowledged);
            out.put_u8(u8::from(leader.is_some()));
            leader.iter().for_each(|leader| out.put_u64_le(leader.get()));
            settings.put(&mut out);
            out.put_u8(has_extensions.into());
            Body::Fetched { call, through: 0, records: vec![(Bytes::new(), Some(out.freeze()))], next: None }
        }
    }
}

fn decode_hello(record: Bytes) -> Result<Hello, WireError> {
    let mut reader = Reader::new(record);
    let last = read_mark(&mut reader)?;
    let acknowledged = read_mark(&mut reader)?;
    let leader = reader.flag("leader")?.then(|| reader.u64().map(NodeId::new)).transpose()?;
    let settings = Settings::read(&mut reader)?;
    let has_extensions = !reader.is_empty() && reader.flag("extensions")?;
    Ok(Hello::V2 { last, acknowledged, leader, settings, has_extensions })
}

/// Other request IDs start at [`first_call`](super::first_call), below this bit.
const HANDSHAKE: u64 = 1 << 63;
const CONFIRMED_CALL: u64 = 1 << 63;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_core::StoreId;

    use super::*;
    use crate::{Acknowledge, Config, Epoch, Mark};

    const LAST: Mark = Mark { index: 5, ..Mark::ZERO };

    fn envelope(payload: Payload) -> Envelope {
        let history = StoreId::new(1);
        let store = StoreId::new(2);
        let boot = BootId::new(3);
        Envelope { history, store, boot, epoch: Epoch::default(), payload }
    }

    fn hello() -> Hello {
        let settings = Settings::of(&Config::new(1, [1, 2]).acknowledge(Acknowledge::Synchronous));
        Hello::V2 {
            last: LAST,
            acknowledged: Mark::ZERO,
            leader: Some(NodeId::new(2)),
            settings,
            has_extensions: true,
        }
    }

    fn record(hello: Hello) -> Vec<u8> {
        let Body::Fetched { mut records, .. } = encode_hello(0, hello) else { unreachable!() };
        records.remove(0).1.unwrap().to_vec()
    }

    proptest! {
        #[test]
        fn payloads_that_share_a_wire_message_stay_distinct(boot in any::<u64>(), call in 0..HANDSHAKE) {
            let boot = BootId::new(boot);
            let position = Position { last: LAST, witness: None, is_led: false };
            let id = HandshakeId::of(boot);
            let entries = Entries { call, after: LAST, entries: Vec::new(), last: 5, offset: 9, age: u64::MAX, confirmed_call: None };
            for payload in [
                Payload::Handshake(id),
                Payload::Probe { call },
                Payload::Entries(Entries { confirmed_call: call.checked_sub(3), ..entries.clone() }),
                Payload::Entries(entries),
                Payload::Hello(id, Hello::V1 { last: LAST }),
                Payload::Position { call, position },
                Payload::Hello(id, hello()),
                Payload::Fetched(Fetched { call, through: 0, records: Vec::new(), corrupt: Vec::new(), next: None }),
                Payload::Fetched(Fetched {
                    call,
                    through: 0,
                    records: vec![("b".into(), None), ("d".into(), None)],
                    corrupt: vec![("a".into(), "12345".into()), ("c".into(), Bytes::new())],
                    next: None,
                }),
            ] {
                prop_assert_eq!(decode(encode(envelope(payload.clone())), boot), Ok(envelope(payload)));
            }
        }

        #[test]
        fn a_hello_for_another_incarnation_is_not_decoded(boot in any::<u64>(), bit in 0..63_u32) {
            let id = HandshakeId::of(BootId::new(boot ^ 1_u64 << bit));
            for hello in [Hello::V1 { last: LAST }, hello()] {
                let decoded = decode(encode(envelope(Payload::Hello(id, hello))), BootId::new(boot)).unwrap();
                prop_assert!(!matches!(decoded.payload, Payload::Hello(..)));
            }
        }

        #[test]
        fn a_changed_hello_decodes_or_is_rejected(at in any::<prop::sample::Index>(), byte in any::<u8>()) {
            let mut bytes = record(hello());
            prop_assert_eq!(decode_hello([&bytes[..], b"later"].concat().into()), Ok(hello()));
            let at = at.index(bytes.len());
            // Releases 0.1.1 and 0.1.2 end before the last byte.
            let cut = decode_hello(bytes[..at].to_vec().into());
            let is_earlier = matches!(cut, Ok(Hello::V2 { has_extensions: false, .. }));
            prop_assert_eq!((cut.is_ok(), is_earlier), (at + 1 == bytes.len(), at + 1 == bytes.len()));
            bytes[at] = byte;
            if let Ok(hello) = decode_hello(bytes.into()) {
                prop_assert_eq!(decode_hello(record(hello.clone()).into()), Ok(hello));
            }
        }
    }
}
