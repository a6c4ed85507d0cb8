//! The framing that all encodings and digests share: a header, LEB128 numbers and a checksum.

use quorate_core::internal::write_varint;
use quorate_core::wire;
use xxhash_rust::xxh3::xxh3_64;

use crate::hash::PlacementId;
use crate::{Error, Node};

/// The type of an encoding or a digest: the second letter of its header.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Ring = b'R' as isize,
    Slots = b'S' as isize,
    Anchor = b'A' as isize,
    Diff = b'D' as isize,
    Rendezvous = b'H' as isize,
    Maglev = b'M' as isize,
    Jump = b'J' as isize,
}

/// The digest of a placement that is determined by one parameter and its weighted nodes, in ID order. It is
/// the xxh3-64 of their encoding.
pub(crate) fn digest(
    kind: Kind,
    placement: PlacementId,
    number: u32,
    nodes: impl Iterator<Item = Node>,
) -> u64 {
    let live: Vec<Node> = nodes.filter(|node| node.weight > 0).collect();
    let mut writer = Writer::new(kind, placement);
    writer.number(u64::from(number));
    writer.nodes(live.into_iter());
    xxh3_64(&writer.0)
}

/// Writes a header, LEB128 numbers and a checksum.
pub(crate) struct Writer(Vec<u8>);

impl Writer {
    pub(crate) fn new(kind: Kind, placement: PlacementId) -> Self {
        let mut bytes = vec![b'Q', kind as u8, VERSION];
        bytes.extend(placement.code().to_le_bytes());
        Self(bytes)
    }

    pub(crate) fn number(&mut self, number: u64) {
        write_varint(number, |byte| self.0.push(byte));
    }

    pub(crate) fn finish(mut self) -> Vec<u8> {
        let sum = xxh3_64(&self.0);
        self.0.extend(sum.to_le_bytes());
        self.0
    }
}

/// Reads what [`Writer`] wrote; the checksum is checked first.
pub(crate) struct Reader<'a>(wire::Reader<&'a [u8]>);

impl<'a> Reader<'a> {
    pub(crate) fn open(bytes: &'a [u8], kind: Kind) -> Result<(Self, PlacementId), Error> {
        let error = |offset, reason| Err(Error::Encoding { offset, reason });
        let Some((body, sum)) = bytes.split_last_chunk() else {
            return error(bytes.len(), "too short");
        };
        if xxh3_64(body) != u64::from_le_bytes(*sum) {
            return error(body.len(), "the checksum differs");
        }
        let mut input = wire::Reader::new(body);
        let Ok([magic, letter, version, low, high]) = input.array() else {
            return error(body.len(), "too short");
        };
        if magic != b'Q' || letter != kind as u8 {
            return error(0, "not an encoding of this type");
        }
        if version != VERSION {
            return error(2, "a later version of the format");
        }
        match PlacementId::from_code(u16::from_le_bytes([low, high])) {
            Some(placement) => Ok((Self(input), placement)),
            None => error(3, "a placement that this version does not know"),
        }
    }

    pub(crate) fn error(&self, reason: &'static str) -> Error {
        Error::Encoding { offset: self.0.offset(), reason }
    }

    pub(crate) fn number(&mut self) -> Result<u64, Error> {
        let start = self.0.offset();
        // The offset of an overflow is that of the tenth byte if that byte holds the excess bits.
        let has_excess_bits = self.0.unread().get(9).is_some_and(|byte| byte & 0x7f > 1);
        self.0.varint().map_err(|error| match error {
            wire::Error::VarintOverflow => {
                let offset = start + if has_excess_bits { 9 } else { 10 };
                Error::Encoding { offset, reason: "a number beyond 64 bits" }
            }
            wire::Error::VarintPadded => self.error("a padded number"),
            _ => self.error("cut short"),
        })
    }

    pub(crate) fn number_u32(&mut self) -> Result<u32, Error> {
        let number = self.number()?;
        u32::try_from(number).map_err(|_| self.error("a number beyond 32 bits"))
    }

    /// Reads a count of items of at least `bytes` each. Fails if it exceeds `max` or the remaining input.
    pub(crate) fn count(&mut self, bytes: usize, max: usize) -> Result<usize, Error> {
        let count = self.number()?;
        match usize::try_from(count) {
            Ok(count) if count <= max && self.0.room_for(count, bytes).is_ok() => Ok(count),
            _ => Err(self.error("an item count exceeds the limit or the input")),
        }
    }

    pub(crate) fn finish(&self) -> Result<(), Error> {
        self.0.finish().map_err(|_| self.error("trailing bytes"))
    }
}

const VERSION: u8 = 1;
