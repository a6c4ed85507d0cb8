//! Parses the commands and options for expiry.

use std::cmp::Ordering;

use bytes::Bytes;

use super::command::{NOT_INTEGER, Parsed, exactly, write};
use super::table::{ErrorText, Request};
use crate::store::{Condition, Deadline, Expiry, Op, Previous, Query, Unit, integer, wall_clock};

/// SETEX and PSETEX.
pub(super) fn setex(args: Vec<Bytes>) -> Parsed {
    let [name, key, time, value] = exactly(args)?;
    let expiry = of_set(&lowercase(&name), &name, &time)?;
    write(Op::Set { key, value, condition: Condition::Always, previous: Previous::Keep, expiry })
}

/// EXPIRE, PEXPIRE, EXPIREAT and PEXPIREAT.
pub(super) fn expire(args: Vec<Bytes>) -> Parsed {
    let (mut nx, mut xx, mut gt, mut lt) = (false, false, false, false);
    for option in &args[3..] {
        match &option.to_ascii_lowercase()[..] {
            b"nx" => nx = true,
            b"xx" => xx = true,
            b"gt" => gt = true,
            b"lt" => lt = true,
            _ => {
                return Err(format!("ERR Unsupported option {:.128}", String::from_utf8_lossy(option)).into());
            }
        }
    }
    let condition = match (nx, xx) {
        (true, _) if xx || gt || lt => {
            return Err("ERR NX and XX, GT or LT options at the same time are not compatible".into());
        }
        (true, _) => Condition::Absent,
        (false, true) => Condition::Present,
        (false, false) => Condition::Always,
    };
    let order = match (gt, lt) {
        (true, true) => return Err("ERR GT and LT options at the same time are not compatible".into()),
        (true, false) => Some(Ordering::Greater),
        (false, true) => Some(Ordering::Less),
        (false, false) => None,
    };
    let time = integer(&args[2]).ok_or(NOT_INTEGER)?;
    let deadline = deadline(&args[0], time).ok_or_else(|| invalid_time(&lowercase(&args[0])))?;
    write(Op::Expire { key: args[1].clone(), deadline, condition, order })
}

pub(super) fn persist(args: Vec<Bytes>) -> Parsed {
    let [_, key] = exactly(args)?;
    write(Op::Persist(key))
}

/// TTL and PTTL.
pub(super) fn ttl(args: Vec<Bytes>) -> Parsed {
    let [name, key] = exactly(args)?;
    Ok(Request::Read(Query::TimeToLive(key, unit(&name))))
}

/// EXPIRETIME and PEXPIRETIME.
pub(super) fn expiretime(args: Vec<Bytes>) -> Parsed {
    let [name, key] = exactly(args)?;
    Ok(Request::Read(Query::ExpireTime(key, unit(&name))))
}

/// The expiry that `command` gives a new value. Unlike in EXPIRE, the time must be positive.
pub(super) fn of_set(command: &str, word: &[u8], time: &[u8]) -> Result<Expiry, ErrorText> {
    let time = integer(time).ok_or(NOT_INTEGER)?;
    deadline(word, time).filter(|_| time > 0).map(Expiry::Set).ok_or_else(|| invalid_time(command))
}

/// Interprets a time by the command or option that it follows: a name that ends in AT takes a Unix time.
/// Returns `None` if the deadline overflows.
fn deadline(word: &[u8], time: i64) -> Option<Deadline> {
    let millis = if unit(word) == Unit::Seconds { time.checked_mul(1000)? } else { time };
    if matches!(word, [.., b'a' | b'A', b't' | b'T']) {
        return Some(Deadline::At(millis));
    }
    millis.checked_add_unsigned(wall_clock()).map(|_| Deadline::After(millis))
}

/// The commands and options that count milliseconds begin with P.
fn unit(word: &[u8]) -> Unit {
    if matches!(word, [b'p' | b'P', ..]) { Unit::Milliseconds } else { Unit::Seconds }
}

fn lowercase(name: &[u8]) -> String {
    String::from_utf8_lossy(name).to_lowercase()
}

fn invalid_time(command: &str) -> ErrorText {
    format!("ERR invalid expire time in '{command}' command").into()
}
