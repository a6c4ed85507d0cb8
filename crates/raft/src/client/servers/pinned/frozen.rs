//! The bytes that the previous release puts around a call that names its cluster. A change needs a new format
//! version.

use bytes::Bytes;

use super::{
    DONE, OTHER_CLUSTER, REJECTED, SUCCESSOR, unwrap_reply, unwrap_request, wrap_reply, wrap_request,
};
use crate::client::protocol::Expected;
use crate::types::identity::Instance;
use crate::types::wire::frozen::assert_frozen;

#[test]
fn requests_are_frozen() {
    let pinned = Expected {
        current: Instance::decode(2),
        replaced: [Instance::decode(3), Instance::decode(4)],
        follows: true,
    };
    assert_frozen(
        "ffffffffffffffff",
        |(expected, request): &(Expected, Bytes)| wrap_request(*expected, request.clone()).into_bytes(),
        |bytes| unwrap_request(&bytes).unwrap(),
        &[
            ((Expected::default(), "r".into()), "0000000000000000 0000000000000000 0000000000000000 00 72"),
            ((pinned, "r".into()), "0200000000000000 0300000000000000 0400000000000000 01 72"),
        ],
    );
}

#[test]
fn replies_are_frozen() {
    let reply = |kind, instance, body: &'static str| (kind, Instance::decode(instance), Bytes::from(body));
    assert_frozen(
        "",
        |(kind, instance, body): &(u8, Option<Instance>, Bytes)| {
            wrap_reply(*kind, *instance, body.clone()).into_bytes()
        },
        |bytes| unwrap_reply(&bytes).unwrap(),
        &[
            (reply(DONE, 0, "r"), "00 0000000000000000 72"),
            (reply(DONE, 5, "r"), "00 0500000000000000 72"),
            (reply(OTHER_CLUSTER, 5, "\x01"), "01 0500000000000000 01"),
            (reply(REJECTED, 5, "t"), "02 0500000000000000 74"),
            (reply(SUCCESSOR, 5, "t"), "03 0500000000000000 74"),
        ],
    );
}
