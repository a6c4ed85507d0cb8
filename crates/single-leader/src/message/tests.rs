//! Round trips and arbitrary input.

use bytes::Bytes;
use proptest::prelude::*;
use quorate_core::{BootId, NodeId, StoreId};
use quorate_storage::Key;
use quorate_storage::error::WireError;

use super::wire::{hello_record, read_hello};
use super::{Entries, Fetched, HandshakeId, Hello, Message, Payload, Position, Pull, Wanted};
use crate::log::{Base, Run};
use crate::settings::Settings;
use crate::{Acknowledge, Config, Epoch, Mark};

fn epoch(number: u64) -> Epoch {
    Epoch { number, store: StoreId::new(0xabc) }
}

fn mark(index: u64) -> Mark {
    Mark { epoch: epoch(2), index }
}

fn message(payload: Payload) -> Message {
    Message {
        history: StoreId::new(1),
        store: StoreId::new(2),
        boot: BootId::new(3),
        epoch: epoch(4),
        payload,
    }
}

fn hello() -> Hello {
    let settings = Settings::of(&Config::new(1, [1, 2]).acknowledge(Acknowledge::Synchronous));
    Hello { last: mark(5), acknowledged: Mark::ZERO, leader: Some(NodeId::new(2)), settings }
}

fn page(call: u64, records: Vec<(Bytes, Option<Bytes>)>) -> Fetched {
    Fetched { call, through: 8, records, corrupt: Vec::new(), next: None }
}

pub(super) fn encoded(message: &Message) -> Bytes {
    let (head, strings) = message.encode();
    [vec![head], strings].concat().concat().into()
}

/// One encoded message of each kind.
pub(super) fn samples() -> Vec<(&'static str, Bytes)> {
    let runs = vec![Run { epoch: epoch(1), first: 1 }, Run { epoch: epoch(2), first: 5 }];
    let base = Base { mark: mark(9), offset: 1234, runs };
    let records = vec![("a".into(), Some("1".into())), ("b".into(), None), ("c".into(), Some(Bytes::new()))];
    let after = mark(7);
    let witness = Some(mark(8));
    let pull = Pull { call: 1, after, durable: 6, is_caught_up: true, witness, hold: false, heard: 5 };
    let entries = vec!["one".into(), "two".into()];
    let batch = Entries { call: 1, after, entries, last: 9, offset: 99, age: 5, confirmed_call: None };
    let payloads = [
        ("claim", Payload::Claim { by: NodeId::new(3) }),
        ("pull", Payload::Pull(pull)),
        ("entries", Payload::Entries(batch)),
        ("no match", Payload::NoMatch { call: 1, first: 4, base }),
        ("fetch keys", Payload::Fetch { call: 2, wanted: Wanted::Keys(vec!["a".into(), "b".into()]) }),
        ("fetch all", Payload::Fetch { call: 2, wanted: Wanted::From("a".into()) }),
        ("fetched", Payload::Fetched(Fetched { next: Some("d".into()), ..page(2, records) })),
        ("probe", Payload::Probe { call: 3 }),
        (
            "position",
            Payload::Position { call: 3, position: Position { last: after, witness, is_led: true } },
        ),
    ];
    payloads.into_iter().map(|(name, payload)| (name, encoded(&message(payload)))).collect()
}

/// A message that decodes must encode to the same bytes. Of an outdated hello, only the ID is read.
fn check_canonical(bytes: Bytes) -> Result<(), TestCaseError> {
    match Message::decode(bytes.clone()) {
        Ok(Message { payload: Payload::OutdatedHello(_), .. }) | Err(_) => {}
        Ok(message) => prop_assert_eq!(encoded(&message), bytes),
    }
    Ok(())
}

