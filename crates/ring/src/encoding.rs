use xxhash_rust::xxh3::xxh3_64;

use crate::{Error, Node, PlacementId};

/// What an encoding or a digest is of: the second letter of its head.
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

/// The digest of a placement that follows from a number and the nodes with a weight, which are in the order of ids: the xxh3-64 of
/// what an encoding of these would begin with.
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

/// Writes a head, LEB128 numbers and a checksum.
pub(crate) struct Writer(Vec<u8>);

impl Writer {
    pub(crate) fn new(kind: Kind, placement: PlacementId) -> Self {
        let mut bytes = vec![b'Q', kind as u8, VERSION];
        bytes.extend(placement.code().to_le_bytes());
        Self(bytes)
    }

    pub(crate) fn number(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.0.push(number as u8 | 0x80);
            number >>= 7;
        }
        self.0.push(number as u8);
    }

    pub(crate) fn finish(mut self) -> Vec<u8> {
        let sum = xxh3_64(&self.0);
        self.0.extend(sum.to_le_bytes());
        self.0
    }
}

/// Reads what [`Writer`] wrote; the checksum is checked first.
pub(crate) struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    pub(crate) fn open(bytes: &'a [u8], kind: Kind) -> Result<(Self, PlacementId), Error> {
        let error = |offset, reason| Err(Error::Encoding { offset, reason });
        let Some((body, sum)) = bytes.split_last_chunk() else {
            return error(bytes.len(), "too short");
        };
        if xxh3_64(body) != u64::from_le_bytes(*sum) {
            return error(body.len(), "the checksum differs");
        }
        let Some(([magic, is, version, low, high], _)) = body.split_first_chunk() else {
            return error(body.len(), "too short");
        };
        if (*magic, *is) != (b'Q', kind as u8) {
            return error(0, "not an encoding of this type");
        }
        if *version != VERSION {
            return error(2, "a later version of the format");
        }
        match PlacementId::from_code(u16::from_le_bytes([*low, *high])) {
            Some(placement) => Ok((Self { bytes: body, at: 5 }, placement)),
            None => error(3, "a placement that this version does not know"),
        }
    }

    pub(crate) fn error(&self, reason: &'static str) -> Error {
        Error::Encoding { offset: self.at, reason }
    }

    pub(crate) fn number(&mut self) -> Result<u64, Error> {
        let mut number = 0u64;
        for shift in (0..64).step_by(7) {
            let byte = *self.bytes.get(self.at).ok_or_else(|| self.error("cut short"))?;
            let bits = u64::from(byte & 0x7f);
            if bits << shift >> shift != bits {
                return Err(self.error("a number beyond 64 bits"));
            }
            number |= bits << shift;
            self.at += 1;
            if byte < 0x80 {
                // One number has one form, so that equal contents have equal bytes.
                return if byte == 0 && shift > 0 { Err(self.error("a padded number")) } else { Ok(number) };
            }
        }
        Err(self.error("a number beyond 64 bits"))
    }

    pub(crate) fn number_u32(&mut self) -> Result<u32, Error> {
        let number = self.number()?;
        u32::try_from(number).map_err(|_| self.error("a number beyond 32 bits"))
    }

    /// How many items follow, of at least `bytes` each: never more than `max`, nor than the rest can hold.
    pub(crate) fn count(&mut self, bytes: usize, max: usize) -> Result<usize, Error> {
        let count = self.number()?;
        let rest = (self.bytes.len() - self.at) / bytes;
        match usize::try_from(count) {
            Ok(count) if count <= rest && count <= max => Ok(count),
            _ => Err(self.error("an item count exceeds the limit or the input")),
        }
    }

    pub(crate) fn finish(&self) -> Result<(), Error> {
        if self.at == self.bytes.len() { Ok(()) } else { Err(self.error("trailing bytes")) }
    }
}

const VERSION: u8 = 1;
