//! The wire format. Version 1 is frozen.
//!
//! Integers are little-endian. The header holds the version (1 byte), message kind (1), log ID (16), the
//! sender's store ID (16) and process incarnation (8), and the epoch's number (8) and store ID (16). The
//! kind's fields follow, including the lengths of its byte strings. The byte strings come last, so they need
//! no copying.
//!
//! Four things have no kind or field of their own:
//!
//! - A handshake is a probe whose ID has the top bit set.
//! - A [`Hello`] is the only record of a page with that ID. Later versions may append fields to the record.
//! - A [corrupt](Fetched::corrupt) key follows the records of its page, listed twice: without a value, then
//!   with its checksum.
//! - An [`Entries::confirmed_call`] is an age of 2^63 plus its distance from the reply's ID.

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::{BootId, NodeId, StoreId};
use quorate_storage::Key;
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::{NONE, Reader, ReaderExt, Writer};

use super::{Entries, Fetched, HandshakeId, Hello, Message, Payload, Position, Pull, Wanted};
use crate::entry::{Mark, put_epoch, put_mark, read_epoch, read_mark};
use crate::log::{put_base, read_base};
use crate::settings::Settings;

impl Message {
    /// Encodes the message as a head and the byte strings that follow it, which are not copied.
    pub fn encode(&self) -> (Bytes, Vec<Bytes>) {
        let mut writer = Writer { head: BytesMut::with_capacity(160), payloads: Vec::new() };
        writer.head.put_u8(VERSION);
        writer.head.put_u8(kind(&self.payload));
        writer.head.put_u128_le(self.history.get());
        writer.head.put_u128_le(self.store.get());
        writer.head.put_u64_le(self.boot.get());
        put_epoch(&mut writer.head, self.epoch);
        put_payload(&self.payload, &mut writer);
        (writer.head.freeze(), writer.payloads.into_iter().cloned().collect())
    }

    /// Decodes a head that is followed by its byte strings. Lengths are checked against the input before
    /// allocating.
    ///
    /// # Errors
    ///
    /// Fails unless `bytes` is exactly one valid message. Treat such a message as lost.
    pub fn decode(bytes: Bytes) -> Result<Self, WireError> {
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
        let payload = read_payload(kind, &mut reader)?;
        reader.finish()?;
        Ok(Self { history, store, boot, epoch, payload })
    }
}

fn kind(payload: &Payload) -> u8 {
    match payload {
        Payload::Claim { .. } => CLAIM,
        Payload::Pull(_) => PULL,
        Payload::Entries(_) => ENTRIES,
        Payload::NoMatch { .. } => NO_MATCH,
        Payload::Fetch { wanted: Wanted::Keys(_), .. } => FETCH_KEYS,
        Payload::Fetch { wanted: Wanted::From(_), .. } => FETCH_FROM,
        Payload::Fetched(_) | Payload::Hello(..) => FETCHED,
        Payload::Probe { .. } | Payload::Handshake(_) => PROBE,
        Payload::Position { .. } | Payload::OutdatedHello(_) => POSITION,
    }
}

fn put_payload<'a>(payload: &'a Payload, writer: &mut Writer<'a>) {
    let head = &mut writer.head;
    match payload {
        Payload::Claim { by } => head.put_u64_le(by.get()),
        Payload::Handshake(id) => head.put_u64_le(id.0 | HANDSHAKE),
        Payload::Hello(id, hello) => put_hello(head, *id, hello),
        Payload::OutdatedHello(id) => {
            let position = Position { last: Mark::ZERO, witness: None, is_led: false };
            put_position(head, id.0 | HANDSHAKE, &position);
        }
        Payload::Probe { call } => head.put_u64_le(*call),
        Payload::Position { call, position } => put_position(head, *call, position),
        Payload::Pull(pull) => {
            head.put_u64_le(pull.call);
            put_mark(head, pull.after);
            head.put_u64_le(pull.durable);
            head.put_u8(pull.is_caught_up.into());
            put_witness(head, pull.witness);
            head.put_u8(pull.hold.into());
            head.put_u64_le(pull.heard);
        }
        Payload::Entries(batch) => {
            head.put_u64_le(batch.call);
            put_mark(head, batch.after);
            head.put_u64_le(batch.last);
            head.put_u64_le(batch.offset);
            head.put_u64_le(match batch.confirmed_call {
                Some(confirmed) => CONFIRMED_CALL | batch.call.saturating_sub(confirmed),
                None => batch.age,
            });
            put_strings(writer, &batch.entries);
        }
        Payload::NoMatch { call, first, base } => {
            head.put_u64_le(*call);
            head.put_u64_le(*first);
            put_base(head, base);
        }
        Payload::Fetch { call, wanted } => {
            head.put_u64_le(*call);
            match wanted {
                Wanted::Keys(keys) => put_strings(writer, keys),
                Wanted::From(key) => writer.bytes(key),
            }
        }
        Payload::Fetched(page) => put_page(writer, page),
    }
}

