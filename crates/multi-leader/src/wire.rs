//! For custom drivers: the wire format of the multi-leader protocol. Version 1 is stable.
//!
//! Integers are little-endian. The header holds the version (1 byte), message kind (1) and request ID (8).
//! The kind's fields follow. Byte strings and version vectors have a 4-byte length prefix.
//!
//! Decoding rejects truncated input, trailing bytes and invalid fields. Lengths are checked against the input
//! before allocating.

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::StoreId;
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::{Reader, ReaderExt};

use super::message::{Message, Place};
use super::record::{Record, put_vector, read_vector};
use super::scope::Scope;

/// Encodes a message.
pub fn encode(message: &Message) -> Bytes {
    let mut out = BytesMut::with_capacity(256);
    out.put_u8(VERSION);
    match message {
        Message::Pull { call, place, known, hold, settles } => {
            out.put_u8(1);
            out.put_u64_le(*call);
            out.put_u8(*settles);
            out.put_u8(u8::from(*hold));
            out.put_u8(u8::from(place.is_some()));
            place.iter().for_each(|place| put_place(&mut out, place));
            put_vector(&mut out, known);
        }
        Message::Changes { call, place, behind, records, known } => {
            out.put_u8(2);
            out.put_u64_le(*call);
            put_place(&mut out, place);
            out.put_u64_le(*behind);
            put_records(&mut out, records);
            out.put_u8(u8::from(known.is_some()));
            known.iter().for_each(|known| put_vector(&mut out, known));
        }
        Message::Part { call, place, from, records, known } => {
            out.put_u8(3);
            out.put_u64_le(*call);
            put_place(&mut out, place);
            put_bytes(&mut out, from);
            put_records(&mut out, records);
            put_vector(&mut out, known);
        }
        Message::Fetch { call, keys } => {
            out.put_u8(4);
            out.put_u64_le(*call);
            out.put_u32_le(keys.len() as u32);
            keys.iter().for_each(|key| put_bytes(&mut out, key));
        }
        Message::Fetched { call, records } => {
            out.put_u8(5);
            out.put_u64_le(*call);
            put_records(&mut out, records);
        }
    }
    out.freeze()
}

/// Decodes a message. Values are slices of `bytes`.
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
    let call = reader.u64()?;
    let message = match kind {
        1 => {
            let settles = reader.u8()?;
            let hold = reader.flag("patience")?;
            let has_place = reader.flag("place")?;
            let place = has_place.then(|| read_place(&mut reader)).transpose()?;
            Message::Pull { call, place, known: read_vector(&mut reader)?, hold, settles }
        }
        2 => {
            let place = read_place(&mut reader)?;
            let behind = reader.u64()?;
            let records = read_records(&mut reader)?;
            let is_complete = reader.flag("completeness")?;
            let known = is_complete.then(|| read_vector(&mut reader)).transpose()?;
            Message::Changes { call, place, behind, records, known }
        }
        3 => {
            let place = read_place(&mut reader)?;
            let from = read_bytes(&mut reader)?;
            let records = read_records(&mut reader)?;
            Message::Part { call, place, from, records, known: read_vector(&mut reader)? }
        }
        4 => {
            let count = reader.count(4)?;
            Message::Fetch {
                call,
                keys: (0..count).map(|_| read_key(&mut reader)).collect::<Result<_, _>>()?,
            }
        }
        5 => Message::Fetched { call, records: read_records(&mut reader)? },
        _ => return Err(WireError::Field("kind")),
    };
    reader.finish()?;
    Ok(message)
}

pub(crate) fn put_place(out: &mut BytesMut, place: &Place) {
    out.put_u128_le(place.store.get());
    place.scope.put(out);
    out.put_u64_le(place.position);
    out.put_u8(u8::from(place.cursor.is_some()));
    place.cursor.iter().for_each(|cursor| put_bytes(out, cursor));
}

pub(crate) fn read_place(reader: &mut Reader) -> Result<Place, WireError> {
    let store = StoreId::new(reader.u128()?);
    let scope = Scope::read(reader)?;
    let position = reader.u64()?;
    let has_cursor = reader.flag("cursor")?;
    let cursor = has_cursor.then(|| read_bytes(reader)).transpose()?;
    Ok(Place { store, scope, position, cursor })
}

fn put_records(out: &mut BytesMut, records: &[(Bytes, Record)]) {
    out.put_u32_le(records.len() as u32);
    for (key, record) in records {
        put_bytes(out, key);
        record.put(out);
    }
}

fn read_records(reader: &mut Reader) -> Result<Vec<(Bytes, Record)>, WireError> {
    // The smallest record: the lengths of its key and context, and its number of versions.
    let count = reader.count(10)?;
    let mut records = Vec::with_capacity(count);
    for _ in 0..count {
        records.push((read_key(reader)?, Record::read(reader)?));
    }
    Ok(records)
}

fn read_key(reader: &mut Reader) -> Result<Bytes, WireError> {
    let key = read_bytes(reader)?;
    if key.len() > quorate_storage::Key::BYTES_MAX { Err(WireError::Field("key")) } else { Ok(key) }
}

fn put_bytes(out: &mut BytesMut, bytes: &Bytes) {
    out.put_u32_le(bytes.len() as u32);
    out.put_slice(bytes);
}

fn read_bytes(reader: &mut Reader) -> Result<Bytes, WireError> {
    let length = reader.length()?;
    reader.bytes(length)
}

const VERSION: u8 = 1;
