//! The calls between a client and a node.
//!
//! A request or response is a version byte, a kind byte and little-endian fields. The timeout is the deadline
//! of the call.

mod fault;
mod operation;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::NodeId;
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;
use quorate_storage::{Key, KeyspaceId};
use quorate_transport::Access;

pub(crate) use self::fault::Fault;
use self::operation::{
    put_action, put_done, put_level, put_text, read_action, read_done, read_level, read_text,
};
use crate::types::fields::{put_bytes, put_key, put_list, put_optional, read_bytes, read_key};
use crate::types::keyspace::Kind;
use crate::types::level::Level;
use crate::types::operation::{Action, Change, Done, Success};
use crate::types::session::Token;

/// `kind` is what the client takes the keyspace for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Request {
    Members,
    Operate {
        kind: Kind,
        key: Key,
        action: Action,
        session: Option<Token>,
    },
    List {
        kind: Kind,
        from: Key,
        limit: u32,
        level: Level,
    },
    Encoding {
        kind: Kind,
        keyspace: KeyspaceId,
        allows_bincode: bool,
    },
    /// Lists a page of a range, and reads its keys.
    Page {
        kind: Kind,
        from: Key,
        end: Option<Bytes>,
        limit: u32,
        level: Level,
    },
    /// Reads one member of a set, or one field of a map.
    Entry {
        kind: Kind,
        key: Key,
        name: Bytes,
        level: Level,
    },
}

/// A listed key, and the result of its read unless that is left to the client.
pub(crate) type PageEntry = (Bytes, Option<Done>);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Response {
    Members {
        is_healthy: bool,
        addresses: BTreeMap<NodeId, String>,
    },
    Done(Success),
    Listed {
        keys: Vec<Bytes>,
        next: Option<Bytes>,
    },
    Encoding(Encoding),
    Page {
        entries: Vec<PageEntry>,
        next: Option<Bytes>,
    },
    /// An encoded snapshot with only the requested entry.
    Entry(Bytes),
    Failed {
        fault: Fault,
        session: Option<Token>,
    },
}

/// What the writer of a typed value must know about its keyspace.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Encoding {
    pub(crate) is_self_describing: bool,
    pub(crate) has_merge: bool,
    pub(crate) value_bytes_max: usize,
}

impl Request {
    /// The access level that it needs.
    pub(crate) fn access(&self) -> Access {
        match self {
            Self::Members | Self::List { .. } | Self::Encoding { .. } => Access::Read,
            Self::Entry { .. } | Self::Page { .. } => Access::Read,
            Self::Operate {
                action: Action::Read { .. } | Action::ReadRegister | Action::Change(Change::Read),
                ..
            } => Access::Read,
            Self::Operate { .. } => Access::Write,
        }
    }

