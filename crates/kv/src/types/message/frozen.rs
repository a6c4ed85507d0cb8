//! The bytes of the commands, replies and refusals that the previous release sends. A change needs a new format
//! version. The tests in the parent module freeze the queries, their answers, the batches and the events.

use std::fmt::Debug;
use std::time::Duration;

use quorate_transport::codec::{Codec, SelfDescribing};

use super::{Command, Event, Query, Reply, StoreQuery};
use crate::types::error::{Refusal, Size};
use crate::types::txn::{Compare, OpResult, TxnResult};
use crate::types::wire::{self, Wire};
use crate::{Condition, Entry, Keys, LeaseId, Limits, Op, Txn};

#[test]
fn commands_are_frozen() {
    let lease = LeaseId::from(7);
    assert_frozen(&[
        (Command::Txn(Txn::new()), "01 00 00 00 00"),
        (Command::Grant(Duration::from_nanos(300)), "01 01 ac02"),
        (Command::Renew(lease), "01 02 07"),
        (Command::Inspect(lease), "01 03 07"),
        (Command::Revoke(lease), "01 04 07"),
        (Command::SetLimits(Limits { bytes_max: 8, history_bytes_max: 9 }), "01 05 08 09"),
        (Command::Tick, "01 06"),
        (Command::Compact(8), "01 07 08"),
        (Command::Advance { recovery: 9, keeps_leases: true }, "01 08 09 01"),
        (Command::ChangeLimits { bytes_max: Some(8), history_bytes_max: None }, "01 09 01 08 00"),
        (Command::ChangeLimits { bytes_max: None, history_bytes_max: Some(8) }, "01 09 00 01 08"),
        (Command::ExemptTxn(Txn::new()), "01 0b 00 00 00"),
        (Command::ExemptGrant(Duration::from_nanos(300)), "01 0c ac02"),
        (Command::SampleRevision(Duration::from_nanos(300)), "01 0d ac02"),
    ]);
}

#[test]
fn conditions_and_operations_are_frozen() {
    let lease = LeaseId::from(7);
    let when = |condition| Command::Txn(Txn::new().when(condition));
    let then = |op| Command::Txn(Txn::new().then(op));
    assert_frozen(&[
        (when(Condition::value("k", Compare::Equal, "v")), "01 00 01 016b 00 0176 00 00 00"),
        (when(Condition::version("k", Compare::NotEqual, 8)), "01 00 01 016b 01 08 01 00 00"),
        (when(Condition::create_revision("k", Compare::Less, 8)), "01 00 01 016b 02 08 02 00 00"),
        (when(Condition::mod_revision("k", Compare::Greater, 8)), "01 00 01 016b 03 08 03 00 00"),
        (when(Condition::lease("k", Compare::Equal, Some(lease))), "01 00 01 016b 04 01 07 00 00 00"),
        (when(Condition::lease("k", Compare::Equal, None)), "01 00 01 016b 04 00 00 00 00"),
        (then(Op::get(Keys::starting_at("p"))), "01 00 00 01 00 0170 00 00"),
        (then(Op::put("k", "v")), "01 00 00 01 01 016b 0176 00 00"),
        (then(Op::put_with_lease("k", "v", lease)), "01 00 00 01 01 016b 0176 01 07 00"),
        (then(Op::delete(Keys::range("p", "q"))), "01 00 00 01 02 0170 01 0171 00"),
        (Command::Txn(Txn::new().otherwise(Op::put("k", "v"))), "01 00 00 00 01 01 016b 0176 00"),
    ]);
}

#[test]
fn replies_to_commands_are_frozen() {
    let entry = Entry {
        key: "k".into(),
        value: "v".into(),
        create_revision: 3,
        mod_revision: 4,
        version: 2,
        lease: None,
    };
    let results = vec![OpResult { entries: vec![entry.clone()], count: 5 }];
    assert_frozen(&[
        (Reply::Done, "01 01"),
        (Reply::Txn(TxnResult { succeeded: false, revision: 6, results: Vec::new() }), "01 02 00 06 00"),
        (
            Reply::Txn(TxnResult { succeeded: true, revision: 6, results }),
            "01 02 01 06 01 01 016b 0176 03 04 02 00 05",
        ),
        (Reply::Lease { id: LeaseId::from(7), remaining: Duration::from_nanos(300) }, "01 03 07 ac02"),
        (Reply::Entry(Some(entry)), "01 04 01 016b 0176 03 04 02 00"),
    ]);
}

