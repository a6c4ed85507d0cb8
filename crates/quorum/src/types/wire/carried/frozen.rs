//! The bytes of the bodies that travel inside a write. A later version may only append fields.

use bytes::Bytes;
use quorate_core::{BootId, NodeId, StoreId, Time};
use quorate_storage::internal::wire::Reader;
use quorate_storage::io::Urgency;
use quorate_storage::{Key, KeyspaceId};

use super::{read_record, record};
use crate::types::keyspace::{DataType, Kind, Manner};
use crate::types::layout::Entry;
use crate::types::message::addresses::Addresses;
use crate::types::message::handshake::{Hello, Ping};
use crate::types::message::mark::Mark;
use crate::types::message::{Body, Epoch, List, Listed, Message};
use crate::types::wire::frozen::assert_frozen;

/// The record of the write that carries a body.
pub(crate) fn record_of(body: &Body) -> Bytes {
    record(body).expect("a write carries it")
}

pub(crate) fn body_of(record: Bytes) -> Body {
    read_record(&mut Reader::new(record)).unwrap()
}

#[test]
fn the_messages_that_carry_a_body_are_frozen() {
    let message = |body| Message { store: StoreId::new(1), epoch: Epoch { view: 2, roster: 3 }, body };
    let listed = Body::Listed(Listed { id: 4, keys: Vec::new(), next: None, records: Vec::new() });
    assert_frozen(
        "",
        Message::encode,
        |bytes| Message::decode(bytes).unwrap(),
        &[
            (
                message(listed),
                "01 01 01000000000000000000000000000000 0200000000000000 0300000000000000 \
                 0000000000000000 0000000000000000 ffffffff ffffffff 04 00000000 04 0e000000 \
                 05 0400000000000000 00000000 00",
            ),
            (
                message(Body::Outdated),
                "01 02 01000000000000000000000000000000 0200000000000000 0300000000000000 \
                 0000000000000000 0000000000000000 ffffffff 07 07 00",
            ),
        ],
    );
}

#[test]
fn the_hello_is_frozen() {
    let full = Hello {
        asks: true,
        answers: Some(BootId::new(4)),
        mark: Some(mark()),
        registered: Some((9, StoreId::new(10))),
        is_refilling: true,
        wall: Some(Time::from_nanos(11)),
        secret: Some(12),
        stores: vec![13],
        keyspaces: vec![Entry {
            keyspace: KeyspaceId::new(14),
            kind: Kind::Plain(Manner::Register),
            placement: 15,
        }],
        ..short_hello()
    };
    let with_address = Hello {
        has_plan: true,
        addresses: Addresses([(NodeId::new(4), (5, "a".to_owned()))].into()),
        ..short_hello()
    };
    let set = Entry { keyspace: KeyspaceId::new(14), kind: Kind::Crdt(DataType::Set), placement: 15 };
    let with_data_type = Hello { is_configured: true, keyspaces: vec![set], ..short_hello() };
    let hello = |hello| Body::Hello(Box::new(hello));
    assert_frozen(
        "01",
        record_of,
        body_of,
        &[
            (
                hello(full),
                &format!(
                    "01 0100000000000000 01 0400000000000000 02000000000000000000000000000000 \
                     01 {MARK} 01 09000000 0a000000000000000000000000000000 01 01 \
                     01 0b00000000000000 0300000000000000 01 0c00 1000000000000000 \
                     01000000 0d00000000000000 01000000 0e000000 03 0f00000000000000 \
                     02 00 00 00000000 04 02 00000000"
                ),
            ),
            (hello(short_hello()), &format!("{SHORT} 02 00 00 00000000 04 02 00000000")),
            (
                hello(with_address),
                &format!("{SHORT} 02 01 00 01000000 0400000000000000 05000000 01 61 04 02 00000000"),
            ),
            (
                hello(with_data_type),
                &format!("{SHORT} 02 00 01 00000000 04 02 01000000 0e000000 05 0f00000000000000"),
            ),
        ],
    );
}

