//! Collects a message for sending, without copying its large payloads.

use bytes::{BufMut, Bytes, BytesMut};
use quorate_storage::internal::wire::NONE;

/// Gathers a message's fields in the head, and its payloads behind it.
pub(super) struct Writer<'a> {
    pub(super) head: &'a mut BytesMut,
    /// Most messages have at most a key and a record, which need no allocation.
    first: [Option<&'a Bytes>; 2],
    rest: Vec<&'a Bytes>,
    length: usize,
}

impl<'a> Writer<'a> {
    pub(super) fn new(head: &'a mut BytesMut) -> Self {
        Self { head, first: [None; 2], rest: Vec::new(), length: 0 }
    }

    /// Writes the length, and queues the payload.
    pub(super) fn bytes(&mut self, bytes: &'a Bytes) {
        self.head.put_u32_le(bytes.len() as u32);
        self.length += bytes.len();
        match &mut self.first {
            _ if bytes.is_empty() => {}
            [free @ None, _] | [_, free @ None] => *free = Some(bytes),
            _ => self.rest.push(bytes),
        }
    }

    pub(super) fn optional(&mut self, bytes: Option<&'a Bytes>) {
        match bytes {
            Some(bytes) => self.bytes(bytes),
            None => self.head.put_u32_le(NONE),
        }
    }

    /// Copies the payloads into the head if they are short, and otherwise returns them.
    pub(super) fn finish(self) -> Vec<Bytes> {
        let payloads = self.first.into_iter().flatten().chain(self.rest);
        if self.length > COPIED_MAX {
            return payloads.cloned().collect();
        }
        self.head.reserve(self.length);
        payloads.for_each(|payload| self.head.put_slice(payload));
        Vec::new()
    }
}

/// The limit on the total length of copied payloads.
const COPIED_MAX: usize = 1024;
