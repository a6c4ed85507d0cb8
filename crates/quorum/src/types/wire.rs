//! The wire format of a [`Message`]. Version 1 is stable.
//!
//! Integers are little-endian. The header holds the version (1 byte), message kind (1), sender's store ID
//! (16), view epoch (8) and roster hash (8). The kind's fields follow, including the payload lengths.
//! Payloads come last, so they need no copying. A body without a kind of its own is [`carried`] by a write.
//!
//! Decoding rejects truncated input, trailing bytes and invalid fields. Lengths are checked against the input
//! before allocating.

mod answer;
mod ask;
mod body;
pub(crate) mod carried;
#[cfg(test)]
pub(crate) mod frozen;
#[cfg(test)]
mod tests;
mod writer;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::StoreId;
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;

#[cfg(feature = "driver")]
pub(crate) use self::answer::{decode_refusal, put_refusal};
use self::writer::Writer;
use crate::types::message::{Epoch, Message};

impl Message {
    /// Encodes the message into one buffer.
    pub fn encode(&self) -> Bytes {
        let (head, payloads) = self.encode_parts();
        if payloads.is_empty() {
            return head;
        }
        let mut whole = BytesMut::from(head);
        payloads.iter().for_each(|payload| whole.put_slice(payload));
        whole.freeze()
    }

    /// Encodes the message as a head and the payloads that follow it, for a vectored write. Payloads of up to 1 KiB
    /// in total are copied into the head, which is cheaper. Longer ones are not copied.
    pub fn encode_parts(&self) -> (Bytes, Vec<Bytes>) {
        let mut head = BytesMut::with_capacity(HEAD);
        let payloads = encode_into(self, &mut head);
        (head.freeze(), payloads)
    }

    /// Decodes a message. Its keys and records are slices of `bytes`.
    ///
    /// # Errors
    ///
    /// Fails unless `bytes` is exactly one valid message. Treat that message as lost.
    pub fn decode(bytes: Bytes) -> Result<Self, WireError> {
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
        Ok(Self { store, epoch, body: carried::unwrap(body)? })
    }
}

/// Encodes messages in a reused buffer, so that a head takes one allocation of its exact size.
#[cfg(feature = "driver")]
#[derive(Default)]
pub(crate) struct Encoder(BytesMut);

#[cfg(feature = "driver")]
impl Encoder {
    /// Gives the same result as [`Message::encode_parts`].
    pub(crate) fn encode(&mut self, message: &Message) -> (Bytes, Vec<Bytes>) {
        self.0.clear();
        let payloads = encode_into(message, &mut self.0);
        (Bytes::copy_from_slice(&self.0), payloads)
    }
}

/// Appends the head, and returns the payloads that are too long to copy.
fn encode_into(message: &Message, head: &mut BytesMut) -> Vec<Bytes> {
    let carrier = carried::wrap(&message.body);
    let body = carrier.as_ref().unwrap_or(&message.body);
    let mut writer = Writer::new(head);
    writer.head.put_u8(VERSION);
    writer.head.put_u8(body::kind(body));
    writer.head.put_u128_le(message.store.get());
    writer.head.put_u64_le(message.epoch.view);
    writer.head.put_u64_le(message.epoch.roster);
    body::encode(body, &mut writer);
    writer.finish()
}

const VERSION: u8 = 1;
/// Room for the fields and a short value.
const HEAD: usize = 256;
