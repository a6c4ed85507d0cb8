//! A SIMD sorting network for the lanes of eight lines at once.

use wide::{CmpEq, CmpGt, i16x8};

use super::LANES;

/// One row for each lane, and in each row the numbers of eight lines.
pub(super) type Rows = [i16x8; LANES];

/// The number of lines sorted at once.
pub(super) const LINES: usize = 8;

/// Sorts the sixteen numbers of each of eight lines without a branch, with Green's network of 60 comparators
/// (Knuth, The Art of Computer Programming, section 5.3.4).
#[inline]
pub(super) fn sort(mut rows: Rows) -> Rows {
    macro_rules! network {
        ($($low:literal $high:literal),*) => {
            $(
                let (low, high) = (rows[$low], rows[$high]);
                rows[$low] = low.min(high);
                rows[$high] = low.max(high);
            )*
        };
    }
    // Unrolled, because a loop would keep the rows in memory.
    #[rustfmt::skip]
    network![
        0 13, 1 12, 2 15, 3 14, 4 8, 5 6, 7 11, 9 10,
        0 5, 1 7, 2 9, 3 4, 6 13, 8 14, 10 15, 11 12,
        0 1, 2 3, 4 5, 6 8, 7 9, 10 11, 12 13, 14 15,
        0 2, 1 3, 4 10, 5 11, 6 7, 8 9, 12 14, 13 15,
        1 2, 3 12, 4 6, 5 7, 8 10, 9 11, 13 14,
        1 4, 2 6, 5 8, 7 10, 9 13, 11 14,
        2 4, 3 6, 9 12, 11 13,
        3 5, 6 8, 7 9, 10 12,
        3 4, 5 6, 7 8, 9 10, 11 12,
        6 7, 8 9
    ];
    rows
}

/// The lines in which two of the first `counts` sorted numbers differ only in the lower four bits.
#[inline]
pub(super) fn ties(rows: &Rows, counts: [i16; LINES]) -> [bool; LINES] {
    let counts = i16x8::new(counts);
    let mut ties = i16x8::splat(0);
    for (row, pair) in (1..).zip(rows.windows(2)) {
        let tie = ((pair[0] ^ pair[1]) & i16x8::splat(!15)).cmp_eq(i16x8::splat(0));
        ties |= tie & counts.cmp_gt(i16x8::splat(row));
    }
    ties.to_array().map(|tie| tie != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A network that sorts every sequence of zeros and ones sorts any input (Knuth, theorem Z).
    #[test]
    fn all_zeros_and_ones_are_sorted() {
        for first in (0..1u32 << LANES).step_by(LINES) {
            let bit = |lane, line| (first + line as u32) >> lane & 1;
            let row = |lane| i16x8::new(std::array::from_fn(|line| bit(lane, line) as i16));
            let rows = sort(std::array::from_fn(row)).map(i16x8::to_array);
            (0..LINES).for_each(|line| {
                let zeros = LANES - (first + line as u32).count_ones() as usize;
                assert!((0..LANES).all(|lane| rows[lane][line] == i16::from(lane >= zeros)));
            });
        }
    }

    #[test]
    fn ties_are_found_among_the_counted_numbers() {
        // Line 0 has a tie in rows 2 and 3, line 1 none, line 2 one that isn't counted.
        let mut rows: [[i16; LINES]; LANES] = std::array::from_fn(|row| [row as i16 * 16; LINES]);
        rows[3][0] = rows[2][0] + 1;
        rows[9][2] = rows[8][2] + 1;
        let ties = ties(&rows.map(i16x8::new), [16, 16, 9, 16, 0, 1, 2, 3]);
        assert_eq!(ties, [true, false, false, false, false, false, false, false]);
    }
}
