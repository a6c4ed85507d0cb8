//! The calls between clients and servers, and the commands in the log.

#[cfg(test)]
mod frozen;

use bytes::Bytes;
use quorate_core::wire::Error;
use quorate_core::wire_enum;
use quorate_raft::state_machine::CommandError;
use quorate_transport::Access;

use crate::Instance;
use crate::provider::{Lease, Renewal};
use crate::wire::{self, Reader, Wire};

#[derive(Clone, PartialEq, Debug)]
pub(super) enum Request {
    Put(Lease),
    Revoke(Lease),
    Renew(Lease),
    /// A renewal that a follower passed on. It travels no further.
    Forwarded(Lease),
    /// A long poll. `known` is the digest of the caller's list, or 0. Unlike a revision, a digest needs no
    /// history and stays meaningful when the registry is restored from a backup.
    List {
        service: String,
        known: u64,
    },
}

#[derive(Clone, PartialEq, Debug)]
pub(super) enum Response {
    /// The write is committed, or the list is unchanged.
    Done,
    Refused(String),
    Renewed(Renewal),
    Listed {
        digest: u64,
        instances: Vec<Instance>,
    },
}

#[derive(Clone, PartialEq, Debug)]
pub(super) enum Command {
    Put(Lease),
    Revoke(Lease),
    /// Removes the entries with these revisions. One that was written again since has another revision.
    Expire(Vec<u64>),
}

impl Request {
    /// The least that the caller needs.
    pub(super) fn access(&self) -> Access {
        match self {
            Self::List { .. } => Access::Read,
            Self::Put(_) | Self::Revoke(_) | Self::Renew(_) => Access::Write,
            Self::Forwarded(_) => Access::Member,
        }
    }
}

wire_enum!(Request {
    0 => Put(lease),
    1 => Revoke(lease),
    2 => Renew(lease),
    3 => Forwarded(lease),
    4 => List { service, known },
});

wire_enum!(Command {
    0 => Put(lease),
    1 => Revoke(lease),
    2 => Expire(revisions),
});

/// Each kind of renewal has a tag of its own, which `wire_enum!` cannot express.
impl Wire for Response {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Done => out.push(0),
            Self::Refused(reason) => {
                out.push(1);
                reason.write(out);
            }
            Self::Renewed(Renewal::Current) => out.push(2),
            Self::Renewed(Renewal::Outdated) => out.push(3),
            Self::Renewed(Renewal::Replaced) => out.push(4),
            Self::Listed { digest, instances } => {
                out.push(5);
                digest.write(out);
                instances.write(out);
            }
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Error> {
        Ok(match reader.u8()? {
            0 => Self::Done,
            1 => Self::Refused(Wire::read(reader)?),
            2 => Self::Renewed(Renewal::Current),
            3 => Self::Renewed(Renewal::Outdated),
            4 => Self::Renewed(Renewal::Replaced),
            5 => Self::Listed { digest: reader.u64()?, instances: Wire::read(reader)? },
            _ => return Err(Error::Field("response")),
        })
    }
}

impl quorate_raft::state_machine::Command for Command {
    fn encode(&self) -> Result<Bytes, CommandError> {
        Ok(wire::encode(self).into())
    }

    fn decode(bytes: Bytes) -> Result<Self, CommandError> {
        wire::decode(&bytes).map_err(CommandError)
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;
    use std::time::Duration;

    use proptest::prelude::*;
    use proptest::sample::Index;

    use super::*;
    use crate::Health;

    fn lease(text: &str) -> Lease {
        let instance =
            Instance::new(text, "h:1").with_health(Health::Draining).with_weight(2).with_priority(3);
        let instance = instance.with_zone("z").with_metadata("k", text);
        Lease { token: 7, service: "s".into(), instance, ttl: Duration::from_secs(1) }
    }

    #[test]
    fn version_1_is_frozen() {
        let put =
            b"\x01\0\x07\0\0\0\0\0\0\0\x01\0\0\0s\x01\0\0\0a\x03\0\0\0h:1\x01\x02\0\0\0\x03\0\x01\0\0\0z\
                    \x01\0\0\0\x01\0\0\0k\x01\0\0\0a\xe8\x03\0\0";
        assert_eq!(wire::encode(&Command::Put(lease("a"))), put);
        assert_eq!(wire::encode(&Request::Put(lease("a"))), put);
        assert_eq!(wire::encode(&Command::Expire(vec![9])), b"\x01\x02\x01\0\0\0\x09\0\0\0\0\0\0\0");
        assert!(wire::decode::<Command>(b"\x02\0").unwrap_err().contains("version 2"));
    }

    #[test]
    fn the_other_messages_and_the_gossip_metadata_are_frozen() {
        let lease = lease("a");
        let nine = 9u64.to_le_bytes();
        // The test above fixes the bytes of a lease and its instance.
        let of_lease = &wire::encode(&lease)[1..];
        let of_instance = &wire::encode(&lease.instance)[1..];
        for (tag, request) in (1..).zip([Request::Revoke, Request::Renew, Request::Forwarded]) {
            assert_eq!(wire::encode(&request(lease.clone())), [&[1, tag], of_lease].concat());
        }
        assert_eq!(wire::encode(&Command::Revoke(lease.clone())), [&[1, 1], of_lease].concat());
        let list = Request::List { service: "s".into(), known: 9 };
        assert_eq!(wire::encode(&list), b"\x01\x04\x01\0\0\0s\x09\0\0\0\0\0\0\0");

        assert_eq!(wire::encode(&Response::Done), [1, 0]);
        assert_eq!(wire::encode(&Response::Refused("r".into())), b"\x01\x01\x01\0\0\0r");
        for (tag, renewal) in (2..).zip([Renewal::Current, Renewal::Outdated, Renewal::Replaced]) {
            assert_eq!(wire::encode(&Response::Renewed(renewal)), [1, tag]);
        }
        let listed = Response::Listed { digest: 9, instances: vec![lease.instance.clone()] };
        assert_eq!(wire::encode(&listed), [&[1, 5][..], &nine, &[1, 0, 0, 0], of_instance].concat());

        assert_eq!(wire::encode(&vec![(9u64, lease)]), [&[1, 1, 0, 0, 0][..], &nine, of_lease].concat());
    }

    fn check<T: Wire + PartialEq + Debug>(value: T, at: Index, byte: u8) {
        let mut bytes = wire::encode(&value);
        let at = at.index(bytes.len());
        assert_eq!(wire::decode(&bytes), Ok(value));
        assert!(wire::decode::<T>(&bytes[..at]).is_err());
        bytes[at] = byte;
        if let Ok(other) = wire::decode::<T>(&bytes) {
            assert_eq!(wire::encode(&other), bytes);
        }
    }

    proptest! {
        #[test]
        fn messages_round_trip_and_damage_causes_no_panic(text: String, known: u64, at: Index, byte: u8) {
            for request in [Request::Put, Request::Revoke, Request::Renew, Request::Forwarded] {
                check(request(lease(&text)), at, byte);
            }
            check(Request::List { service: text.clone(), known }, at, byte);
            check(Response::Listed { digest: known, instances: vec![lease(&text).instance] }, at, byte);
            check(Command::Revoke(lease(&text)), at, byte);
            check(Command::Expire(vec![known]), at, byte);
            check(Response::Refused(text), at, byte);
        }
    }
}
