//! Reads what the simulations check from an encoded message, whose type is opaque.

use std::ops::Range;

use bytes::Buf;
use quorate_multi_leader::protocol::Message;

pub(super) const PULL: u8 = 1;
pub(super) const CHANGES: u8 = 2;
pub(super) const PAGE: u8 = 3;
const FETCHED: u8 = 5;

pub(super) struct Sent {
    pub(super) kind: u8,
    pub(super) call: u64,
    pub(super) records: Vec<SentRecord>,
}

pub(super) struct SentRecord {
    pub(super) key: Vec<u8>,
    /// The total length of its values.
    pub(super) value_bytes: usize,
    /// Where it is in the message.
    span: Range<usize>,
}

impl Sent {
    pub(super) fn of(message: &Message) -> Self {
        let bytes = message.encode();
        let input = &mut &bytes[1..];
        let kind = input.get_u8();
        let call = input.get_u64_le();
        match kind {
            CHANGES => {
                skip_place(input);
                input.advance(8);
            }
            PAGE => {
                skip_place(input);
                string(input);
            }
            FETCHED => {}
            _ => return Self { kind, call, records: Vec::new() },
        }
        let mut records = Vec::new();
        for _ in 0..input.get_u32_le() {
            let start = bytes.len() - input.len();
            let key = string(input).to_vec();
            // The context.
            string(input);
            let mut value_bytes = 0;
            for _ in 0..input.get_u16_le() {
                // The dot and the timestamp.
                input.advance(32);
                value_bytes += string(input).len();
            }
            records.push(SentRecord { key, value_bytes, span: start..bytes.len() - input.len() });
        }
        Self { kind, call, records }
    }
}

/// Removes all records but the first from a batch of changes.
pub(super) fn truncate_changes(message: &mut Message) {
    let sent = Sent::of(message);
    if let (CHANGES, [first, .., last]) = (sent.kind, &sent.records[..]) {
        let bytes = message.encode();
        let start = &bytes[..first.span.start - 4];
        let parts = [start, &1_u32.to_le_bytes(), &bytes[first.span.clone()], &bytes[last.span.end..]];
        *message = Message::decode(parts.concat().into()).expect("a batch of changes");
    }
}

fn skip_place(input: &mut &[u8]) {
    input.advance(16);
    for _ in 0..input.get_u16_le() {
        let prefix_bytes = input.get_u16_le();
        input.advance(prefix_bytes.into());
    }
    input.advance(8);
    if input.get_u8() == 1 {
        string(input);
    }
}

/// Reads a byte string. One that is absent is empty.
fn string<'a>(input: &mut &'a [u8]) -> &'a [u8] {
    let length = input.get_u32_le();
    let (string, rest) = input.split_at(if length == u32::MAX { 0 } else { length as usize });
    *input = rest;
    string
}
