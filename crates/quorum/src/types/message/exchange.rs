//! The messages that move records between replicas and send each only once.

#[cfg(test)]
mod frozen;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::NodeId;
use quorate_storage::Key;
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;

use crate::types::fields::{
    put_bytes, put_key, put_list, put_nodes, put_optional, read_bytes, read_key, read_nodes,
};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Exchange {
    Pull(Pull),
    Page(Page),
    /// The keys and digests of records that a former replica is about to delete.
    Offer {
        number: u64,
        digests: Vec<(Key, u128)>,
    },
    /// The offered keys for which the replica has no such record.
    Lacks {
        number: u64,
        keys: Vec<Key>,
    },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Pull {
    /// The state transfer's ID.
    pub(crate) fill: u64,
    pub(crate) from: Key,
    pub(crate) bytes_max: u32,
    pub(crate) scope: Scope,
}

/// Which records of a page the receiver wants.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Scope {
    /// All that it replicates, or only those that the change in progress moves to it. It has the records of
    /// `holders` where the page begins, so a key that one of them replicates needs only a digest.
    Range { is_change: bool, holders: Vec<NodeId> },
    /// These, sorted.
    Keys(Vec<Bytes>),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Page {
    /// Copied from the pull.
    pub(crate) fill: u64,
    pub(crate) from: Key,
    pub(crate) records: Vec<(Bytes, Bytes)>,
    pub(crate) digests: Vec<(Bytes, u128)>,
    /// The keys whose records are corrupt at the source.
    pub(crate) damaged: Vec<Bytes>,
    /// The start of the next page; `None` at the end of the keyspace.
    pub(crate) next: Option<Bytes>,
}

impl Exchange {
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        match self {
            Self::Pull(Pull { fill, from, bytes_max, scope }) => {
                out.put_u8(PULL);
                out.put_u64_le(*fill);
                put_key(from, out);
                out.put_u32_le(*bytes_max);
                scope.encode(out);
            }
            Self::Page(Page { fill, from, records, digests, damaged, next }) => {
                out.put_u8(PAGE);
                out.put_u64_le(*fill);
                put_key(from, out);
                put_list(out, records, |(key, record), out| {
                    put_bytes(key, out);
                    put_bytes(record, out);
                });
                put_list(out, digests, |(key, digest), out| {
                    put_bytes(key, out);
                    out.put_u128_le(*digest);
                });
                put_list(out, damaged, put_bytes);
                put_optional(out, next.as_ref(), put_bytes);
            }
            Self::Offer { number, digests } => {
                out.put_u8(OFFER);
                out.put_u64_le(*number);
                put_list(out, digests, |(key, digest), out| {
                    put_key(key, out);
                    out.put_u128_le(*digest);
                });
            }
            Self::Lacks { number, keys } => {
                out.put_u8(LACKS);
                out.put_u64_le(*number);
                put_list(out, keys, put_key);
            }
        }
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Self, WireError> {
        let kind = reader.u8()?;
        let number = reader.u64()?;
        Ok(match kind {
            PULL => Self::Pull(Pull {
                fill: number,
                from: read_key(reader)?,
                bytes_max: reader.u32()?,
                scope: Scope::decode(reader)?,
            }),
            PAGE => Self::Page(Page {
                fill: number,
                from: read_key(reader)?,
                records: reader.list(|reader| Ok((read_bytes(reader)?, read_bytes(reader)?)))?,
                digests: reader.list(|reader| Ok((read_bytes(reader)?, reader.u128()?)))?,
                damaged: reader.list(read_bytes)?,
                next: reader.optional(read_bytes)?,
            }),
            OFFER => Self::Offer {
                number,
                digests: reader.list(|reader| Ok((read_key(reader)?, reader.u128()?)))?,
            },
            LACKS => Self::Lacks { number, keys: reader.list(read_key)? },
            _ => return Err(WireError::Field("kind")),
        })
    }
}

impl Scope {
    fn encode(&self, out: &mut BytesMut) {
        match self {
            Self::Range { is_change, holders } => {
                out.put_slice(&[1, (*is_change).into()]);
                put_nodes(out, holders);
            }
            Self::Keys(keys) => {
                out.put_u8(2);
                put_list(out, keys, put_bytes);
            }
        }
    }

    fn decode(reader: &mut Reader) -> Result<Self, WireError> {
        Ok(match reader.u8()? {
            1 => Self::Range { is_change: reader.flag("change")?, holders: read_nodes(reader)? },
            2 => Self::Keys(reader.list(read_bytes)?),
            _ => return Err(WireError::Field("scope")),
        })
    }
}

const PULL: u8 = 0;
const PAGE: u8 = 1;
const OFFER: u8 = 2;
const LACKS: u8 = 3;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_storage::KeyspaceId;

    use super::*;

    proptest! {
        #[test]
        fn a_message_round_trips_and_damage_causes_no_panic(
            bytes: Vec<u8>,
            digest: u128,
            at: prop::sample::Index,
            byte: u8,
        ) {
            let bytes = Bytes::from(bytes);
            let number = digest as u64;
            let key = Key::new(KeyspaceId::new(7), bytes.clone());
            let pull = |scope| Exchange::Pull(Pull { fill: number, from: key.clone(), bytes_max: 9, scope });
            let page = Page {
                fill: number,
                from: key.clone(),
                records: vec![(bytes.clone(), "record".into())],
                digests: vec![(bytes.clone(), digest)],
                damaged: vec![bytes.clone()],
                next: Some(bytes.clone()),
            };
            for message in [
                pull(Scope::Range { is_change: true, holders: vec![NodeId::new(number)] }),
                pull(Scope::Keys(vec![bytes.clone()])),
                Exchange::Page(page),
                Exchange::Offer { number, digests: vec![(key.clone(), digest)] },
                Exchange::Lacks { number, keys: vec![key.clone()] },
            ] {
                let mut out = BytesMut::new();
                message.encode(&mut out);
                let decode = |bytes: &[u8]| Exchange::decode(&mut Reader::new(Bytes::copy_from_slice(bytes)));
                prop_assert_eq!(decode(&out), Ok(message));
                prop_assert!(decode(&out[..at.index(out.len())]).is_err());
                *at.get_mut(&mut out) = byte;
                let _ = decode(&out);
            }
        }
    }
}
