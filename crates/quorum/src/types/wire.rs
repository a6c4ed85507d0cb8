//! For custom drivers: the wire format of the leaderless protocol. Version 1 is stable.
//!
//! Integers are little-endian. The header holds the version (1 byte), message kind (1), sender's store ID
//! (16), view epoch (8) and roster hash (8). The kind's fields follow, including the payload lengths.
//! Payloads come last, so they need no copying.
//!
//! Payloads that later releases added, such as the handshake, are encoded as messages of this format too, so
//! a driver treats them like any other.
//!
//! Decoding rejects truncated input, trailing bytes and invalid fields. Lengths are checked against the input
//! before allocating.

mod answer;
mod ask;
mod body;
#[cfg(test)]
pub(crate) mod frozen;
mod writer;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::{NodeId, StoreId};
pub use quorate_storage::error::WireError;
use quorate_storage::internal::wire::{NONE, Reader, ReaderExt};
use quorate_storage::{Key, KeyspaceId};

#[cfg(feature = "driver")]
pub(crate) use self::answer::{decode_refusal, put_refusal};
pub(crate) use self::body::{put_roster, put_view, read_roster, read_view};
use self::writer::Writer;
use crate::types::message::{Epoch, Message};
use crate::types::record::{Record, SUFFIX_BYTES, Traits};

/// Encodes a message as a head and the payloads that follow it, without copying them. Payloads of up to 1 KiB
/// in total are copied into the head, which is cheaper.
pub fn encode(message: &Message) -> (Bytes, Vec<Bytes>) {
    let mut head = BytesMut::with_capacity(HEAD);
    let payloads = encode_into(message, &mut head);
    (head.freeze(), payloads)
}

/// Encodes messages in a reused buffer, so that a head takes one allocation of its exact size.
#[cfg(feature = "driver")]
#[derive(Default)]
pub(crate) struct Encoder(BytesMut);

#[cfg(feature = "driver")]
impl Encoder {
    /// Gives the same result as [`encode`].
    pub(crate) fn encode(&mut self, message: &Message) -> (Bytes, Vec<Bytes>) {
        self.0.clear();
        let payloads = encode_into(message, &mut self.0);
        (Bytes::copy_from_slice(&self.0), payloads)
    }
}

/// Appends the head, and returns the payloads that are too long to copy.
fn encode_into(message: &Message, head: &mut BytesMut) -> Vec<Bytes> {
    let mut writer = Writer::new(head);
    writer.head.put_u8(VERSION);
    writer.head.put_u8(body::kind(&message.body));
    writer.head.put_u128_le(message.store.get());
    writer.head.put_u64_le(message.epoch.view);
    writer.head.put_u64_le(message.epoch.roster);
    body::encode(&message.body, &mut writer);
    writer.finish()
}

/// Returns a digest of a stored record's version, for checking convergence from outside the cluster.
///
/// Converged replicas have equal digests, although their bytes can differ in local write times and Paxos
/// promises. `None` is equivalent to no record.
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

pub(crate) fn put_optional<T>(out: &mut BytesMut, value: Option<T>, put: impl FnOnce(T, &mut BytesMut)) {
    out.put_u8(value.is_some().into());
    if let Some(value) = value {
        put(value, out);
    }
}

pub(crate) fn put_list<T>(
    out: &mut BytesMut,
    items: impl IntoIterator<Item = T, IntoIter: ExactSizeIterator>,
    put: impl Fn(T, &mut BytesMut),
) {
    let items = items.into_iter();
    out.put_u32_le(items.len() as u32);
    items.for_each(|item| put(item, out));
}

pub(crate) fn put_bytes(bytes: &Bytes, out: &mut BytesMut) {
    out.put_u32_le(bytes.len() as u32);
    out.put_slice(bytes);
}

pub(crate) fn read_bytes(reader: &mut Reader) -> Result<Bytes, WireError> {
    reader.length().and_then(|length| reader.bytes(length))
}

pub(crate) fn put_key(key: &Key, out: &mut BytesMut) {
    out.put_u32_le(key.keyspace.get());
    put_bytes(&key.bytes, out);
}

pub(crate) fn read_key(reader: &mut Reader) -> Result<Key, WireError> {
    Ok(Key::new(KeyspaceId::new(reader.u32()?), read_bytes(reader)?))
}

pub(crate) fn put_nodes(out: &mut BytesMut, nodes: &[NodeId]) {
    put_list(out, nodes, |node, out| out.put_u64_le(node.get()));
}

pub(crate) fn read_nodes(reader: &mut Reader) -> Result<Vec<NodeId>, WireError> {
    reader.list(|reader| reader.u64().map(NodeId::new))
}

const VERSION: u8 = 1;
/// Room for the fields and a short value.
const HEAD: usize = 256;
