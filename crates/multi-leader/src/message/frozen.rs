//! The bytes of each message. A change breaks the rolling upgrade. Later releases may only add reserved entries.

use bytes::Bytes;
use quorate_clocks::VersionVector;
use quorate_core::StoreId;
use xxhash_rust::xxh3::xxh3_64;

use super::tests::{header, samples, without_reserved};
use super::{Changes, Message, Page, Payload, Pull};
use crate::Scope;
use crate::place::Place;

/// The later tests add the reserved entries.
#[test]
fn the_layouts_are_frozen() {
    let summary = |(name, message)| {
        let bytes = without_reserved(&message);
        (name, bytes.len(), xxh3_64(&bytes))
    };
    let found: Vec<(&str, usize, u64)> = samples().into_iter().map(summary).collect();
    let frozen = [
        ("first pull", 52, 0xa86ace4e277eccaf),
        ("pull", 94, 0x9750343c6e25db79),
        ("changes", 224, 0xcd483b802246ec5c),
        ("page", 225, 0xcd0fd971000c7109),
        ("fetch", 24, 0x3b9b252042348ed6),
        ("fetched", 139, 0x8e31bdc6300de1fd),
    ];
    assert_eq!(found, frozen, "{found:#x?}");
}

#[test]
fn pulls_are_frozen() {
    let pull = |wants_ages, is_skipping| {
        Payload::Pull(
            header(),
            Pull { call: 1, place: None, known: vector(9), hold: true, policy: 2, wants_ages, is_skipping },
        )
    };
    let start = "01 01 0100000000000000 02 01 00";
    let outdated = format!("{start} 45000000 04 {KNOWN} {SENDER} 12 {CLUSTER}");
    let digits = outdated.replace(' ', "");
    let bytes = (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap());
    assert_frozen(&[
        (Payload::Outdated(bytes.collect::<Bytes>()), &outdated),
        (
            pull(true, false),
            &format!(
                "{start} 56000000 05 {KNOWN} {SENDER} 16 {CLUSTER} \
                 ff71756f726174 05 0000000000000000 02"
            ),
        ),
        (
            pull(false, true),
            &format!(
                "{start} 56000000 05 {KNOWN} {SENDER} 12 {CLUSTER} \
                 ff71756f726174 05 0000000000000000 04"
            ),
        ),
    ]);
}

#[test]
fn batches_of_changes_are_frozen() {
    let changes = |known, ages| {
        Payload::Changes(
            header(),
            Changes { call: 1, place: place(), behind: 4, records: Vec::new(), known, ages },
        )
    };
    let start = format!("01 02 0100000000000000 {PLACE} 0400000000000000 00000000 01");
    assert_frozen(&[
        (changes(None, Vec::new()), &format!("{start} 34000000 03 {SENDER} 14 {CLUSTER}")),
        (
            changes(Some(vector(9)), vec![7, 8]),
            &format!(
                "{start} 67000000 06 {KNOWN} {SENDER} 12 {CLUSTER} \
                 ff71756f726174 03 0000000000000000 10 \
                 ff71756f726174 03 0000000000000001 12"
            ),
        ),
    ]);
}

#[test]
fn pages_are_frozen() {
    let page = |evicted, is_partial| {
        Payload::Page(
            header(),
            Page {
                call: 1,
                place: place(),
                from: "f".into(),
                records: Vec::new(),
                known: vector(9),
                evicted,
                is_partial,
            },
        )
    };
    let start = format!("01 03 0100000000000000 {PLACE} 01000000 66 00000000");
    assert_frozen(&[
        (page(VersionVector::default(), true), &format!("{start} 45000000 04 {KNOWN} {SENDER} 14 {CLUSTER}")),
        (
            page(vector(8), false),
            &format!(
                "{start} 56000000 05 {KNOWN} {SENDER} 12 {CLUSTER} \
                 ff71756f726174 04 0000000000000000 12"
            ),
        ),
    ]);
}

#[cfg(feature = "driver")]
#[test]
fn the_protocol_id_is_frozen() {
    assert_eq!(crate::MULTI_LEADER_PROTOCOL.get(), 0x0022);
}

// A new variant does not compile until it is listed here. Give it a case above.
const _: fn(Payload) = |payload| match payload {
    Payload::Pull(..) | Payload::Changes(..) | Payload::Page(..) => {}
    Payload::Fetch { .. } | Payload::Fetched { .. } | Payload::Outdated(_) => {}
};

/// Checks both directions. Bytes are in hexadecimal, and a failure lists all payloads whose bytes differ.
#[track_caller]
fn assert_frozen(cases: &[(Payload, &str)]) {
    let mut changed = Vec::new();
    for (payload, expected) in cases {
        let message = Message::new(payload.clone());
        let bytes = message.encode();
        let actual = bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat();
        if actual == expected.replace(' ', "") {
            assert_eq!(Message::decode(bytes), Ok(message));
        } else {
            changed.push(format!("{payload:?} is now {actual}"));
        }
    }
    assert!(changed.is_empty(), "{}", changed.join("\n"));
}

fn place() -> Place {
    Place { store: StoreId::new(2), scope: Scope::prefixes(["p"]), position: 3, cursor: None }
}

fn vector(count: u64) -> VersionVector {
    VersionVector::from_counts([(StoreId::new(10), count)]).unwrap()
}

const PLACE: &str = "02000000000000000000000000000000 0100 0100 70 0300000000000000 00";
/// The entry of `vector(9)`: a big-endian actor, and twice the count.
const KNOWN: &str = "0000000000000000000000000000000a 12";
/// The actor of the sender's entry. Its count follows in each case, because it holds the flags.
const SENDER: &str = "ff71756f726174 00 0000000000000001";
/// The entries of the digest and of the roster.
const CLUSTER: &str = "ff71756f726174 01 0000000000000003 0a ff71756f726174 02 0000000000000005 0e";
