//! The encoding of each kind of message.

use bytes::{BufMut, BytesMut};
use quorate_core::{BootId, NodeId};
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::{Reader, ReaderExt};
use quorate_storage::{Key, KeyspaceId};

use super::writer::Writer;
use super::{answer, ask};
use crate::types::keyspace::Manner;
use crate::types::message::{Body, CallId, Say};
use crate::types::roster::{put_roster, read_roster};
use crate::types::view::{put_view, read_view};

/// The number 7 is retired.
pub(super) fn kind(body: &Body) -> u8 {
    match body {
        Body::Request { .. } => 1,
        Body::Reply { .. } => 2,
        Body::View(_) => 3,
        Body::Roster(_) => 4,
        Body::Register { .. } => 5,
        Body::Pull { .. } => 6,
        Body::Compare { .. } => 8,
        Body::Standing { .. } => 9,
        _ => unreachable!("a write carries each other body"),
    }
}

pub(super) fn encode<'a>(body: &'a Body, writer: &mut Writer<'a>) {
    match body {
        Body::Request { call, key, manner, ask } => {
            put_call(writer.head, *call);
            writer.head.put_u32_le(key.keyspace.get());
            writer.head.put_u8(manner.to_u8());
            writer.bytes(&key.bytes);
            ask::encode(ask, writer);
        }
        Body::Reply { call, answer } => {
            put_call(writer.head, *call);
            answer::encode(answer, writer);
        }
        Body::View(view) => put_view(view, writer.head),
        Body::Roster(roster) => put_roster(roster, writer.head),
        Body::Register { generation } => writer.head.put_u32_le(*generation),
        Body::Pull { fill, keyspace, from, bytes_max } => {
            writer.head.put_u64_le(*fill);
            writer.head.put_u32_le(keyspace.get());
            writer.head.put_u32_le(*bytes_max);
            writer.bytes(from);
        }
        Body::Standing { filled, asks } => {
            writer.head.put_u64_le(*filled);
            writer.head.put_u8(u8::from(*asks));
        }
        Body::Compare { session, set, say, bytes } => {
            writer.head.put_u64_le(*session);
            writer.head.put_u8(match say {
                Say::Question => 1,
                Say::Answer => 2,
                Say::Request => 3,
            });
            writer.head.put_u32_le(set.len() as u32);
            for node in set {
                writer.head.put_u64_le(node.get());
            }
            writer.bytes(bytes);
        }
        _ => unreachable!("a write carries each other body"),
    }
}

pub(super) fn decode(kind: u8, reader: &mut Reader) -> Result<Body, WireError> {
    Ok(match kind {
        1 => {
            let call = read_call(reader)?;
            let keyspace = KeyspaceId::new(reader.u32()?);
            let manner = Manner::from_u8(reader.u8()?).ok_or(WireError::Field("manner"))?;
            let length = reader.length()?;
            if length > Key::BYTES_MAX {
                return Err(WireError::Field("key"));
            }
            let fields = ask::Fields::read(reader)?;
            let key = Key { keyspace, bytes: reader.bytes(length)? };
            Body::Request { call, key, manner, ask: fields.finish(reader)? }
        }
        2 => Body::Reply { call: read_call(reader)?, answer: answer::decode(reader)? },
        3 => Body::View(read_view(reader)?),
        4 => Body::Roster(read_roster(reader)?),
        5 => Body::Register { generation: reader.u32()? },
        6 => {
            let fill = reader.u64()?;
            let keyspace = KeyspaceId::new(reader.u32()?);
            let bytes_max = reader.u32()?;
            let length = reader.length()?;
            Body::Pull { fill, keyspace, from: reader.bytes(length)?, bytes_max }
        }
        8 => {
            let session = reader.u64()?;
            let say = match reader.u8()? {
                1 => Say::Question,
                2 => Say::Answer,
                3 => Say::Request,
                _ => return Err(WireError::Field("part of a comparison")),
            };
            let count = reader.count(8)?;
            let set = (0..count).map(|_| reader.u64().map(NodeId::new)).collect::<Result<Vec<_>, _>>()?;
            let length = reader.length()?;
            Body::Compare { session, set, say, bytes: reader.bytes(length)? }
        }
        9 => Body::Standing { filled: reader.u64()?, asks: reader.flag("question")? },
        _ => return Err(WireError::Field("kind")),
    })
}

fn put_call(head: &mut BytesMut, call: CallId) {
    head.put_u64_le(call.boot.get());
    head.put_u64_le(call.operation);
    head.put_u32_le(call.attempt);
}

fn read_call(reader: &mut Reader) -> Result<CallId, WireError> {
    Ok(CallId { boot: BootId::new(reader.u64()?), operation: reader.u64()?, attempt: reader.u32()? })
}