/// The previous release reports 1 until it has heard from all members, and 0 if it is configured to write
/// bincode.
#[test]
fn each_support_that_the_previous_release_reports_is_accepted() {
    for values in ["00", "01", "02"] {
        for records in ["01", "02"] {
            let record = from_hex(&format!("01 {SHORT} {values} 00 00 00000000 04 {records} 00000000"));
            assert_eq!(body_of(record), Body::Hello(Box::new(short_hello())));
        }
    }
}

#[test]
fn each_shorter_hello_is_from_an_outdated_peer() {
    for end in ["", "00", "01 01 00 00000000", "02 00 01 00000000 04", "02 00 01 00000000 04 00"] {
        assert_eq!(body_of(from_hex(&format!("01 {SHORT} {end}"))), Body::Outdated, "{end}");
    }
}

fn from_hex(text: &str) -> Bytes {
    let digits = text.replace(' ', "");
    (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap()).collect()
}

#[test]
fn pings_and_scans_are_frozen() {
    let plain = Ping { boot: BootId::new(1), sequence: 2, urgency: Urgency::Normal, mark: None };
    let marked = Ping { urgency: Urgency::Bulk, mark: Some(mark()), ..plain };
    let list = List {
        id: 1,
        from: Key::new(KeyspaceId::new(2), Bytes::from("k")),
        limit: 3,
        records: 0,
        records_end: None,
    };
    let listed = Listed { id: 1, keys: vec!["k".into()], next: Some("n".into()), records: Vec::new() };
    let list_records = List { records: 2, records_end: Some("z".into()), ..list.clone() };
    let listed_records = Listed { records: vec!["r".into()], ..listed.clone() };
    assert_frozen(
        "",
        record_of,
        body_of,
        &[
            (Body::Ping(plain), "02 0100000000000000 0200000000000000 00 00"),
            (Body::Pong(marked), &format!("03 0100000000000000 0200000000000000 01 01 {MARK}")),
            (Body::List(list), "04 0100000000000000 02000000 01000000 6b 03000000"),
            (Body::Listed(listed), "05 0100000000000000 01000000 01000000 6b 01 01000000 6e"),
            (
                Body::List(list_records),
                "04 0100000000000000 02000000 01000000 6b 03000000 02000000 01 01000000 7a",
            ),
            (
                Body::Listed(listed_records),
                "05 0100000000000000 01000000 01000000 6b 01 01000000 6e 01000000 01000000 72",
            ),
        ],
    );
}

// A new variant does not compile until it is listed here. Give it a case above.
const _: fn(Body) = |body| match body {
    Body::Outdated | Body::Ping(_) | Body::Pong(_) | Body::List(_) | Body::Listed(_) => {}
    Body::Hello(_) => {}
    // These are frozen beside their own codecs.
    Body::Control(_) | Body::Exchange(_) => {}
    Body::Request { .. } | Body::Reply { .. } | Body::View(_) | Body::Roster(_) | Body::Register { .. } => {}
    Body::Pull { .. } | Body::Standing { .. } | Body::Compare { .. } => {}
};

fn short_hello() -> Hello {
    Hello {
        asks: false,
        boot: BootId::new(1),
        answers: None,
        store: StoreId::new(2),
        mark: None,
        registered: None,
        has_forsaken: true,
        is_refilling: false,
        wall: None,
        view: 3,
        secret: None,
        grace: 16,
        stores: Vec::new(),
        keyspaces: Vec::new(),
        has_plan: false,
        is_configured: false,
        addresses: Addresses::default(),
    }
}

fn mark() -> Mark {
    Mark::new(StoreId::new(5), 6, BootId::new(7), 8)
}

/// The start of [`short_hello`], up to its first support byte.
const SHORT: &str = "00 0100000000000000 00 02000000000000000000000000000000 00 00 01 00 00 \
                     0300000000000000 00 1000000000000000 00000000 00000000";
const MARK: &str = "05000000000000000000000000000000 06000000 0700000000000000 0800000000000000";
