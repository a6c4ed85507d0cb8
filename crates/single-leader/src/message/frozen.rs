//! The bytes of each message. A change breaks the rolling upgrade. Later releases may only append fields to a
//! hello.

use bytes::Bytes;
use quorate_core::{BootId, NodeId, StoreId};
use xxhash_rust::xxh3::xxh3_64;

use super::tests::{encoded, samples};
use super::{Entries, Fetched, HandshakeId, Hello, Message, Payload};
use crate::settings::Settings;
use crate::{Acknowledge, Epoch, Mark};

#[test]
fn the_layouts_are_frozen() {
    let found: Vec<(&str, usize, u64)> =
        samples().into_iter().map(|(name, bytes)| (name, bytes.len(), xxh3_64(&bytes))).collect();
    let frozen = [
        ("claim", 74, 0xb6d0c2159bd3093a),
        ("pull", 157, 0x306f22a6b18f6c43),
        ("entries", 148, 0x805b66311d13db80),
        ("no match", 190, 0x67e380a97f7ba4be),
        ("fetch keys", 88, 0x09188ef4180b2b60),
        ("fetch all", 79, 0x754870191e95489d),
        ("fetched", 119, 0xd407480d6a43e34a),
        ("probe", 74, 0x549fe6f236bc3815),
        ("position", 140, 0xae6232950e132309),
    ];
    assert_eq!(found, frozen, "{found:#x?}");
}

#[test]
fn the_handshake_is_frozen() {
    let id = HandshakeId::of(RECIPIENT);
    let hello = |leader, acknowledge| {
        let settings = Settings { acknowledge, members: [NodeId::new(11)].into() };
        let acknowledged = Mark { index: 7, ..LAST };
        Payload::Hello(id, Hello { last: LAST, acknowledged, leader, settings })
    };
    // A page with one record, whose length follows.
    let page = format!("01 07 {SENDER} 0900000000000080 0000000000000000 01000000 00000000");
    let marks = format!("{LAST_BYTES} 0400000000000000 05000000000000000000000000000000 0700000000000000");
    assert_frozen(&[
        (Payload::Handshake(id), &format!("01 08 {SENDER} 0900000000000080")),
        (
            hello(None, Acknowledge::Asynchronous),
            &format!("{page} 4f000000 ffffffff {marks} 00 00 01000000 0b00000000000000 01"),
        ),
        (
            hello(None, Acknowledge::SemiSynchronous(2)),
            &format!("{page} 4f000000 ffffffff {marks} 00 02 01000000 0b00000000000000 01"),
        ),
        (
            hello(Some(NodeId::new(10)), Acknowledge::Synchronous),
            &format!("{page} 57000000 ffffffff {marks} 01 0a00000000000000 ff 01000000 0b00000000000000 01"),
        ),
    ]);
    for outdated in [
        format!("01 09 {SENDER} 0900000000000080 {LAST_BYTES} 00 00"),
        format!("{page} 4e000000 ffffffff {marks} 00 00 01000000 0b00000000000000"),
        format!("{page} 4f000000 ffffffff {marks} 00 00 01000000 0b00000000000000 00"),
    ] {
        let digits = outdated.replace(' ', "");
        let bytes =
            (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap());
        assert_eq!(Message::decode(bytes.collect::<Bytes>()).unwrap().payload, Payload::OutdatedHello(id));
    }
}

#[test]
fn the_confirmed_pull_is_frozen() {
    let aged = Entries {
        call: 12,
        after: LAST,
        entries: vec!["e".into()],
        last: 13,
        offset: 14,
        age: 15,
        confirmed_call: None,
    };
    let confirmed = Entries { age: u64::MAX, confirmed_call: Some(10), ..aged.clone() };
    let start = format!("01 03 {SENDER} 0c00000000000000 {LAST_BYTES} 0d00000000000000 0e00000000000000");
    assert_frozen(&[
        (Payload::Entries(aged), &format!("{start} 0f00000000000000 01000000 01000000 65")),
        (Payload::Entries(confirmed), &format!("{start} 0200000000000080 01000000 01000000 65")),
    ]);
}

#[test]
fn a_page_with_a_corrupt_key_is_frozen() {
    let page = Fetched {
        call: 12,
        through: 13,
        records: vec![("a".into(), Some("v".into()))],
        corrupt: vec![("b".into(), "c".into())],
        next: Some("n".into()),
    };
    assert_frozen(&[(
        Payload::Fetched(page),
        &format!(
            "01 07 {SENDER} 0c00000000000000 0d00000000000000 \
             03000000 01000000 01000000 01000000 ffffffff 01000000 01000000 01000000 \
             61 76 62 62 63 6e"
        ),
    )]);
}

#[cfg(feature = "driver")]
#[test]
fn the_protocol_id_is_frozen() {
    assert_eq!(crate::SINGLE_LEADER_PROTOCOL.get(), 0x0021);
}

// A new variant does not compile until it is listed here. Give it a case above.
const _: fn(Payload) = |payload| match payload {
    Payload::Handshake(_)
    | Payload::Hello(..)
    | Payload::OutdatedHello(_)
    | Payload::Entries(_)
    | Payload::Fetched(_)
    | Payload::Claim { .. }
    | Payload::Probe { .. }
    | Payload::Position { .. }
    | Payload::Pull(_)
    | Payload::NoMatch { .. }
    | Payload::Fetch { .. } => {}
};

/// Checks both directions. Bytes are in hexadecimal, and a failure lists all payloads whose bytes differ.
#[track_caller]
fn assert_frozen(cases: &[(Payload, &str)]) {
    let mut changed = Vec::new();
    for (payload, expected) in cases {
        let message = Message {
            history: StoreId::new(1),
            store: StoreId::new(2),
            boot: BootId::new(3),
            epoch: LAST.epoch,
            payload: payload.clone(),
        };
        let bytes = encoded(&message);
        let actual = bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat();
        if actual == expected.replace(' ', "") {
            assert_eq!(Message::decode(bytes), Ok(message));
        } else {
            changed.push(format!("{payload:?} is now {actual}"));
        }
    }
    assert!(changed.is_empty(), "{}", changed.join("\n"));
}

/// The header after the version and the kind.
const SENDER: &str = "01000000000000000000000000000000 02000000000000000000000000000000 0300000000000000 \
                      0400000000000000 05000000000000000000000000000000";
const RECIPIENT: BootId = BootId::new(9);
const LAST: Mark = Mark { epoch: Epoch { number: 4, store: StoreId::new(5) }, index: 8 };
const LAST_BYTES: &str = "0400000000000000 05000000000000000000000000000000 0800000000000000";
