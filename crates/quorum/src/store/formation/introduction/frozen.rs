//! The bytes of the introductions. A later version may only append fields.

use super::{Introduction, QUESTION};
use crate::types::view::Zone;
use crate::types::wire::frozen::assert_frozen;

#[test]
fn the_question_and_its_answers_are_frozen() {
    assert_eq!(QUESTION, [0x81]);
    let full = Introduction {
        size: 3,
        has_seen_cluster: true,
        view: 5,
        host: 6,
        zone: Zone::new(7),
        address: "a".to_owned(),
    };
    assert_frozen(
        "81",
        Introduction::encode,
        |bytes| Introduction::decode(bytes).unwrap(),
        &[
            (Introduction::default(), "00 00 0000000000000000 0000000000000000 00000000 00000000"),
            (full, "03 01 0500000000000000 0600000000000000 07000000 01000000 61"),
        ],
    );
}