    /// Whether a node on the previous release rejects it. Other requests can do its job at a higher cost.
    pub(crate) fn is_optional(&self) -> bool {
        matches!(self, Self::Entry { .. } | Self::Page { .. })
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(CAPACITY);
        out.put_u8(VERSION);
        match self {
            Self::Members => out.put_u8(MEMBERS),
            Self::Operate { kind, key, action, session } => {
                out.put_slice(&[OPERATE, kind.to_u8()]);
                put_key(key, &mut out);
                put_session(session.as_ref(), &mut out);
                put_action(action, &mut out);
            }
            Self::List { kind, from, limit, level } => {
                out.put_slice(&[LIST, kind.to_u8()]);
                put_key(from, &mut out);
                out.put_u32_le(*limit);
                put_level(*level, &mut out);
            }
            Self::Encoding { kind, keyspace, allows_bincode } => {
                out.put_slice(&[ENCODING, kind.to_u8()]);
                out.put_u32_le(keyspace.get());
                out.put_u8((*allows_bincode).into());
            }
            Self::Page { kind, from, end, limit, level } => {
                out.put_slice(&[PAGE, kind.to_u8()]);
                put_key(from, &mut out);
                put_optional(&mut out, end.as_ref(), put_bytes);
                out.put_u32_le(*limit);
                put_level(*level, &mut out);
            }
            Self::Entry { kind, key, name, level } => {
                out.put_slice(&[ENTRY, kind.to_u8()]);
                put_key(key, &mut out);
                put_bytes(name, &mut out);
                put_level(*level, &mut out);
            }
        }
        out.freeze()
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, WireError> {
        let reader = &mut versioned(bytes)?;
        let read_kind = |reader: &mut Reader| Kind::from_u8(reader.u8()?).ok_or(WireError::Field("mode"));
        let request = match reader.u8()? {
            MEMBERS => Self::Members,
            OPERATE => Self::Operate {
                kind: read_kind(reader)?,
                key: read_key(reader)?,
                session: read_session(reader)?,
                action: read_action(reader)?,
            },
            LIST => Self::List {
                kind: read_kind(reader)?,
                from: read_key(reader)?,
                limit: reader.u32()?,
                level: read_level(reader)?,
            },
            ENCODING => Self::Encoding {
                kind: read_kind(reader)?,
                keyspace: KeyspaceId::new(reader.u32()?),
                allows_bincode: reader.flag("bincode")?,
            },
            PAGE => Self::Page {
                kind: read_kind(reader)?,
                from: read_key(reader)?,
                end: reader.optional(read_bytes)?,
                limit: reader.u32()?,
                level: read_level(reader)?,
            },
            ENTRY => Self::Entry {
                kind: read_kind(reader)?,
                key: read_key(reader)?,
                name: read_bytes(reader)?,
                level: read_level(reader)?,
            },
            _ => return Err(WireError::Field("request")),
        };
        reader.finish()?;
        Ok(request)
    }
}

impl Response {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(CAPACITY);
        out.put_u8(VERSION);
        match self {
            Self::Members { is_healthy, addresses } => {
                out.put_slice(&[MEMBERS, (*is_healthy).into()]);
                put_list(&mut out, addresses, |(node, address), out| {
                    out.put_u64_le(node.get());
                    put_text(address, out);
                });
            }
            Self::Done(success) => {
                out.put_u8(OPERATE);
                put_session(success.session.as_ref(), &mut out);
                put_done(&success.done, &mut out);
            }
            Self::Listed { keys, next } => {
                out.put_u8(LIST);
                put_list(&mut out, keys, put_bytes);
                put_optional(&mut out, next.as_ref(), put_bytes);
            }
            Self::Encoding(encoding) => {
                out.put_slice(&[ENCODING, encoding.is_self_describing.into(), encoding.has_merge.into()]);
                out.put_u32_le(u32::try_from(encoding.value_bytes_max).unwrap_or(u32::MAX));
            }
            Self::Page { entries, next } => {
                out.put_u8(PAGE);
                put_list(&mut out, entries, |(key, done), out| {
                    put_bytes(key, out);
                    put_optional(out, done.as_ref(), put_done);
                });
                put_optional(&mut out, next.as_ref(), put_bytes);
            }
            Self::Entry(snapshot) => {
                out.put_u8(ENTRY);
                put_bytes(snapshot, &mut out);
            }
            Self::Failed { fault, session } => {
                out.put_u8(FAILED);
                put_session(session.as_ref(), &mut out);
                fault.encode(&mut out);
            }
        }
        out.freeze()
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, WireError> {
        let reader = &mut versioned(bytes)?;
        let response = match reader.u8()? {
            MEMBERS => Self::Members {
                is_healthy: reader.flag("health")?,
                addresses: reader.list(|reader| Ok((NodeId::new(reader.u64()?), read_text(reader)?)))?,
            },
            OPERATE => {
                let session = read_session(reader)?;
                let done: Done = read_done(reader)?;
                Self::Done(Success { done, session })
            }
            LIST => Self::Listed { keys: reader.list(read_bytes)?, next: reader.optional(read_bytes)? },
            ENCODING => Self::Encoding(Encoding {
                is_self_describing: reader.flag("encoding")?,
                has_merge: reader.flag("merge")?,
                value_bytes_max: reader.u32()? as usize,
            }),
            PAGE => Self::Page {
                entries: reader.list(|reader| Ok((read_bytes(reader)?, reader.optional(read_done)?)))?,
                next: reader.optional(read_bytes)?,
            },
            ENTRY => Self::Entry(read_bytes(reader)?),
            FAILED => Self::Failed { session: read_session(reader)?, fault: Fault::decode(reader)? },
            _ => return Err(WireError::Field("response")),
        };
        reader.finish()?;
        Ok(response)
    }
}

/// The bytes that a result takes in a response.
pub(crate) fn encoded_len(done: &Done) -> usize {
    let mut out = BytesMut::with_capacity(CAPACITY);
    put_done(done, &mut out);
    out.len()
}

fn versioned(bytes: Bytes) -> Result<Reader, WireError> {
    let mut reader = Reader::new(bytes);
    match reader.u8()? {
        VERSION => Ok(reader),
        other => Err(WireError::Version(other)),
    }
}

fn put_session(session: Option<&Token>, out: &mut BytesMut) {
    put_optional(out, session, |token, out| put_bytes(&token.to_bytes(), out));
}

fn read_session(reader: &mut Reader) -> Result<Option<Token>, WireError> {
    reader.optional(|reader| Token::from_bytes(read_bytes(reader)?))
}

const VERSION: u8 = 1;
const MEMBERS: u8 = 1;
const OPERATE: u8 = 2;
const LIST: u8 = 3;
const ENCODING: u8 = 4;
const FAILED: u8 = 5;
const ENTRY: u8 = 6;
const PAGE: u8 = 7;
/// Room for the fields and a short value.
const CAPACITY: usize = 256;
