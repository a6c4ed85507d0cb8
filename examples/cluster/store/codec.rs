//! The layout of operations in the log.
//!
//! A batch is a version byte and then its operations, one after another, up to the end. An operation is a
//! kind byte and its fields; lengths and counts are `u32`, integers `i64`, all little-endian.
//!
//! | kind | operation | fields |
//! |---|---|---|
//! | 1 | set | flags (bits 0 and 1: condition; bit 2: return the previous value), key, value |
//! | 2 | set many | count, then key and value of each |
//! | 3 | delete | count, then the keys |
//! | 4 | add | key, delta |
//! | 5 | append | key, value |
//! | 6 | clear | |
//! | 7 | set, keeping the expiry | as for set |
//! | 8 | set with a deadline | as for set, then the deadline: 0 (after) or 1 (at), milliseconds |
//! | 9 | expire | key, deadline, condition, order (0: any, 1: earlier, 2: equal, 3: later) |
//! | 10 | persist | key |
//! | 11 | read | the query's kind and fields |
//! | 12 | reserve | bytes |
//! | 13 | sweep | |

use std::cmp::Ordering;

use bytes::{Buf, BufMut, Bytes};
use quorate_raft::state_machine::{Command, CommandError};

use super::{Batch, Condition, Deadline, Expiry, Op, Previous, Query, Unit};

impl Command for Batch {
    fn encode(&self) -> Result<Bytes, CommandError> {
        let len = self.0.iter().map(Op::encoded_len).sum::<usize>();
        // No length or count in it can then be beyond its 32 bits either.
        if u32::try_from(len).is_err() {
            return Err(CommandError(format!("a batch of {len} bytes is too large to encode")));
        }
        let mut out = Vec::with_capacity(BATCH_HEADER_BYTES + len);
        out.put_u8(VERSION);
        self.0.iter().for_each(|op| op.encode(&mut |bytes| out.put_slice(bytes)));
        Ok(out.into())
    }

    fn decode(mut bytes: Bytes) -> Result<Self, CommandError> {
        match take_u8(&mut bytes)? {
            VERSION => {}
            version => return Err(CommandError(format!("unknown batch version {version}"))),
        }
        // Most batches hold one operation.
        let mut ops = Vec::with_capacity(1);
        while !bytes.is_empty() {
            ops.push(Op::decode(&mut bytes)?);
        }
        Ok(Self(ops))
    }
}

impl Op {
    /// How many bytes it takes in the log.
    pub fn encoded_len(&self) -> usize {
        let mut len = 0;
        self.encode(&mut |bytes| len += bytes.len());
        len
    }

    fn encode(&self, put: &mut impl FnMut(&[u8])) {
        match self {
            Self::Set { key, value, condition, previous, expiry } => {
                let kind = match expiry {
                    Expiry::Never => SET,
                    Expiry::Keep => SET_KEEP,
                    Expiry::Set(_) => SET_DEADLINE,
                };
                let tell = if *previous == Previous::Tell { TELL } else { 0 };
                put(&[kind, code(&CONDITIONS, condition) | tell]);
                put_text(put, key);
                put_text(put, value);
                if let Expiry::Set(deadline) = expiry {
                    put_deadline(put, *deadline);
                }
            }
            Self::SetMany(pairs) => {
                put(&[SET_MANY]);
                put(&(pairs.len() as u32).to_le_bytes());
                for (key, value) in pairs {
                    put_text(put, key);
                    put_text(put, value);
                }
            }
            Self::Delete(keys) => put_keys(put, DELETE, keys),
            Self::Add { key, delta } => {
                put_key(put, &[ADD], key);
                put(&delta.to_le_bytes());
            }
            Self::Append { key, value } => {
                put_key(put, &[APPEND], key);
                put_text(put, value);
            }
            Self::Clear => put(&[CLEAR]),
            Self::Expire { key, deadline, condition, order } => {
                put_key(put, &[EXPIRE], key);
                put_deadline(put, *deadline);
                put(&[code(&CONDITIONS, condition), code(&ORDERS, order)]);
            }
            Self::Persist(key) => put_key(put, &[PERSIST], key),
            Self::Read(query) => {
                put(&[READ]);
                put_query(put, query);
            }
            Self::Reserve(bytes) => {
                put(&[RESERVE]);
                put(&bytes.to_le_bytes());
            }
            Self::Sweep => put(&[SWEEP]),
        }
    }

