//! The bytes of the reserved entries that extend wire format 1, as release 0.1.3 sends them. Later releases
//! may only add entries.

use quorate_clocks::VersionVector;
use quorate_core::StoreId;

use super::{decode, encode};
use crate::envelope::{Changes, Envelope, Header, Page, Payload, Protocol, Pull};
use crate::protocol::Place;
use crate::{Scope, wire};

#[test]
fn pulls_are_frozen() {
    let pull = |wants_ages, is_skipping| {
        Payload::Pull(Pull {
            call: 1,
            place: None,
            known: vector(9),
            hold: true,
            policy: 2,
            wants_ages,
            is_skipping,
        })
    };
    let start = "01 01 0100000000000000 02 01 00";
    assert_frozen(&[
        (pull(false, None), &format!("{start} 45000000 04 {KNOWN} {SENDER} 12 {CLUSTER}")),
        (
            pull(true, Some(false)),
            &format!(
                "{start} 56000000 05 {KNOWN} {SENDER} 16 {CLUSTER} \
                 ff71756f726174 05 0000000000000000 02"
            ),
        ),
        (
            pull(false, Some(true)),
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
        Payload::Changes(Changes { call: 1, place: place(), behind: 4, records: Vec::new(), known, ages })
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
        Payload::Page(Page {
            call: 1,
            place: place(),
            from: "f".into(),
            records: Vec::new(),
            known: vector(9),
            evicted,
            is_partial,
        })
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
    Payload::Pull(_) | Payload::Changes(_) | Payload::Page(_) => {}
    // These have no reserved entries. The tests of `quorate-replication` freeze them.
    Payload::Fetch { .. } | Payload::Fetched { .. } => {}
};

/// Checks both directions. Bytes are in hexadecimal, and a failure lists all payloads whose bytes differ.
#[track_caller]
fn assert_frozen(cases: &[(Payload, &str)]) {
    let header = Header { boot: 1, wall: 2, witness: 3, digest: 4, roster: vec![(5, 6)] };
    let mut changed = Vec::new();
    for (payload, expected) in cases {
        let envelope = Envelope { protocol: Protocol::V2(header.clone()), payload: payload.clone() };
        let bytes = wire::encode(&encode(envelope.clone()));
        let actual = bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat();
        if actual == expected.replace(' ', "") {
            assert_eq!(decode(wire::decode(bytes).unwrap()), envelope);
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