/// Such a log would be stored, and the index of its next entry would overflow.
#[test]
fn numbers_that_would_overflow_are_refused() {
    let no_match = |base| message(Payload::NoMatch { call: 1, first: 4, base });
    let runs = vec![Run { epoch: epoch(2), first: 1 }];
    for message in [
        Message { epoch: epoch(u64::MAX), ..message(Payload::Claim { by: NodeId::new(3) }) },
        no_match(Base { mark: mark(u64::MAX), offset: 1, runs: runs.clone() }),
        no_match(Base { mark: mark(9), offset: u64::MAX, runs }),
    ] {
        assert_eq!(Message::decode(encoded(&message)), Err(WireError::Field("number")));
    }
}

/// The storage may reject such a key, which would stop the node.
#[test]
fn keys_that_are_too_long_are_refused() {
    let long = Bytes::from(vec![0; Key::BYTES_MAX + 1]);
    let carried = |payload| Message::decode(encoded(&message(payload)));
    for payload in [
        Payload::Fetch { call: 1, wanted: Wanted::Keys(vec![long.clone()]) },
        Payload::Fetched(page(1, vec![(long.clone(), None)])),
    ] {
        assert_eq!(carried(payload), Err(WireError::Field("length")));
    }
    // The cursor after the longest key is one byte longer.
    assert!(carried(Payload::Fetch { call: 1, wanted: Wanted::From(long) }).is_ok());
}

proptest! {
    #[test]
    fn any_bytes_decode_or_are_refused(bytes in prop::collection::vec(any::<u8>(), 0..400)) {
        check_canonical(bytes.into())?;
    }

    #[test]
    fn changed_messages_decode_or_are_refused(
        sample in any::<prop::sample::Index>(), at in any::<prop::sample::Index>(), byte in any::<u8>(), cut in 0..20usize,
    ) {
        let mut bytes = sample.get(&samples()).1.to_vec();
        *at.get_mut(&mut bytes) = byte;
        bytes.truncate(bytes.len() - cut.min(bytes.len()));
        check_canonical(bytes.into())?;
    }

    #[test]
    fn payloads_that_share_a_kind_stay_distinct(boot in any::<u64>(), call in 0..1_u64 << 63) {
        let position = Position { last: mark(5), witness: None, is_led: false };
        let id = HandshakeId::of(BootId::new(boot));
        let entries = Entries { call, after: mark(5), entries: Vec::new(), last: 5, offset: 9, age: u64::MAX, confirmed_call: None };
        for payload in [
            Payload::Handshake(id),
            Payload::Probe { call },
            Payload::Entries(Entries { confirmed_call: call.checked_sub(3), ..entries.clone() }),
            Payload::Entries(entries),
            Payload::OutdatedHello(id),
            Payload::Position { call, position },
            Payload::Hello(id, hello()),
            Payload::Fetched(page(call, Vec::new())),
            Payload::Fetched(page(call, vec![(Bytes::new(), Some("value".into()))])),
            Payload::Fetched(Fetched {
                corrupt: vec![("a".into(), "12345".into()), ("c".into(), Bytes::new())],
                ..page(call, vec![("b".into(), None), ("d".into(), None)])
            }),
        ] {
            let message = message(payload);
            prop_assert_eq!(Message::decode(encoded(&message)), Ok(message));
        }
    }

    #[test]
    fn a_changed_hello_decodes_or_is_rejected(at in any::<prop::sample::Index>(), byte in any::<u8>()) {
        let id = HandshakeId::of(BootId::new(1));
        let mut bytes = hello_record(&hello()).to_vec();
        prop_assert_eq!(read_hello(id, [&bytes[..], b"later"].concat().into()), Ok(Payload::Hello(id, hello())));
        let at = at.index(bytes.len());
        let cut = read_hello(id, bytes[..at].to_vec().into());
        prop_assert_eq!(cut.ok(), (at + 1 == bytes.len()).then_some(Payload::OutdatedHello(id)));
        bytes[at] = byte;
        if let Ok(Payload::Hello(_, hello)) = read_hello(id, bytes.into()) {
            prop_assert_eq!(read_hello(id, hello_record(&hello).freeze()), Ok(Payload::Hello(id, hello)));
        }
    }
}