    fn decode(bytes: &mut Bytes) -> Result<Self, CommandError> {
        Ok(match take_u8(bytes)? {
            kind @ (SET | SET_KEEP | SET_DEADLINE) => {
                let flags = take_u8(bytes)?;
                let condition = choose(&CONDITIONS, flags & !TELL, "set condition")?;
                let previous = if flags & TELL == 0 { Previous::Keep } else { Previous::Tell };
                let (key, value) = (take_text(bytes)?, take_text(bytes)?);
                let expiry = match kind {
                    SET => Expiry::Never,
                    SET_KEEP => Expiry::Keep,
                    _ => Expiry::Set(take_deadline(bytes)?),
                };
                Self::Set { key, value, condition, previous, expiry }
            }
            SET_MANY => {
                let count = take_count(bytes, 8)?;
                let pairs = (0..count).map(|_| Ok((take_text(bytes)?, take_text(bytes)?)));
                Self::SetMany(pairs.collect::<Result<_, _>>()?)
            }
            DELETE => Self::Delete(take_keys(bytes)?),
            ADD => Self::Add { key: take_text(bytes)?, delta: take(bytes, 8)?.get_i64_le() },
            APPEND => Self::Append { key: take_text(bytes)?, value: take_text(bytes)? },
            CLEAR => Self::Clear,
            EXPIRE => Self::Expire {
                key: take_text(bytes)?,
                deadline: take_deadline(bytes)?,
                condition: choose(&CONDITIONS, take_u8(bytes)?, "expire condition")?,
                order: choose(&ORDERS, take_u8(bytes)?, "expire order")?,
            },
            PERSIST => Self::Persist(take_text(bytes)?),
            READ => Self::Read(take_query(bytes)?),
            RESERVE => Self::Reserve(take(bytes, 8)?.get_u64_le()),
            SWEEP => Self::Sweep,
            kind => return Err(CommandError(format!("unknown operation kind {kind}"))),
        })
    }
}

fn put_query(put: &mut impl FnMut(&[u8]), query: &Query) {
    match query {
        Query::Value(key) => put_key(put, &[1], key),
        Query::Values(keys) => put_keys(put, 2, keys),
        Query::Siblings(key) => put_key(put, &[3], key),
        Query::Present(keys) => put_keys(put, 4, keys),
        Query::Length(key) => put_key(put, &[5], key),
        Query::TimeToLive(key, unit) => put_key(put, &[6, code(&UNITS, unit)], key),
        Query::ExpireTime(key, unit) => put_key(put, &[7, code(&UNITS, unit)], key),
        Query::Count => put(&[8]),
        Query::Scan { cursor, count, pattern } => {
            put(&[9 + u8::from(pattern.is_some())]);
            put(&cursor.to_le_bytes());
            put(&(*count as u64).to_le_bytes());
            pattern.iter().for_each(|pattern| put_text(put, pattern));
        }
    }
}

fn take_query(bytes: &mut Bytes) -> Result<Query, CommandError> {
    Ok(match take_u8(bytes)? {
        1 => Query::Value(take_text(bytes)?),
        2 => Query::Values(take_keys(bytes)?),
        3 => Query::Siblings(take_text(bytes)?),
        4 => Query::Present(take_keys(bytes)?),
        5 => Query::Length(take_text(bytes)?),
        kind @ (6 | 7) => {
            let (unit, key) = (choose(&UNITS, take_u8(bytes)?, "time unit")?, take_text(bytes)?);
            if kind == 6 { Query::TimeToLive(key, unit) } else { Query::ExpireTime(key, unit) }
        }
        8 => Query::Count,
        kind @ (9 | 10) => Query::Scan {
            cursor: take(bytes, 8)?.get_u64_le(),
            count: usize::try_from(take(bytes, 8)?.get_u64_le()).unwrap_or(usize::MAX),
            pattern: (kind == 10).then(|| take_text(bytes)).transpose()?,
        },
        kind => return Err(CommandError(format!("unknown query kind {kind}"))),
    })
}

