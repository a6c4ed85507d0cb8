//! The wire format. Version 1 is frozen.
//!
//! Integers are little-endian. A message starts with the version (1 byte), its kind (1) and the request ID
//! (8). The kind's fields follow. Byte strings and version vectors have a 4-byte length prefix. A pull, a batch
//! and a page end with a version vector, which also holds the [`Reserved`] fields.

use bytes::{BufMut, Bytes, BytesMut};
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;

use super::reserved::Reserved;
use super::{Changes, Message, Page, Payload, Pull};
use crate::place::{put_place, read_place};
use crate::record::{Record, put_bytes, put_vector, read_bytes, read_vector};

impl Message {
    /// Encodes the message.
    pub fn encode(&self) -> Bytes {
        let start = |kind: u8, call: u64| {
            let mut out = BytesMut::with_capacity(256);
            out.put_slice(&[VERSION, kind]);
            out.put_u64_le(call);
            out
        };
        let mut out;
        match &*self.0 {
            Payload::Pull(header, pull) => {
                out = start(PULL, pull.call);
                out.put_slice(&[pull.policy, pull.hold.into(), pull.place.is_some().into()]);
                if let Some(place) = &pull.place {
                    put_place(&mut out, place);
                }
                let is_skipping = Some(pull.is_skipping);
                let reserved = Reserved { wants_ages: pull.wants_ages, is_skipping, ..Reserved::of(header) };
                put_vector(&mut out, &reserved.attach(pull.known.clone()));
            }
            Payload::Changes(header, changes) => {
                out = start(CHANGES, changes.call);
                put_place(&mut out, &changes.place);
                out.put_u64_le(changes.behind);
                put_records(&mut out, &changes.records);
                // A vector follows.
                out.put_u8(1);
                let is_partial = changes.known.is_none();
                let reserved = Reserved { is_partial, ages: changes.ages.clone(), ..Reserved::of(header) };
                put_vector(&mut out, &reserved.attach(changes.known.clone().unwrap_or_default()));
            }
            Payload::Page(header, page) => {
                out = start(PAGE, page.call);
                put_place(&mut out, &page.place);
                put_bytes(&mut out, &page.from);
                put_records(&mut out, &page.records);
                let evicted = page.evicted.clone();
                let reserved = Reserved { evicted, is_partial: page.is_partial, ..Reserved::of(header) };
                put_vector(&mut out, &reserved.attach(page.known.clone()));
            }
            Payload::Fetch { call, keys } => {
                out = start(FETCH, *call);
                out.put_u32_le(keys.len() as u32);
                for key in keys {
                    put_bytes(&mut out, key);
                }
            }
            Payload::Fetched { call, records } => {
                out = start(FETCHED, *call);
                put_records(&mut out, records);
            }
            Payload::Outdated(bytes) => return bytes.clone(),
        }
        out.freeze()
    }

    /// Decodes a message. Its values are slices of `bytes`, and lengths are checked against the input before
    /// allocating.
    ///
    /// # Errors
    ///
    /// Fails unless `bytes` is exactly one valid message. Treat such a message as lost.
    pub fn decode(bytes: Bytes) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes.clone());
        match reader.u8()? {
            VERSION => {}
            other => return Err(WireError::Version(other)),
        }
        let kind = reader.u8()?;
        let call = reader.u64()?;
        let payload = match kind {
            PULL => read_pull(call, &mut reader)?,
            CHANGES => read_changes(call, &mut reader)?,
            PAGE => read_page(call, &mut reader)?,
            FETCH => {
                let keys = (0..reader.count(4)?).map(|_| read_key(&mut reader)).collect::<Result<_, _>>()?;
                Some(Payload::Fetch { call, keys })
            }
            FETCHED => Some(Payload::Fetched { call, records: read_records(&mut reader)? }),
            _ => return Err(WireError::Field("kind")),
        };
        reader.finish()?;
        Ok(Self::new(payload.unwrap_or(Payload::Outdated(bytes))))
    }
}

/// Returns `None` if the message lacks reserved fields, as do [`read_changes`] and [`read_page`].
fn read_pull(call: u64, reader: &mut Reader) -> Result<Option<Payload>, WireError> {
    let policy = reader.u8()?;
    let hold = reader.flag("hold")?;
    let place = reader.flag("place")?.then(|| read_place(reader)).transpose()?;
    let mut known = read_vector(reader)?;
    let Some(Reserved { header, wants_ages, is_skipping: Some(is_skipping), .. }) =
        Reserved::detach(&mut known)
    else {
        return Ok(None);
    };
    Ok(Some(Payload::Pull(header, Pull { call, place, known, hold, policy, wants_ages, is_skipping })))
}

fn read_changes(call: u64, reader: &mut Reader) -> Result<Option<Payload>, WireError> {
    let place = read_place(reader)?;
    let behind = reader.u64()?;
    let records = read_records(reader)?;
    if !reader.flag("vector")? {
        return Ok(None);
    }
    let mut known = read_vector(reader)?;
    let Some(Reserved { header, is_partial, ages, .. }) = Reserved::detach(&mut known) else {
        return Ok(None);
    };
    let known = (!is_partial).then_some(known);
    Ok(Some(Payload::Changes(header, Changes { call, place, behind, records, known, ages })))
}

fn read_page(call: u64, reader: &mut Reader) -> Result<Option<Payload>, WireError> {
    let place = read_place(reader)?;
    let from = read_bytes(reader)?;
    let records = read_records(reader)?;
    let mut known = read_vector(reader)?;
    let Some(Reserved { header, is_partial, evicted, .. }) = Reserved::detach(&mut known) else {
        return Ok(None);
    };
    Ok(Some(Payload::Page(header, Page { call, place, from, records, known, evicted, is_partial })))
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

const VERSION: u8 = 1;

const PULL: u8 = 1;
const CHANGES: u8 = 2;
const PAGE: u8 = 3;
const FETCH: u8 = 4;
const FETCHED: u8 = 5;
