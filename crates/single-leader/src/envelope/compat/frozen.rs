//! The bytes of the extensions of wire format 1, as release 0.1.3 sends them. Later releases may only append
//! fields to a hello.

use bytes::Bytes;
use quorate_core::{BootId, NodeId, StoreId};

use super::{decode, encode};
use crate::envelope::{Entries, Envelope, Fetched, HandshakeId, Hello, Payload};
use crate::metadata::Settings;
use crate::{Acknowledge, Epoch, Mark, wire};

#[test]
fn the_handshake_is_frozen() {
    let id = HandshakeId::of(RECIPIENT);
    let hello = |leader, acknowledge, has_extensions| {
        let settings = Settings { acknowledge, members: [NodeId::new(11)].into() };
        let acknowledged = Mark { index: 7, ..LAST };
        Payload::Hello(id, Hello::V2 { last: LAST, acknowledged, leader, settings, has_extensions })
    };
    // A page with one record, whose length follows.
    let page = format!("01 07 {SENDER} 0900000000000080 0000000000000000 01000000 00000000");
    let marks = format!("{LAST_BYTES} 0400000000000000 05000000000000000000000000000000 0700000000000000");
    assert_frozen(&[
        (Payload::Handshake(id), &format!("01 08 {SENDER} 0900000000000080")),
        (
            Payload::Hello(id, Hello::V1 { last: LAST }),
            &format!("01 09 {SENDER} 0900000000000080 {LAST_BYTES} 00 00"),
        ),
        (
            hello(None, Acknowledge::Asynchronous, false),
            &format!("{page} 4f000000 ffffffff {marks} 00 00 01000000 0b00000000000000 00"),
        ),
        (
            hello(None, Acknowledge::SemiSynchronous(2), true),
            &format!("{page} 4f000000 ffffffff {marks} 00 02 01000000 0b00000000000000 01"),
        ),
        (
            hello(Some(NodeId::new(10)), Acknowledge::Synchronous, true),
            &format!("{page} 57000000 ffffffff {marks} 01 0a00000000000000 ff 01000000 0b00000000000000 01"),
        ),
    ]);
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
    | Payload::Hello(_, Hello::V1 { .. } | Hello::V2 { .. })
    | Payload::Entries(_)
    | Payload::Fetched(_) => {}
    // These are plain messages of format 1, which the tests of `quorate-replication` freeze.
    Payload::Claim { .. }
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
        let envelope = Envelope {
            history: StoreId::new(1),
            store: StoreId::new(2),
            boot: BootId::new(3),
            epoch: LAST.epoch,
            payload: payload.clone(),
        };
        let (head, payloads) = wire::encode(&encode(envelope.clone()));
        let bytes = Bytes::from([head.to_vec(), payloads.concat()].concat());
        let actual = bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat();
        if actual == expected.replace(' ', "") {
            assert_eq!(decode(wire::decode(bytes).unwrap(), RECIPIENT), Ok(envelope));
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
