use std::time::Duration;

use proptest::prelude::*;

use super::*;
use crate::types::error::{Error, Refusal};
use crate::types::keyspace::{DataType, Manner};
use crate::types::level::Sloppy;
use crate::types::operation::Context;
use crate::types::wire::frozen::assert_frozen;

#[test]
fn requests_are_frozen() {
    let key = Key::new(KeyspaceId::new(9), "k");
    let kind = Kind::Plain(Manner::LastWriter);
    let operate = |action| Request::Operate { kind, key: key.clone(), action, session: None };
    let value = || Some(Bytes::from("v"));
    assert_frozen(
        "01 02 02 09000000 01000000 6b 00",
        Request::encode,
        |bytes| Request::decode(bytes).unwrap(),
        &[
            (operate(Action::Read { level: Level::ONE }), "01 0101"),
            (operate(Action::Read { level: Level::ALL }), "01 0300"),
            (operate(Action::Read { level: Level::LOCAL_ONE }), "01 0401"),
            (operate(Action::Read { level: Level::LOCAL_QUORUM }), "01 0500"),
            (operate(Action::Read { level: Level::EACH_QUORUM }), "01 0600"),
            (
                operate(Action::put_with_ttl(Level::QUORUM, "v".into(), Duration::from_nanos(3))),
                "02 0200 01000000 00 01 0300000000000000 01 01000000 76",
            ),
            (
                operate(Action::PutSloppy {
                    sloppy: Sloppy { nodes: 2 },
                    value: None,
                    context: Context::default(),
                }),
                "03 02 01000000 00 00 00",
            ),
            (operate(Action::ReadRegister), "04"),
            (operate(Action::WriteRegister { value: None }), "05 00"),
            (operate(Action::Change(Change::Read)), "06"),
            (operate(Action::Change(Change::Set(None))), "07 00"),
            (
                operate(Action::Change(Change::CompareAndSet { expected: None, new: value() })),
                "08 00 01 01000000 76",
            ),
        ],
    );
    assert_frozen(
        "01",
        Request::encode,
        |bytes| Request::decode(bytes).unwrap(),
        &[
            (Request::Members, "01"),
            (
                Request::List {
                    kind: Kind::Crdt(DataType::Set),
                    from: key.clone(),
                    limit: 3,
                    level: Level::QUORUM,
                },
                "03 05 09000000 01000000 6b 03000000 0200",
            ),
            (Request::Encoding { kind, keyspace: key.keyspace, allows_bincode: true }, "04 02 09000000 01"),
            (
                Request::Entry { kind, key: key.clone(), name: "n".into(), level: Level::QUORUM },
                "06 02 09000000 01000000 6b 01000000 6e 0200",
            ),
            (
                Request::Page {
                    kind,
                    from: key.clone(),
                    end: Some("z".into()),
                    limit: 3,
                    level: Level::QUORUM,
                },
                "07 02 09000000 01000000 6b 01 01000000 7a 03000000 0200",
            ),
        ],
    );
    assert_eq!(crate::store::remote::CLIENT_PROTOCOL, quorate_transport::ProtocolId::new(0x0024));
}

#[test]
fn responses_are_frozen() {
    let done = |done| Response::Done(Success { done, session: None });
    let failed = |fault| Response::Failed { fault, session: None };
    let error = |error| failed(Fault::Operation(error));
    let context = Context::default;
    assert_frozen(
        "01",
        Response::encode,
        |bytes| Response::decode(bytes).unwrap(),
        &[
            (
                Response::Members { is_healthy: true, addresses: [(NodeId::new(2), "a".into())].into() },
                "01 01 01000000 0200000000000000 01000000 61",
            ),
            (
                done(Done::Read { values: vec!["v".into()], context: context() }),
                "02 00 01 01000000 00 00 01000000 01000000 76",
            ),
            (done(Done::Written { acked: 2, context: context() }), "02 00 02 02000000 01000000 00 00"),
            (
                done(Done::WrittenSloppy { owners: 1, hinted: 2, context: context() }),
                "02 00 03 01000000 02000000 01000000 00 00",
            ),
            (done(Done::Value(None)), "02 00 04 00"),
            (done(Done::Set), "02 00 05"),
            (done(Done::Changed { applied: true, value: None }), "02 00 06 01 00"),
            (Response::Listed { keys: vec!["k".into()], next: None }, "03 01000000 01000000 6b 00"),
            (
                Response::Encoding(Encoding {
                    is_self_describing: true,
                    has_merge: false,
                    value_bytes_max: 7,
                }),
                "04 01 00 07000000",
            ),
            (Response::Entry("s".into()), "06 01000000 73"),
            (
                Response::Page {
                    entries: vec![("a".into(), Some(Done::Value(None))), ("b".into(), None)],
                    next: None,
                },
                "07 02000000 01000000 61 01 04 00 01000000 62 00 00",
            ),
            (failed(Fault::NotRunning), "05 00 01"),
            (failed(Fault::Stopped), "05 00 02"),
            (failed(Fault::Denied), "05 00 03"),
            (failed(Fault::UnknownKeyspace(KeyspaceId::new(7))), "05 00 0f 07000000"),
            (failed(Fault::Rejected("a".into())), "05 00 04 01000000 61"),
            (error(Error::Unavailable { alive: 1, needed: 2 }), "05 00 05 01000000 02000000"),
            (error(Error::Indeterminate { acked: 1, needed: 2 }), "05 00 06 01000000 02000000"),
            (error(Error::Unanswered { answered: 1, needed: 2 }), "05 00 07 01000000 02000000"),
            (error(Error::Overloaded { limit: 1 }), "05 00 08 01000000"),
            (error(Error::Refused(Refusal::TooLarge)), "05 00 09 0a 00"),
            (error(Error::Behind), "05 00 0a"),
            (error(Error::TooLate), "05 00 0b"),
            (error(Error::SessionExpired), "05 00 0c"),
            (
                error(Error::Drift { acked: 1, needed: 2, ahead: Duration::from_nanos(3) }),
                "05 00 0d 01000000 02000000 0300000000000000",
            ),
            (
                error(Error::ClockBehind { acked: 1, needed: 2, behind: Duration::from_nanos(3) }),
                "05 00 0e 01000000 02000000 0300000000000000",
            ),
        ],
    );
}

proptest! {
    /// Small bytes make valid kinds, flags and lengths, so that many inputs decode.
    #[test]
    fn decoding_does_not_panic_and_inverts_encoding(
        kind in 0..9_u8,
        body in prop::collection::vec(prop_oneof![8 => Just(0), 3 => 1..9_u8, 1 => any::<u8>()], 0..40),
    ) {
        for length in 0..=body.len() {
            let bytes = Bytes::from([&[VERSION, kind], &body[..length]].concat());
            if let Ok(request) = Request::decode(bytes.clone()) {
                prop_assert_eq!(Request::decode(request.encode()), Ok(request));
            }
            if let Ok(response) = Response::decode(bytes) {
                prop_assert_eq!(Response::decode(response.encode()), Ok(response));
            }
        }
    }
}
