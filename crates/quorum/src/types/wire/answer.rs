//! The encoding of a replica's answer.

use std::time::Duration;

use bytes::{BufMut, BytesMut};
use quorate_clocks::hybrid::HybridStamp;
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::{Reader, ReaderExt};

use super::writer::Writer;
use crate::types::error::Refusal;
use crate::types::keyspace::Manner;
use crate::types::message::Answer;
use crate::types::record::put_ordinal;
use crate::types::version::Ordinal;

pub(super) fn encode<'a>(answer: &'a Answer, writer: &mut Writer<'a>) {
    match answer {
        Answer::Record(record) => {
            writer.head.put_u8(1);
            writer.optional(record.as_ref());
        }
        Answer::Digest(digest) => {
            writer.head.put_u8(2);
            writer.head.put_u128_le(*digest);
        }
        Answer::Tag(tag) => {
            writer.head.put_u8(3);
            put_ordinal(writer.head, *tag);
        }
        Answer::Done => writer.head.put_u8(4),
        Answer::Promised(accepted) => {
            writer.head.put_u8(5);
            writer.optional(accepted.as_ref());
        }
        Answer::Outbid(ballot) => {
            writer.head.put_u8(6);
            put_ordinal(writer.head, *ballot);
        }
        Answer::Later { stamp, held } => {
            writer.head.put_u8(8);
            writer.head.put_u64_le(stamp.as_u64());
            let nanos = u64::try_from(held.as_nanos()).unwrap_or(u64::MAX);
            writer.head.put_u64_le(nanos.min(CATCHING_UP - 1));
        }
        Answer::CatchingUp { later } => {
            writer.head.put_u8(8);
            writer.head.put_u64_le(later.map_or(0, HybridStamp::as_u64));
            writer.head.put_u64_le(if later.is_some() { CATCHING_UP } else { 0 });
        }
        Answer::Refused(refusal) => {
            writer.head.put_u8(7);
            put_refusal(*refusal, writer.head);
        }
    }
}

pub(super) fn decode(reader: &mut Reader) -> Result<Answer, WireError> {
    Ok(match reader.u8()? {
        1 => {
            let length = reader.optional_length()?;
            Answer::Record(reader.optional_bytes(length)?)
        }
        2 => Answer::Digest(reader.u128()?),
        3 => Answer::Tag(Ordinal::decode(reader)?),
        4 => Answer::Done,
        5 => {
            let length = reader.optional_length()?;
            Answer::Promised(reader.optional_bytes(length)?)
        }
        6 => Answer::Outbid(Ordinal::decode(reader)?),
        7 => Answer::Refused(decode_refusal(reader.u8()?, reader.u8()?)?),
        8 => match (reader.u64()?, reader.u64()?) {
            (0, 0) => Answer::CatchingUp { later: None },
            (stamp, CATCHING_UP) => Answer::CatchingUp { later: Some(HybridStamp::from_u64(stamp)) },
            (stamp, nanos) => {
                Answer::Later { stamp: HybridStamp::from_u64(stamp), held: Duration::from_nanos(nanos) }
            }
        },
        _ => return Err(WireError::Field("answer")),
    })
}

pub(crate) fn put_refusal(refusal: Refusal, out: &mut BytesMut) {
    let (reason, manner) = match refusal {
        Refusal::StaleView => (1, 0),
        Refusal::OwnerBehind => (2, 0),
        Refusal::StaleRoster => (3, 0),
        Refusal::Filling => (4, 0),
        Refusal::NotOwner => (5, 0),
        Refusal::Manner(manner) => (6, manner.to_u8()),
        Refusal::Keyspace => (7, 0),
        Refusal::Overloaded => (8, 0),
        Refusal::Drift => (9, 0),
        Refusal::TooLarge => (10, 0),
        Refusal::Malformed => (11, 0),
        Refusal::Damaged => (12, 0),
        Refusal::Context => (13, 0),
        Refusal::Changed => (14, 0),
        Refusal::Behind => (15, 0),
        Refusal::Restored => (16, 0),
    };
    out.put_u8(reason);
    out.put_u8(manner);
}

pub(crate) fn decode_refusal(reason: u8, manner: u8) -> Result<Refusal, WireError> {
    if reason != 6 && manner != 0 {
        return Err(WireError::Field("refusal"));
    }
    Ok(match reason {
        1 => Refusal::StaleView,
        2 => Refusal::OwnerBehind,
        3 => Refusal::StaleRoster,
        4 => Refusal::Filling,
        5 => Refusal::NotOwner,
        6 => Refusal::Manner(Manner::from_u8(manner).ok_or(WireError::Field("refusal"))?),
        7 => Refusal::Keyspace,
        8 => Refusal::Overloaded,
        9 => Refusal::Drift,
        10 => Refusal::TooLarge,
        11 => Refusal::Malformed,
        12 => Refusal::Damaged,
        13 => Refusal::Context,
        14 => Refusal::Changed,
        15 => Refusal::Behind,
        16 => Refusal::Restored,
        _ => return Err(WireError::Field("refusal")),
    })
}

/// A coordinator of the previous release accepts no new kind of answer, so [`Answer::CatchingUp`] travels as a
/// later value. With this age in nanoseconds, that coordinator writes again. A stored write has the timestamp
/// and the age zero, which it takes for an acknowledgement.
const CATCHING_UP: u64 = u64::MAX;
