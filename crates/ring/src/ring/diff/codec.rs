//! The encoding of a [`Diff`].

use std::collections::BTreeSet;

use quorate_core::NodeId;

use super::{Diff, Moved, SLOT_MASK};
use crate::Error;
use crate::encoding::{Kind, Reader, Writer};
use crate::hash::{KeyHash, PlacementId};

impl Diff {
    /// Encodes the diff in about 12 bytes per range. Sending both rings is smaller, if the receiver can build
    /// them.
    ///
    /// Uses the framing of [`Ring::encode`](crate::Ring::encode) with the magic `QD`. The body holds both
    /// epochs, the delta-coded node IDs and the range count. Each range has its gap from the previous one,
    /// its width, and the indices of its old and new owners (from 1, with 0 for none). Gap and width are
    /// rotated right by 24 bits, which are zero at virtual node boundaries.
    pub fn encode(&self) -> Vec<u8> {
        let all = self.moves.iter().flat_map(|moved| [moved.from, moved.to]).flatten();
        let ids: Vec<NodeId> = all.collect::<BTreeSet<_>>().into_iter().collect();
        let number = |node: Option<NodeId>| {
            node.and_then(|node| ids.binary_search(&node).ok()).map_or(0, |at| at as u64 + 1)
        };
        let mut writer = Writer::new(Kind::Diff, PlacementId::V1);
        writer.number(self.from_epoch);
        writer.number(self.to_epoch);
        writer.ids(&ids);
        writer.number(self.moves.len() as u64);
        let mut next = 0u64;
        for moved in &self.moves {
            let past_end = moved.end.get().wrapping_add(1);
            writer.number(moved.start.get().wrapping_sub(next).rotate_right(SLOT_MASK.count_ones()));
            writer.number(past_end.wrapping_sub(moved.start.get()).rotate_right(SLOT_MASK.count_ones()));
            writer.number(number(moved.from));
            writer.number(number(moved.to));
            next = past_end;
        }
        writer.finish()
    }

    /// Decodes the output of [`encode`](Self::encode), using at most 12 bytes of memory per input byte.
    ///
    /// # Errors
    ///
    /// [`Error::Encoding`] for invalid input, including unsorted or overlapping ranges.
    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        let (mut reader, _) = Reader::open(bytes, Kind::Diff)?;
        let from_epoch = reader.number()?;
        let to_epoch = reader.number()?;
        let ids = reader.ids()?;
        let count = reader.count(4, usize::MAX)?;
        let mut moves = Vec::with_capacity(count);
        let mut next = 0u128;
        for _ in 0..count {
            let start = next + u128::from(reader.number()?.rotate_left(SLOT_MASK.count_ones()));
            // Zero encodes the full width of 2⁶⁴.
            let width = match reader.number()?.rotate_left(SLOT_MASK.count_ones()) {
                0 => 1 << 64,
                width => u128::from(width),
            };
            next = start + width;
            let (Ok(start), Ok(end)) = (u64::try_from(start), u64::try_from(next - 1)) else {
                return Err(reader.error("a range beyond the last hash"));
            };
            let mut node = || match reader.number()? {
                0 => Ok(None),
                number if number <= ids.len() as u64 => Ok(Some(ids[number as usize - 1])),
                _ => Err(reader.error("node index out of range")),
            };
            let from = node()?;
            let to = node()?;
            moves.push(Moved { start: KeyHash::new(start), end: KeyHash::new(end), from, to });
        }
        reader.finish()?;
        Ok(Self { from_epoch, to_epoch, moves })
    }
}