fn read_payload(kind: u8, reader: &mut Reader) -> Result<Payload, WireError> {
    Ok(match kind {
        CLAIM => Payload::Claim { by: NodeId::new(reader.u64()?) },
        PULL => Payload::Pull(Pull {
            call: reader.u64()?,
            after: read_mark(reader)?,
            durable: reader.u64()?,
            is_caught_up: reader.flag("caught up")?,
            witness: read_witness(reader)?,
            hold: reader.flag("hold")?,
            heard: reader.u64()?,
        }),
        ENTRIES => Payload::Entries(read_entries(reader)?),
        NO_MATCH => Payload::NoMatch { call: reader.u64()?, first: reader.u64()?, base: read_base(reader)? },
        FETCH_KEYS => Payload::Fetch {
            call: reader.u64()?,
            wanted: Wanted::Keys(read_strings(reader, Key::BYTES_MAX)?),
        },
        FETCH_FROM => {
            let call = reader.u64()?;
            let length = within(reader.length()?, CURSOR_BYTES_MAX)?;
            Payload::Fetch { call, wanted: Wanted::From(reader.bytes(length)?) }
        }
        FETCHED => {
            let page = read_page(reader)?;
            match (handshake_id(page.call), &page.records[..]) {
                (Some(id), [(key, Some(record))]) if key.is_empty() => read_hello(id, record.clone())?,
                _ => Payload::Fetched(page),
            }
        }
        PROBE => {
            let call = reader.u64()?;
            handshake_id(call).map_or(Payload::Probe { call }, Payload::Handshake)
        }
        POSITION => {
            let call = reader.u64()?;
            let last = read_mark(reader)?;
            let position = Position { last, witness: read_witness(reader)?, is_led: reader.flag("leader")? };
            // A node that knows no handshake takes it for a probe.
            handshake_id(call).map_or(Payload::Position { call, position }, Payload::OutdatedHello)
        }
        _ => return Err(WireError::Field("kind")),
    })
}

fn handshake_id(call: u64) -> Option<HandshakeId> {
    (call & HANDSHAKE != 0).then_some(HandshakeId(call ^ HANDSHAKE))
}

/// Writes a page that has one record with an empty key.
fn put_hello(out: &mut BytesMut, id: HandshakeId, hello: &Hello) {
    let record = hello_record(hello);
    out.put_u64_le(id.0 | HANDSHAKE);
    out.put_u64_le(0);
    // The number of records, and the lengths of the key, the record and the cursor.
    for length in [1, 0, record.len() as u32, NONE] {
        out.put_u32_le(length);
    }
    out.put_slice(&record);
}

pub(super) fn hello_record(hello: &Hello) -> BytesMut {
    let mut out = BytesMut::new();
    put_mark(&mut out, hello.last);
    put_mark(&mut out, hello.acknowledged);
    out.put_u8(hello.leader.is_some().into());
    if let Some(leader) = hello.leader {
        out.put_u64_le(leader.get());
    }
    hello.settings.put(&mut out);
    // The sender understands corrupt keys and confirmed calls.
    out.put_u8(1);
    out
}

