//! The bytes of the introductions that releases send. A change needs a new format version.

use quorate_core::NodeId;

use super::{Failure, Introduction};
use crate::types::identity::Instance;
use crate::types::wire::frozen::assert_frozen;

#[test]
fn each_flag_and_field_is_frozen() {
    let empty = Introduction::default;
    let zeros = "00 00 0000000000000000 0000000000000000 0000000000000000 0000 0000 0000";
    let member = Introduction {
        size: 3,
        priority: 4,
        instance: Instance::decode(5),
        view: 6,
        address: "a".to_owned(),
        zone: "z".to_owned(),
        leader: Some((NodeId::new(7), "l".to_owned())),
        ..empty()
    };
    assert_frozen(
        "01",
        Introduction::encode,
        |bytes| Introduction::decode(&bytes).unwrap(),
        &[
            (empty(), &format!("00 {zeros}")),
            (Introduction { has_seen_cluster: true, ..empty() }, &format!("01 {zeros}")),
            (Introduction { wants_to_join: true, ..empty() }, &format!("02 {zeros}")),
            (Introduction { settles_caller: true, ..empty() }, &format!("08 {zeros}")),
            (Introduction { voters: Some(5), ..empty() }, &format!("10 {zeros} 05")),
            (Introduction { failure: Some(Failure::Other), ..empty() }, &format!("20 {zeros} 00")),
            (Introduction { failure: Some(Failure::StateMachine), ..empty() }, &format!("20 {zeros} 01")),
            (Introduction { failure: Some(Failure::FullDisk), ..empty() }, &format!("20 {zeros} 02")),
            (
                Introduction { voters: Some(5), failure: Some(Failure::Storage), ..empty() },
                &format!("30 {zeros} 05 03"),
            ),
            (member, "04 03 04 0500000000000000 0600000000000000 0700000000000000 0100 61 0100 7a 0100 6c"),
        ],
    );
}
