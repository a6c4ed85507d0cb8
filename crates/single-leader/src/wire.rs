//! For custom drivers: the wire format of the single-leader protocol. Version 1 is stable.
//!
//! Integers are little-endian. The header holds the version (1 byte), message kind (1), log ID (16), the
//! sender's store ID (16) and process incarnation (8), and the epoch's number (8) and store ID (16). The
//! kind's fields follow, including the payload lengths. Payloads come last, so they need no copying.
//!
//! Decoding rejects truncated input, trailing bytes and invalid fields. Lengths are checked against the input
//! before allocating.

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::{BootId, NodeId, StoreId};
use quorate_storage::Key;
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::{Reader, ReaderExt, Writer};

use super::entry::{put_epoch, put_mark, read_epoch, read_mark};
use super::log::{put_base, read_base};
use super::message::{Body, Message, Wanted};

/// Encodes a message as a head and the payloads that follow it.
pub fn encode(message: &Message) -> (Bytes, Vec<Bytes>) {
    let mut writer = Writer { head: BytesMut::with_capacity(160), payloads: Vec::new() };
    writer.head.put_u8(VERSION);
    writer.head.put_u8(kind(&message.body));
    writer.head.put_u128_le(message.history.get());
    writer.head.put_u128_le(message.store.get());
    writer.head.put_u64_le(message.boot.get());
    put_epoch(&mut writer.head, message.epoch);
    put_body(&message.body, &mut writer);
    (writer.head.freeze(), writer.payloads.into_iter().cloned().collect())
}

/// Decodes a head followed by its payloads.
///
/// # Errors
///
/// Fails unless `bytes` is exactly one valid message.
pub fn decode(bytes: Bytes) -> Result<Message, WireError> {
    let mut reader = Reader::new(bytes);
    match reader.u8()? {
        VERSION => {}
        other => return Err(WireError::Version(other)),
    }
    let kind = reader.u8()?;
    let history = StoreId::new(reader.u128()?);
    let store = StoreId::new(reader.u128()?);
    let boot = BootId::new(reader.u64()?);
    let epoch = read_epoch(&mut reader)?;
    let body = read_body(kind, &mut reader)?;
    reader.finish()?;
    Ok(Message { history, store, boot, epoch, body })
}

fn kind(body: &Body) -> u8 {
    match body {
        Body::Claim { .. } => 1,
        Body::Pull { .. } => 2,
        Body::Entries { .. } => 3,
        Body::Off { .. } => 4,
        Body::Fetch { wanted: Wanted::Keys(_), .. } => 5,
        Body::Fetch { wanted: Wanted::From(_), .. } => 6,
        Body::Fetched { .. } => 7,
        Body::Canvass { .. } => 8,
        Body::Canvassed { .. } => 9,
    }
}

fn put_body<'a>(body: &'a Body, writer: &mut Writer<'a>) {
    match body {
        Body::Claim { by } => writer.head.put_u64_le(by.get()),
        Body::Canvass { call } => writer.head.put_u64_le(*call),
        Body::Canvassed { call, last, witness, is_led } => {
            writer.head.put_u64_le(*call);
            put_mark(&mut writer.head, *last);
            writer.head.put_u8(u8::from(witness.is_some()));
            witness.iter().for_each(|witness| put_mark(&mut writer.head, *witness));
            writer.head.put_u8(u8::from(*is_led));
        }
        Body::Pull { call, after, durable, is_full, witness, hold, heard } => {
            writer.head.put_u64_le(*call);
            put_mark(&mut writer.head, *after);
            writer.head.put_u64_le(*durable);
            writer.head.put_u8(u8::from(*is_full));
            writer.head.put_u8(u8::from(witness.is_some()));
            witness.iter().for_each(|witness| put_mark(&mut writer.head, *witness));
            writer.head.put_u8(u8::from(*hold));
            writer.head.put_u64_le(*heard);
        }
        Body::Entries { call, after, entries, last, offset, age } => {
            writer.head.put_u64_le(*call);
            put_mark(&mut writer.head, *after);
            writer.head.put_u64_le(*last);
            writer.head.put_u64_le(*offset);
            writer.head.put_u64_le(*age);
            writer.head.put_u32_le(entries.len() as u32);
            entries.iter().for_each(|entry| writer.bytes(entry));
        }
        Body::Off { call, first, base } => {
            writer.head.put_u64_le(*call);
            writer.head.put_u64_le(*first);
            put_base(&mut writer.head, base);
        }
        Body::Fetch { call, wanted } => {
            writer.head.put_u64_le(*call);
            match wanted {
                Wanted::Keys(keys) => {
                    writer.head.put_u32_le(keys.len() as u32);
                    keys.iter().for_each(|key| writer.bytes(key));
                }
                Wanted::From(key) => writer.bytes(key),
            }
        }
        Body::Fetched { call, through, records, next } => {
            writer.head.put_u64_le(*call);
            writer.head.put_u64_le(*through);
            writer.head.put_u32_le(records.len() as u32);
            for (key, record) in records {
                writer.bytes(key);
                writer.optional(record.as_ref());
            }
            writer.optional(next.as_ref());
        }
    }
}

