//! The bytes of actions, consistency levels and results.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;

use crate::types::fields::{put_bytes, put_list, put_optional, read_bytes};
use crate::types::level::{Level, Sloppy};
use crate::types::operation::{Action, Change, Context, Done};

pub(super) fn put_action(action: &Action, out: &mut BytesMut) {
    match action {
        Action::Read { level } => {
            out.put_u8(1);
            put_level(*level, out);
        }
        Action::Put { level, value, context } => {
            out.put_u8(2);
            put_level(*level, out);
            put_context(context, out);
            put_value(value.as_ref(), out);
        }
        Action::PutSloppy { sloppy, value, context } => {
            out.put_slice(&[3, sloppy.nodes]);
            put_context(context, out);
            put_value(value.as_ref(), out);
        }
        Action::ReadRegister => out.put_u8(4),
        Action::WriteRegister { value } => {
            out.put_u8(5);
            put_value(value.as_ref(), out);
        }
        Action::Change(Change::Read) => out.put_u8(6),
        Action::Change(Change::Set(value)) => {
            out.put_u8(7);
            put_value(value.as_ref(), out);
        }
        Action::Change(Change::CompareAndSet { expected, new }) => {
            out.put_u8(8);
            put_value(expected.as_ref(), out);
            put_value(new.as_ref(), out);
        }
    }
}

pub(super) fn read_action(reader: &mut Reader) -> Result<Action, WireError> {
    Ok(match reader.u8()? {
        1 => Action::Read { level: read_level(reader)? },
        2 => Action::Put {
            level: read_level(reader)?,
            context: read_context(reader)?,
            value: read_value(reader)?,
        },
        3 => Action::PutSloppy {
            sloppy: Sloppy { nodes: reader.u8()? },
            context: read_context(reader)?,
            value: read_value(reader)?,
        },
        4 => Action::ReadRegister,
        5 => Action::WriteRegister { value: read_value(reader)? },
        6 => Action::Change(Change::Read),
        7 => Action::Change(Change::Set(read_value(reader)?)),
        8 => {
            Action::Change(Change::CompareAndSet { expected: read_value(reader)?, new: read_value(reader)? })
        }
        _ => return Err(WireError::Field("action")),
    })
}

pub(super) fn put_done(done: &Done, out: &mut BytesMut) {
    match done {
        Done::Read { values, context } => {
            out.put_u8(1);
            put_context(context, out);
            put_list(out, values, put_bytes);
        }
        Done::Written { acked, context } => {
            out.put_u8(2);
            put_count(*acked, out);
            put_context(context, out);
        }
        Done::WrittenSloppy { owners, hinted, context } => {
            out.put_u8(3);
            put_count(*owners, out);
            put_count(*hinted, out);
            put_context(context, out);
        }
        Done::Value(value) => {
            out.put_u8(4);
            put_value(value.as_ref(), out);
        }
        Done::Set => out.put_u8(5),
        Done::Changed { applied, value } => {
            out.put_slice(&[6, (*applied).into()]);
            put_value(value.as_ref(), out);
        }
    }
}

pub(super) fn read_done(reader: &mut Reader) -> Result<Done, WireError> {
    Ok(match reader.u8()? {
        1 => Done::Read { context: read_context(reader)?, values: reader.list(read_bytes)? },
        2 => Done::Written { acked: read_count(reader)?, context: read_context(reader)? },
        3 => Done::WrittenSloppy {
            owners: read_count(reader)?,
            hinted: read_count(reader)?,
            context: read_context(reader)?,
        },
        4 => Done::Value(read_value(reader)?),
        5 => Done::Set,
        6 => Done::Changed { applied: reader.flag("applied")?, value: read_value(reader)? },
        _ => return Err(WireError::Field("result")),
    })
}

pub(super) fn put_level(level: Level, out: &mut BytesMut) {
    out.put_slice(&match level {
        Level::AtLeast(count) => [1, count],
        Level::Quorum => [2, 0],
        Level::All => [3, 0],
        Level::LocalAtLeast(count) => [4, count],
        Level::LocalQuorum => [5, 0],
        Level::EachQuorum => [6, 0],
    });
}

pub(super) fn read_level(reader: &mut Reader) -> Result<Level, WireError> {
    Ok(match reader.array()? {
        [1, count] => Level::AtLeast(count),
        [2, 0] => Level::Quorum,
        [3, 0] => Level::All,
        [4, count] => Level::LocalAtLeast(count),
        [5, 0] => Level::LocalQuorum,
        [6, 0] => Level::EachQuorum,
        _ => return Err(WireError::Field("level")),
    })
}

pub(super) fn put_count(count: usize, out: &mut BytesMut) {
    out.put_u32_le(u32::try_from(count).unwrap_or(u32::MAX));
}

pub(super) fn read_count(reader: &mut Reader) -> Result<usize, WireError> {
    Ok(reader.u32()? as usize)
}

pub(super) fn put_duration(duration: Duration, out: &mut BytesMut) {
    out.put_u64_le(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX));
}

pub(super) fn read_duration(reader: &mut Reader) -> Result<Duration, WireError> {
    reader.u64().map(Duration::from_nanos)
}

fn put_context(context: &Context, out: &mut BytesMut) {
    put_bytes(&context.to_bytes(), out);
    put_optional(out, context.ttl.as_deref().copied(), put_duration);
}

fn read_context(reader: &mut Reader) -> Result<Context, WireError> {
    let mut context = Context::from_bytes(&read_bytes(reader)?)?;
    context.ttl = reader.optional(read_duration)?.map(Box::new);
    Ok(context)
}

fn put_value(value: Option<&Bytes>, out: &mut BytesMut) {
    put_optional(out, value, put_bytes);
}

fn read_value(reader: &mut Reader) -> Result<Option<Bytes>, WireError> {
    reader.optional(read_bytes)
}

pub(super) fn put_text(text: &str, out: &mut BytesMut) {
    out.put_u32_le(text.len() as u32);
    out.put_slice(text.as_bytes());
}

pub(super) fn read_text(reader: &mut Reader) -> Result<String, WireError> {
    String::from_utf8(read_bytes(reader)?.into()).map_err(|_| WireError::Field("text"))
}
