//! The bytes of the registry's calls. A change needs a new format version.

use std::fmt::Debug;
use std::time::Duration;

use super::{Request, Response};
use crate::provider::{Lease, Renewal};
use crate::registry::REGISTRY_PROTOCOL;
use crate::wire::{self, Wire};
use crate::{Health, Instance};

#[test]
fn requests_are_frozen() {
    let lease = || Lease {
        token: 7,
        service: "s".into(),
        instance: instance(Health::Healthy),
        ttl: Duration::from_millis(8),
    };
    let lease_bytes = "0700000000000000 01000000 73 \
                       01000000 69 01000000 61 00 02000000 0300 00000000 00000000 \
                       08000000";
    assert_frozen(&[
        (Request::Put(lease()), &format!("01 00 {lease_bytes}")),
        (Request::Revoke(lease()), &format!("01 01 {lease_bytes}")),
        (Request::Renew(lease()), &format!("01 02 {lease_bytes}")),
        (Request::Forwarded(lease()), &format!("01 03 {lease_bytes}")),
        (Request::List { service: "s".into(), known: 9 }, "01 04 01000000 73 0900000000000000"),
    ]);
    assert_eq!(REGISTRY_PROTOCOL.get(), 0x0040);
}

#[test]
fn responses_are_frozen() {
    let listed = |instance| Response::Listed { digest: 9, instances: vec![instance] };
    let start = "01 05 0900000000000000 01000000 01000000 69 01000000 61";
    assert_frozen(&[
        (Response::Done, "01 00"),
        (Response::Refused("r".into()), "01 01 01000000 72"),
        (Response::Renewed(Renewal::Current), "01 02"),
        (Response::Renewed(Renewal::Outdated), "01 03"),
        (Response::Renewed(Renewal::Replaced), "01 04"),
        (listed(instance(Health::Draining)), &format!("{start} 01 02000000 0300 00000000 00000000")),
        (
            listed(instance(Health::Unhealthy).with_zone("z").with_metadata("k", "v")),
            &format!("{start} 02 02000000 0300 01000000 7a 01000000 01000000 6b 01000000 76"),
        ),
    ]);
}

// A new variant does not compile until it is listed here. Give it a case above.
const _: fn(Request, Response) = |request, response| {
    match request {
        Request::Put(_)
        | Request::Revoke(_)
        | Request::Renew(_)
        | Request::Forwarded(_)
        | Request::List { .. } => {}
    }
    match response {
        Response::Done | Response::Refused(_) | Response::Listed { .. } => {}
        Response::Renewed(Renewal::Current | Renewal::Outdated | Renewal::Replaced) => {}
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
            assert_eq!(&wire::decode::<T>(&bytes).unwrap(), value);
        } else {
            changed.push(format!("{value:?} is now {actual}"));
        }
    }
    assert!(changed.is_empty(), "{}", changed.join("\n"));
}

fn instance(health: Health) -> Instance {
    Instance::new("i", "a").with_health(health).with_weight(2).with_priority(3)
}