fn read_body(kind: u8, reader: &mut Reader) -> Result<Body, WireError> {
    Ok(match kind {
        1 => Body::Claim { by: NodeId::new(reader.u64()?) },
        2 => Body::Pull {
            call: reader.u64()?,
            after: read_mark(reader)?,
            durable: reader.u64()?,
            is_full: reader.flag("fullness")?,
            witness: reader.flag("witness")?.then(|| read_mark(reader)).transpose()?,
            hold: reader.flag("patience")?,
            heard: reader.u64()?,
        },
        3 => {
            let call = reader.u64()?;
            let after = read_mark(reader)?;
            let last = reader.u64()?;
            let offset = reader.u64()?;
            let age = reader.u64()?;
            Body::Entries { call, after, entries: read_strings(reader, usize::MAX)?, last, offset, age }
        }
        4 => Body::Off { call: reader.u64()?, first: reader.u64()?, base: read_base(reader)? },
        5 => Body::Fetch { call: reader.u64()?, wanted: Wanted::Keys(read_strings(reader, Key::BYTES_MAX)?) },
        6 => {
            let call = reader.u64()?;
            let length = reader.length()?;
            Body::Fetch { call, wanted: Wanted::From(reader.bytes(within(length, CURSOR_BYTES_MAX)?)?) }
        }
        7 => {
            let call = reader.u64()?;
            let through = reader.u64()?;
            let count = reader.count(8)?;
            let mut lengths = Vec::with_capacity(count);
            for _ in 0..count {
                lengths.push((within(reader.length()?, Key::BYTES_MAX)?, reader.optional_length()?));
            }
            let next =
                reader.optional_length()?.map(|length| within(length, CURSOR_BYTES_MAX)).transpose()?;
            let mut records = Vec::with_capacity(count);
            for (key, record) in lengths {
                records.push((reader.bytes(key)?, reader.optional_bytes(record)?));
            }
            Body::Fetched { call, through, records, next: reader.optional_bytes(next)? }
        }
        8 => Body::Canvass { call: reader.u64()? },
        9 => Body::Canvassed {
            call: reader.u64()?,
            last: read_mark(reader)?,
            witness: reader.flag("witness")?.then(|| read_mark(reader)).transpose()?,
            is_led: reader.flag("leader")?,
        },
        _ => return Err(WireError::Field("kind")),
    })
}

/// Reads a count, that many lengths, then the byte strings.
fn read_strings(reader: &mut Reader, bytes_max: usize) -> Result<Vec<Bytes>, WireError> {
    let count = reader.count(4)?;
    let lengths = (0..count).map(|_| within(reader.length()?, bytes_max)).collect::<Result<Vec<_>, _>>()?;
    lengths.into_iter().map(|length| reader.bytes(length)).collect()
}

/// Checks a length against its limit.
fn within(length: usize, bytes_max: usize) -> Result<usize, WireError> {
    if length > bytes_max { Err(WireError::Field("length")) } else { Ok(length) }
}

/// A scan cursor is a key plus one byte.
const CURSOR_BYTES_MAX: usize = Key::BYTES_MAX + 1;
const VERSION: u8 = 1;
