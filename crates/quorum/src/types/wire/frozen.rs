//! The check that the crate's `frozen` modules share, and the variants that `tests.rs` has no sample of.

use std::fmt::Debug;

use bytes::Bytes;
use quorate_core::{BootId, NodeId, StoreId};

use crate::types::error::Refusal;
use crate::types::keyspace::Manner;
use crate::types::message::{Answer, Body, CallId, Epoch, Message, Say};

/// Checks that each value encodes to `prefix` and its own bytes, and that those bytes decode to the value.
///
/// Bytes are in hexadecimal, with a space between fields. A failure lists all values whose bytes differ.
#[track_caller]
pub(crate) fn assert_frozen<T: PartialEq + Debug>(
    prefix: &str,
    encode: fn(&T) -> Bytes,
    decode: fn(Bytes) -> T,
    cases: &[(T, &str)],
) {
    let mut changed = Vec::new();
    for (value, expected) in cases {
        let bytes = encode(value);
        let actual = bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat();
        if actual == format!("{prefix}{expected}").replace(' ', "") {
            assert_eq!(&decode(bytes), value);
        } else {
            changed.push(format!("{value:?} is now {actual}"));
        }
    }
    assert!(changed.is_empty(), "{}", changed.join("\n"));
}

#[test]
fn refusals_are_frozen() {
    let call = CallId { boot: BootId::new(4), operation: 5, attempt: 6 };
    let refused = |refusal| message(Body::Reply { call, answer: Answer::Refused(refusal) });
    let prefix = "01 02 01000000000000000000000000000000 0200000000000000 0300000000000000 \
                  0400000000000000 0500000000000000 06000000 07";
    assert_frozen(
        prefix,
        Message::encode,
        |bytes| Message::decode(bytes).unwrap(),
        &[
            (refused(Refusal::StaleView), "01 00"),
            (refused(Refusal::OwnerBehind), "02 00"),
            (refused(Refusal::StaleRoster), "03 00"),
            (refused(Refusal::Filling), "04 00"),
            (refused(Refusal::NotOwner), "05 00"),
            (refused(Refusal::Manner(Manner::Causal)), "06 01"),
            (refused(Refusal::Manner(Manner::LastWriter)), "06 02"),
            (refused(Refusal::Manner(Manner::Register)), "06 03"),
            (refused(Refusal::Manner(Manner::Consensus)), "06 04"),
            (refused(Refusal::Keyspace), "07 00"),
            (refused(Refusal::Overloaded), "08 00"),
            (refused(Refusal::Drift), "09 00"),
            (refused(Refusal::TooLarge), "0a 00"),
            (refused(Refusal::Malformed), "0b 00"),
            (refused(Refusal::Damaged), "0c 00"),
            (refused(Refusal::Context), "0d 00"),
            (refused(Refusal::Changed), "0e 00"),
            (refused(Refusal::Behind), "0f 00"),
            (refused(Refusal::Restored), "10 00"),
        ],
    );
}

#[test]
fn the_steps_of_a_comparison_are_frozen() {
    let compare =
        |say| message(Body::Compare { session: 4, set: vec![NodeId::new(5)], say, bytes: "b".into() });
    let prefix = "01 08 01000000000000000000000000000000 0200000000000000 0300000000000000 \
                  0400000000000000";
    assert_frozen(
        prefix,
        Message::encode,
        |bytes| Message::decode(bytes).unwrap(),
        &[
            (compare(Say::Question), "01 01000000 0500000000000000 01000000 62"),
            (compare(Say::Answer), "02 01000000 0500000000000000 01000000 62"),
            (compare(Say::Request), "03 01000000 0500000000000000 01000000 62"),
        ],
    );
}

fn message(body: Body) -> Message {
    Message { store: StoreId::new(1), epoch: Epoch { view: 2, roster: 3 }, body }
}
