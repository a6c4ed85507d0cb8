//! Wire format of the leaderless protocol. Version 1 is stable.
//!
//! Integers are little-endian. The header holds the version (1 byte), message kind (1), sender's store ID (16), view
//! epoch (8) and roster hash (8). The kind's fields follow, including the payload lengths. Payloads come last, so they
//! need no copying.
//!
//! The handshake and key listings travel as requests that 0.1.0 rejects, so a driver treats them like any message.
//!
//! Decoding rejects truncated input, trailing bytes and invalid fields. Lengths are checked against the input before
//! allocating.

mod answer;
mod ask;
mod body;
mod reader;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::{Outcome, StoreId};

pub(crate) use self::body::{put_roster, put_view, read_roster, read_view};
pub(crate) use self::reader::Reader;
use crate::message::{Epoch, Message};
use crate::record::{Record, SUFFIX_BYTES, Traits};

/// Why bytes could not be decoded. Drivers treat such a message as lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WireError {
    /// The input is truncated.
    #[error("cannot decode: the input is truncated")]
    Short,
    /// The input has trailing bytes.
    #[error("cannot decode: the input has trailing bytes")]
    Trailing,
    /// The format version is not supported.
    #[error("cannot decode: unsupported format version {0}")]
    Version(u8),
    /// The named field has an invalid value.
    #[error("cannot decode: invalid value in field `{0}`")]
    Field(&'static str),
}

impl WireError {
    /// Always [`Outcome::NotDone`].
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

/// Encodes a message as a head and the payloads that follow it, without copying them. Payloads of up to 1 KiB in total
/// are copied into the head, which is cheaper.
pub fn encode(message: &Message) -> (Bytes, Vec<Bytes>) {
    let mut writer = Writer { head: BytesMut::with_capacity(HEAD), payloads: Vec::new() };
    writer.head.put_u8(VERSION);
    writer.head.put_u8(body::kind(&message.body));
    writer.head.put_u128_le(message.store.get());
    writer.head.put_u64_le(message.epoch.view);
    writer.head.put_u64_le(message.epoch.roster);
    body::encode(&message.body, &mut writer);
    let Writer { mut head, payloads } = writer;
    let length: usize = payloads.iter().map(|payload| payload.len()).sum();
    if length > COPIED_MAX {
        return (head.freeze(), payloads.into_iter().cloned().collect());
    }
    head.reserve(length);
    payloads.iter().for_each(|payload| head.put_slice(payload));
    (head.freeze(), Vec::new())
}

/// Returns a digest of a stored record's version, for checking convergence from outside the cluster.
///
/// Converged replicas have equal digests, although their bytes can differ in local write times and Paxos promises. `None` is equivalent to no
/// record.
///
/// # Errors
///
/// Fails if the record is corrupt.
pub fn record_version(record: &Bytes) -> Result<Option<u128>, WireError> {
    // Without the key, only the record's own checksum can be verified.
    let suffix = if Record::check(record).is_ok() { 0 } else { SUFFIX_BYTES };
    let record = record.slice(..record.len().saturating_sub(suffix));
    Ok(Traits::of(Some(&Record::decode(&record)?), Some(&record)).version)
}

/// Encodes a message into one buffer.
pub fn encode_whole(message: &Message) -> Bytes {
    let (head, payloads) = encode(message);
    if payloads.is_empty() {
        return head;
    }
    let mut whole = BytesMut::from(head);
    payloads.iter().for_each(|payload| whole.put_slice(payload));
    whole.freeze()
}

/// Decodes a head followed by its payloads. The payloads are slices of `bytes`.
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
    let store = StoreId::new(reader.u128()?);
    let epoch = Epoch { view: reader.u64()?, roster: reader.u64()? };
    let body = body::decode(kind, &mut reader)?;
    reader.finish()?;
    Ok(Message { store, epoch, body })
}

/// Gathers the fields in the head, and byte strings behind it.
pub(crate) struct Writer<'a> {
    pub(crate) head: BytesMut,
    pub(crate) payloads: Vec<&'a Bytes>,
}

impl<'a> Writer<'a> {
    /// The length here, the bytes behind.
    pub(crate) fn bytes(&mut self, bytes: &'a Bytes) {
        self.head.put_u32_le(bytes.len() as u32);
        if !bytes.is_empty() {
            self.payloads.push(bytes);
        }
    }

    /// As [`bytes`](Self::bytes), with the greatest length for none.
    pub(crate) fn optional(&mut self, bytes: Option<&'a Bytes>) {
        match bytes {
            Some(bytes) => self.bytes(bytes),
            None => self.head.put_u32_le(NONE),
        }
    }
}

const VERSION: u8 = 1;
/// Up to so many bytes, byte strings are copied behind the head.
const COPIED_MAX: usize = 1024;
/// What the fields and a short value take.
const HEAD: usize = 256;
/// The length of a byte string that isn't there.
const NONE: u32 = u32::MAX;
