//! Converts between a position on the ring and its line and entry in the table.

use super::{BLOCK, Entry};
use crate::ring::SLOT_MASK;

/// The mapping from ring positions to lines.
#[derive(Clone, Copy)]
pub(super) struct Grid {
    pub(super) lines: usize,
    /// The inverse, modulo 2⁶⁴, of the odd part of the number of lines.
    inverse: u64,
}

impl Grid {
    pub(super) fn new(lines: usize) -> Self {
        let odd = (lines as u64) >> lines.max(1).trailing_zeros();
        // Newton's iteration: the start value has three correct low bits, and each step doubles them.
        let inverse =
            (0..5).fold(odd, |inverse, _| inverse.wrapping_mul(2u64.wrapping_sub(odd.wrapping_mul(inverse))));
        Self { lines, inverse }
    }

    /// A position's line, and its entry there for slot 0. Both are monotonic in the position.
    #[inline]
    pub(super) fn locate(self, hash: u64) -> (usize, Entry) {
        // 40 bits of position and at most 22 of lines: no overflow.
        let product = (hash >> SLOT_MASK.count_ones()) * self.lines as u64;
        ((product >> 40) as usize, (product << 24) as i64 ^ i64::MIN)
    }

    /// The packed point that has this entry in this line: position and slot.
    pub(super) fn point(self, line: usize, entry: Entry) -> u64 {
        let product = (line as u64) << 40 | (entry ^ i64::MIN) as u64 >> 24;
        // The product is a multiple of the number of lines, so that dividing it is multiplying by the
        // inverse.
        let position = (product >> self.lines.trailing_zeros()).wrapping_mul(self.inverse);
        position << 24 | entry as u64 & SLOT_MASK
    }

    /// The index of the line's first half.
    #[inline]
    pub(super) fn first_half(line: usize) -> usize {
        line + (line & !(BLOCK - 1))
    }

    /// The index of the line's second half.
    pub(super) fn second_half(self, line: usize) -> usize {
        let begin = line & !(BLOCK - 1);
        Self::first_half(line) + BLOCK.min(self.lines - begin)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn points_are_recovered_from_their_entries() {
        for lines in (1..300).chain([1 << 12, 18_817, 3_947_578]) {
            let grid = Grid::new(lines);
            for step in 0..1_000u64 {
                let point = step.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ (u64::MAX * (step % 2));
                let (line, entry) = grid.locate(point);
                assert!(line < lines);
                assert_eq!(grid.point(line, entry | (point & SLOT_MASK) as i64), point, "{lines} lines");
            }
        }
    }
}
