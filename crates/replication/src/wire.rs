//! Messages in bytes: a hand-written layout, fixed from version 1 on.
//!
//! All numbers are little-endian. A message begins with its version (1 byte), its kind (1), the sender's store (16), its
//! view's epoch (8) and its roster's hash (8); then come the fields of its kind, with the lengths of all byte strings among
//! them, and last the byte strings themselves, one after another, so that values are sent and received without a copy.
//! Decoding is exact: a message that is too short, too long or has a value that can't be is refused, and no claim of a
//! length allocates more than what has arrived.

mod answer;
mod ask;
mod body;
mod reader;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::{Outcome, StoreId};

pub(crate) use self::body::{put_roster, put_view, read_roster, read_view};
pub(crate) use self::reader::Reader;
use crate::message::{Epoch, Message};
use crate::record::{Record, Traits};

/// Bytes that can't be decoded. A message of such is dropped, like one that was lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WireError {
    /// They end before they should.
    #[error("cut short")]
    Short,
    /// There are bytes after their end.
    #[error("bytes after the end")]
    Trailing,
    /// They are of a version of the layout that is not known here.
    #[error("layout version {0}")]
    Version(u8),
    /// A field has a value that it can't have.
    #[error("an impossible {0}")]
    Field(&'static str),
}

impl WireError {
    /// Not done: what can't be decoded has no effect.
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

/// Encodes a message: its head, and the byte strings that follow it, which are not copied. A short message is all in the
/// head: to copy a kilobyte costs less than to send it in pieces.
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

/// What tells a record in a node's [`Storage`](crate::Storage) from other versions of it, to compare replicas from outside: owners
/// that have converged have the same. Their bytes may differ, in what acceptors have promised. `None` is as good as no record.
///
/// # Errors
///
/// If it is damaged.
pub fn record_version(record: &Bytes) -> Result<Option<u128>, WireError> {
    Ok(Traits::of(Some(&Record::decode(record)?), Some(record)).version)
}

/// Encodes a message into one piece.
pub fn encode_whole(message: &Message) -> Bytes {
    let (head, payloads) = encode(message);
    if payloads.is_empty() {
        return head;
    }
    let mut whole = BytesMut::from(head);
    payloads.iter().for_each(|payload| whole.put_slice(payload));
    whole.freeze()
}

/// Decodes a message from the bytes of its head and byte strings, one after another. Byte strings are slices of `bytes`.
///
/// # Errors
///
/// If they are not a whole message and nothing else.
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