fn put_deadline(put: &mut impl FnMut(&[u8]), deadline: Deadline) {
    let (Deadline::After(millis) | Deadline::At(millis)) = deadline;
    put(&[u8::from(matches!(deadline, Deadline::At(_)))]);
    put(&millis.to_le_bytes());
}

fn take_deadline(bytes: &mut Bytes) -> Result<Deadline, CommandError> {
    let (kind, millis) = (take_u8(bytes)?, take(bytes, 8)?.get_i64_le());
    choose(&[Deadline::After(millis), Deadline::At(millis)], kind, "deadline kind")
}

fn put_keys(put: &mut impl FnMut(&[u8]), kind: u8, keys: &[Bytes]) {
    put(&[kind]);
    put(&(keys.len() as u32).to_le_bytes());
    keys.iter().for_each(|key| put_text(put, key));
}

fn take_keys(bytes: &mut Bytes) -> Result<Vec<Bytes>, CommandError> {
    (0..take_count(bytes, 4)?).map(|_| take_text(bytes)).collect()
}

fn put_key(put: &mut impl FnMut(&[u8]), head: &[u8], key: &[u8]) {
    put(head);
    put_text(put, key);
}

fn put_text(put: &mut impl FnMut(&[u8]), text: &[u8]) {
    put(&(text.len() as u32).to_le_bytes());
    put(text);
}

/// A value's code is its position in a table.
fn code<T: PartialEq>(table: &[T], value: &T) -> u8 {
    table.iter().position(|listed| listed == value).expect("the table lists every value") as u8
}

fn choose<T: Copy>(table: &[T], code: u8, what: &str) -> Result<T, CommandError> {
    table.get(usize::from(code)).copied().ok_or_else(|| CommandError(format!("unknown {what} {code}")))
}

fn take(bytes: &mut Bytes, len: usize) -> Result<Bytes, CommandError> {
    if bytes.len() < len {
        return Err(CommandError(format!("truncated batch: expected {len} bytes, found {}", bytes.len())));
    }
    Ok(bytes.split_to(len))
}

fn take_u8(bytes: &mut Bytes) -> Result<u8, CommandError> {
    Ok(take(bytes, 1)?.get_u8())
}

fn take_text(bytes: &mut Bytes) -> Result<Bytes, CommandError> {
    let len = take(bytes, 4)?.get_u32_le();
    take(bytes, len as usize)
}

// Reject a count that the remaining bytes cannot hold, before allocating for it.
fn take_count(bytes: &mut Bytes, least_each: usize) -> Result<usize, CommandError> {
    let count = take(bytes, 4)?.get_u32_le() as usize;
    if count > bytes.len() / least_each {
        return Err(CommandError(format!(
            "truncated batch: {count} items do not fit in {} bytes",
            bytes.len()
        )));
    }
    Ok(count)
}

/// The largest command of the log, in bytes: what every transport carries in one message, less its header.
pub const COMMAND_BYTES_MAX: usize = 1 << 20;
/// A batch's overhead in the log, in bytes.
pub const BATCH_HEADER_BYTES: usize = 1;

const VERSION: u8 = 1;
const SET: u8 = 1;
const SET_MANY: u8 = 2;
const DELETE: u8 = 3;
const ADD: u8 = 4;
const APPEND: u8 = 5;
const CLEAR: u8 = 6;
const SET_KEEP: u8 = 7;
const SET_DEADLINE: u8 = 8;
const EXPIRE: u8 = 9;
const PERSIST: u8 = 10;
const READ: u8 = 11;
const RESERVE: u8 = 12;
const SWEEP: u8 = 13;
const TELL: u8 = 4;
const CONDITIONS: [Condition; 3] = [Condition::Always, Condition::Absent, Condition::Present];
const ORDERS: [Option<Ordering>; 4] =
    [None, Some(Ordering::Less), Some(Ordering::Equal), Some(Ordering::Greater)];
const UNITS: [Unit; 2] = [Unit::Seconds, Unit::Milliseconds];
