use quorate_core::internal::splitmix;

use super::cells::Cell;

/// Estimates the number of differences from four bits for each of a few coded symbols.
///
/// With d differences, the symbol of index i is equal on both sides with a probability of about exp(-2d/i).
/// The share of equal symbols at increasing indexes therefore gives d.
pub(super) struct Probe;

/// The number of symbols sampled per level.
const EACH: usize = 56;
/// The index of the lowest level.
const FIRST: usize = 128;

impl Probe {
    /// The indexes to sample among `symbols`: some below the last, some below half of that, and so on.
    fn places(symbols: usize) -> impl Iterator<Item = usize> {
        let levels = (0..usize::BITS).map(move |level| symbols >> level).take_while(|end| *end >= FIRST);
        levels.flat_map(|end| end - EACH..end)
    }

    /// Four bits of each sampled symbol, packed two to a byte.
    pub(super) fn marks(cells: &[Cell]) -> Vec<u8> {
        let marks: Vec<u8> = Self::places(cells.len()).map(|place| mark(cells[place])).collect();
        marks.chunks_exact(2).map(|pair| pair[0] | pair[1] << 4).collect()
    }

    /// Whether the length of the marks matches the number of symbols.
    pub(super) fn fits(symbols: usize, marks: usize) -> bool {
        Self::places(symbols).count() == 2 * marks
    }

    /// The maximum-likelihood number of differences, within about 10% and at least one. `None` if there are
    /// too many for this number of symbols.
    pub(super) fn estimate(ours: &[Cell], theirs: &[u8], symbols: usize) -> Option<u64> {
        // Counts the equal symbols per level. A level's indexes are so close that one represents them all.
        let mut levels: Vec<(f64, f64, f64)> = Vec::new();
        let theirs = theirs.iter().flat_map(|pair| [pair & 15, pair >> 4]);
        for (at, (place, mark_there)) in Self::places(symbols).zip(theirs).enumerate() {
            if at % EACH == 0 {
                levels.push(((place + EACH / 2) as f64, 0.0, 0.0));
            }
            if let (Some(level), Some(cell)) = (levels.last_mut(), ours.get(place)) {
                if mark(*cell) == mark_there { level.1 += 1.0 } else { level.2 += 1.0 }
            }
        }
        let likelihood = |differences: f64| -> f64 {
            let one = |(index, equal, unequal): &(f64, f64, f64)| {
                let empty = libm::exp(-2.0 * differences / (index + 2.0));
                let share = empty + (1.0 - empty) / 16.0;
                equal * libm::log(share) + unequal * libm::log((1.0 - share).max(1e-300))
            };
            levels.iter().map(one).sum()
        };
        // Tries all sizes in steps of 5%.
        let sizes = std::iter::successors(Some(1.0), |size| Some(size * 1.05))
            .take_while(|size| *size < 2.0 * symbols as f64);
        let likeliest = sizes
            .map(|size| (size, likelihood(size)))
            .fold((1.0, f64::NEG_INFINITY), |best, size| if size.1 > best.1 { size } else { best });
        (likeliest.0 < 0.75 * symbols as f64).then_some(likeliest.0.ceil() as u64)
    }
}

fn mark(cell: Cell) -> u8 {
    (splitmix(cell.sum ^ u64::from(cell.check).rotate_left(20)) >> 60) as u8
}