pub(super) fn read_hello(id: HandshakeId, record: Bytes) -> Result<Payload, WireError> {
    let mut reader = Reader::new(record);
    let last = read_mark(&mut reader)?;
    let acknowledged = read_mark(&mut reader)?;
    let leader = reader.flag("leader")?.then(|| reader.u64().map(NodeId::new)).transpose()?;
    let settings = Settings::read(&mut reader)?;
    if reader.is_empty() || !reader.flag("extensions")? {
        return Ok(Payload::OutdatedHello(id));
    }
    Ok(Payload::Hello(id, Hello { last, acknowledged, leader, settings }))
}

fn put_position(out: &mut BytesMut, call: u64, position: &Position) {
    out.put_u64_le(call);
    put_mark(out, position.last);
    put_witness(out, position.witness);
    out.put_u8(position.is_led.into());
}

fn put_witness(out: &mut BytesMut, witness: Option<Mark>) {
    out.put_u8(witness.is_some().into());
    if let Some(witness) = witness {
        put_mark(out, witness);
    }
}

fn read_witness(reader: &mut Reader) -> Result<Option<Mark>, WireError> {
    reader.flag("witness")?.then(|| read_mark(reader)).transpose()
}

fn read_entries(reader: &mut Reader) -> Result<Entries, WireError> {
    let call = reader.u64()?;
    let after = read_mark(reader)?;
    let last = reader.u64()?;
    let offset = reader.u64()?;
    let age = reader.u64()?;
    let entries = read_strings(reader, usize::MAX)?;
    let confirmed_call = call.checked_sub(age ^ CONFIRMED_CALL).filter(|_| age >> 62 == CONFIRMED_CALL >> 62);
    let age = if confirmed_call.is_some() { u64::MAX } else { age };
    Ok(Entries { call, after, entries, last, offset, age, confirmed_call })
}

fn put_page<'a>(writer: &mut Writer<'a>, page: &'a Fetched) {
    writer.head.put_u64_le(page.call);
    writer.head.put_u64_le(page.through);
    writer.head.put_u32_le((page.records.len() + 2 * page.corrupt.len()) as u32);
    for (key, record) in &page.records {
        writer.bytes(key);
        writer.optional(record.as_ref());
    }
    for (key, checksum) in &page.corrupt {
        writer.bytes(key);
        writer.optional(None);
        writer.bytes(key);
        writer.bytes(checksum);
    }
    writer.optional(page.next.as_ref());
}

fn read_page(reader: &mut Reader) -> Result<Fetched, WireError> {
    let call = reader.u64()?;
    let through = reader.u64()?;
    let count = reader.count(8)?;
    let mut lengths = Vec::with_capacity(count);
    for _ in 0..count {
        lengths.push((within(reader.length()?, Key::BYTES_MAX)?, reader.optional_length()?));
    }
    let next = reader.optional_length()?.map(|length| within(length, CURSOR_BYTES_MAX)).transpose()?;
    let mut records = Vec::with_capacity(count);
    for (key, record) in lengths {
        records.push((reader.bytes(key)?, reader.optional_bytes(record)?));
    }
    let mut corrupt = Vec::new();
    while let [.., (first, None), (key, Some(checksum))] = &records[..] {
        if first != key {
            break;
        }
        corrupt.push((key.clone(), checksum.clone()));
        records.truncate(records.len() - 2);
    }
    corrupt.reverse();
    Ok(Fetched { call, through, records, corrupt, next: reader.optional_bytes(next)? })
}

fn put_strings<'a>(writer: &mut Writer<'a>, strings: &'a [Bytes]) {
    writer.head.put_u32_le(strings.len() as u32);
    for string in strings {
        writer.bytes(string);
    }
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

const CLAIM: u8 = 1;
const PULL: u8 = 2;
const ENTRIES: u8 = 3;
const NO_MATCH: u8 = 4;
const FETCH_KEYS: u8 = 5;
const FETCH_FROM: u8 = 6;
const FETCHED: u8 = 7;
const PROBE: u8 = 8;
const POSITION: u8 = 9;

/// Other request IDs start at [`first_call`](super::first_call), below this bit.
const HANDSHAKE: u64 = 1 << 63;
const CONFIRMED_CALL: u64 = 1 << 63;
