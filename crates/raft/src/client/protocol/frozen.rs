//! The bytes of the client calls that the previous release sends and reads. A change needs a new format version.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_transport::ProtocolId;

use super::{
    CLIENT_PROTOCOL, Code, Expected, FEED_PROTOCOL, OpenedSession, Reply, Request, decode_page, encode_page,
};
use crate::client::Consistency;
use crate::node::feed::Keys;
use crate::node::feed::buffer::{Cursor, Events, Item, Page};
use crate::node::feed::key_set::KeySet;
use crate::types::identity::Instance;
use crate::types::read_token::ReadToken;
use crate::types::session_id::SessionId;
use crate::types::wire::frozen::assert_frozen;

#[test]
fn an_opened_session_is_frozen() {
    let session = OpenedSession { id: SessionId::from(2_u128), timeout: Duration::from_nanos(0x0103) };
    let bytes = Bytes::from_static(&[2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 3, 1, 0, 0, 0, 0, 0, 0]);
    assert_eq!(session.encode(), bytes);
    assert_eq!(OpenedSession::decode(bytes.clone()).unwrap(), session);
    for len in 0..bytes.len() {
        assert!(OpenedSession::decode(bytes.slice(..len)).is_err());
    }
}

#[test]
fn requests_are_frozen() {
    let session = SessionId::from(2_u128);
    let token = ReadToken { instance: Instance::decode(5), index: 6 };
    let propose = |once| Request::Propose { once, version: 4, command: "c".into(), is_urgent: false };
    let query = |consistency| Request::Query { consistency, token, query: "q".into() };
    let poll = |keys| Request::Poll {
        cursor: Cursor { index: 2, skip: 3 },
        keys,
        log: token,
        wait: Duration::from_millis(7),
    };
    let ranges = KeySet::new(vec![Keys::range("a", "b"), Keys::starting_at("c")]);
    let cases = [
        (Request::Route, "00"),
        (Request::Open, "01"),
        (Request::Close(vec![session]), "02 01000000 02000000000000000000000000000000"),
        (propose(None), "03 00 04000000 63"),
        (propose(Some((session, 3))), "03 01 02000000000000000000000000000000 0300000000000000 04000000 63"),
        (query(Consistency::Linearizable), "04 00 0500000000000000 0600000000000000 71"),
        (query(Consistency::Lease), "04 01 0500000000000000 0600000000000000 71"),
        (query(Consistency::Sequential), "04 02 0500000000000000 0600000000000000 71"),
        (query(Consistency::Local), "04 03 0500000000000000 0600000000000000 71"),
        (Request::Admin("a".into()), "06 61"),
        (
            poll(ranges),
            "07 0200000000000000 0300000000000000 \
             02000000 01000000 61 01 01000000 62 01000000 63 00 \
             0500000000000000 0600000000000000 07000000",
        ),
    ];
    assert_frozen(
        "02 0800000000000000 0900000000000000 0a00000000000000 01",
        |request| request.encode(cluster()).into_bytes(),
        |bytes| decode_request(bytes, cluster()),
        &cases,
    );
    assert_frozen(
        "02 0000000000000000 0000000000000000 0000000000000000 00",
        |request| request.encode(Expected::default()).into_bytes(),
        |bytes| decode_request(bytes, Expected::default()),
        &cases,
    );
}

#[test]
fn sessions_are_closed_in_version_1_too() {
    let bytes = [&[1, 2, 1, 0, 0, 0][..], &2_u128.to_le_bytes()].concat();
    assert_eq!(decode_request(bytes.into(), Expected::default()), Request::Close(vec![2_u128.into()]));
}

#[test]
fn a_successful_reply_is_frozen() {
    let token = ReadToken { instance: Instance::decode(3), index: 4 };
    let reply = Reply { leader: Some(NodeId::new(2)), token, result: Ok("r".into()) };
    assert_replies("", &[(reply, "01 01 0200000000000000 0300000000000000 0400000000000000 00 72")]);
}

#[test]
fn failures_are_frozen() {
    let failure =
        |code: Code| Reply { leader: None, token: ReadToken::default(), result: Err(code.because("t")) };
    assert_replies(
        "01 00 0000000000000000 0000000000000000 0000000000000000",
        &[
            (failure(Code::Elsewhere), "01 74"),
            (failure(Code::Busy), "02 74"),
            (failure(Code::InDoubt), "03 74"),
            (failure(Code::SessionExpired), "04 74"),
            (failure(Code::Indeterminate), "05 74"),
            (failure(Code::Refused), "06 74"),
            (failure(Code::TooLarge), "07 74"),
            (failure(Code::VersionRequired), "08 74"),
            (failure(Code::Codec), "09 74"),
            (failure(Code::ResponseLost), "0a 74"),
            (failure(Code::ForeignToken), "0b 74"),
            (failure(Code::AdminDisabled), "0c 74"),
            (failure(Code::Closed), "0d 74"),
            (failure(Code::Denied), "0e 74"),
            (failure(Code::OtherCluster), "0f 74"),
            (failure(Code::Successor), "10 74"),
            (failure(Code::Disputed), "11 74"),
        ],
    );
    assert_eq!(Code::ALL.len(), 17, "a new code needs a case");
}

#[test]
fn pages_are_frozen() {
    let encode = |page: &Page| encode_page(page.clone());
    let keyed = Item { at: Cursor { index: 4, skip: 5 }, key: Some("k".into()), event: "e".into() };
    let keyless = Item { key: None, ..keyed.clone() };
    let empty = Events { next: Cursor { index: 2, skip: 3 }, ..Events::default() };
    let partial = Events { items: vec![keyed, keyless], has_more: true, ..empty.clone() };
    let progress = Events { progress: Some((6, "p".into())), ..empty };
    assert_frozen(
        "",
        encode,
        |bytes| decode_page(bytes).unwrap(),
        &[
            (Page::Gap(2), "01 0200000000000000"),
            (
                Page::Events(partial),
                "02 0200000000000000 0300000000000000 02000000 \
                 0400000000000000 0500000000000000 01 01000000 6b 01000000 65 \
                 0400000000000000 0500000000000000 00 01000000 65 \
                 01 00",
            ),
            (
                Page::Events(progress),
                "02 0200000000000000 0300000000000000 00000000 00 01 0600000000000000 01000000 70",
            ),
        ],
    );
}

#[test]
fn the_protocol_ids_are_frozen() {
    assert_eq!(CLIENT_PROTOCOL, ProtocolId::new(0x0002));
    assert_eq!(FEED_PROTOCOL, ProtocolId::new(0x0003));
}

// A new variant does not compile until it is listed here. Give it a case above.
const _: fn(Request) = |request| match request {
    Request::Route | Request::Open | Request::Close(_) | Request::Propose { .. } | Request::Admin(_) => {}
    Request::Query { consistency, .. } => match consistency {
        Consistency::Linearizable | Consistency::Lease | Consistency::Sequential | Consistency::Local => {}
    },
    Request::Poll { .. } => {}
};

fn cluster() -> Expected {
    Expected {
        current: Instance::decode(8),
        replaced: [Instance::decode(9), Instance::decode(10)],
        follows: true,
    }
}

fn decode_request(bytes: Bytes, expected: Expected) -> Request {
    let (request, named) = Request::decode(bytes).unwrap();
    assert_eq!(named, expected);
    request
}

#[track_caller]
fn assert_replies(prefix: &str, cases: &[(Reply, &str)]) {
    assert_frozen(
        prefix,
        |reply| reply.clone().encode().into_bytes(),
        |bytes| Reply::decode(bytes).unwrap(),
        cases,
    );
}