#[test]
fn refusals_are_frozen() {
    let too_large = |what| Reply::Refused(Refusal::TooLarge { what, size: 9 });
    assert_frozen(&[
        (too_large(Size::Key), "01 00 00 00 09"),
        (too_large(Size::Value), "01 00 00 01 09"),
        (too_large(Size::Transaction), "01 00 00 02 09"),
        (too_large(Size::Operations), "01 00 00 03 09"),
        (too_large(Size::Reads), "01 00 00 04 09"),
        (too_large(Size::Deletions), "01 00 00 05 09"),
        (too_large(Size::Lease), "01 00 00 06 09"),
        (too_large(Size::Leases), "01 00 00 07 09"),
        (Reply::Refused(Refusal::Full { bytes: 9, max: 8 }), "01 00 01 09 08"),
        (Reply::Refused(Refusal::EmptyKey), "01 00 02"),
        (Reply::Refused(Refusal::DuplicateKey("k".into())), "01 00 03 016b"),
        (Reply::Refused(Refusal::LeaseNotFound(LeaseId::from(7))), "01 00 04 07"),
        (Reply::Refused(Refusal::InvalidTtl(Duration::from_nanos(300))), "01 00 05 ac02"),
        (Reply::Refused(Refusal::Compacted { requested: 8, oldest: 9 }), "01 00 06 08 09"),
        (Reply::Refused(Refusal::FutureRevision { requested: 9, current: 8 }), "01 00 07 09 08"),
        (Reply::Refused(Refusal::Storage("c".to_owned())), "01 00 08 0163"),
        (Reply::Refused(Refusal::CrossRange("k".into())), "01 00 09 016b"),
    ]);
}

#[test]
fn a_message_is_a_byte_string_to_serde() {
    let bytes = b"\xffQSD\x01\xfe\xfd\xff\xe8\x02\x01\x03";
    assert_eq!(SelfDescribing::new().encode(&StoreQuery(Query::Usage)).unwrap(), &bytes[..]);
    let decoded: StoreQuery = SelfDescribing::new().decode(bytes).unwrap();
    assert_eq!(decoded.0, Query::Usage);
}

// A new variant does not compile until it is listed here. Give it a case.
const _: fn(Command, Query, Reply, Event) = |command, query, reply, event| {
    match command {
        Command::Txn(_)
        | Command::Grant(_)
        | Command::Renew(_)
        | Command::Inspect(_)
        | Command::Revoke(_)
        | Command::SetLimits(_)
        | Command::Tick
        | Command::Compact(_)
        | Command::Advance { .. }
        | Command::ChangeLimits { .. }
        | Command::ExemptTxn(_)
        | Command::ExemptGrant(_)
        | Command::SampleRevision(_)
        | Command::RenewEach(_)
        | Command::Batch(_) => {}
    }
    match query {
        Query::Get(_)
        | Query::Range { .. }
        | Query::History { .. }
        | Query::Usage
        | Query::Scan { .. }
        | Query::Replacements { .. }
        | Query::Originals { .. }
        | Query::Leases(_)
        | Query::Clock
        | Query::Txn(_)
        | Query::Count { .. }
        | Query::LargeScan { .. }
        | Query::Batch(_) => {}
    }
    match reply {
        Reply::Done
        | Reply::Txn(_)
        | Reply::Lease { .. }
        | Reply::Entry(_)
        | Reply::Range { .. }
        | Reply::History { .. }
        | Reply::Usage(_)
        | Reply::Scan(_)
        | Reply::Replacements(_)
        | Reply::Leases { .. }
        | Reply::Clock(_)
        | Reply::Revision(_)
        | Reply::Count(_)
        | Reply::Batch(_) => {}
        Reply::Refused(refusal) => match refusal {
            Refusal::TooLarge { .. }
            | Refusal::Full { .. }
            | Refusal::EmptyKey
            | Refusal::DuplicateKey(_)
            | Refusal::LeaseNotFound(_)
            | Refusal::InvalidTtl(_)
            | Refusal::Compacted { .. }
            | Refusal::FutureRevision { .. }
            | Refusal::Storage(_)
            | Refusal::CrossRange(_) => {}
        },
    }
    match event {
        Event::Change(_) | Event::Progress(_) => {}
    }
};

/// Checks both directions. Bytes are in hexadecimal, and a failure lists all values whose bytes differ.
#[track_caller]
fn assert_frozen<T: Wire + PartialEq + Debug>(cases: &[(T, &str)]) {
    let mut changed = Vec::new();
    for (value, expected) in cases {
        let bytes = wire::encode(value);
        let actual = bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat();
        if actual == expected.replace(' ', "") {
            assert_eq!(&wire::decode::<T>(bytes).unwrap(), value);
        } else {
            changed.push(format!("{value:?} is now {actual}"));
        }
    }
    assert!(changed.is_empty(), "{}", changed.join("\n"));
}
