//! A precomputed cycle of smooth weighted round robin, which also serves as a table for weighted random
//! choice.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A cycle of indexes in which each appears in proportion to its weight, at even distances.
pub(crate) struct Schedule {
    turns: Box<[u32]>,
    cursor: AtomicU64,
}

impl Schedule {
    /// Builds the cycle for weights above zero, of which there is at least one.
    ///
    /// `start` must be random. A fixed start would favour the first turns if the weights change often, and
    /// would send the first requests of all processes to one backend.
    pub(crate) fn new(weights: &[u64], start: u32) -> Self {
        let counts = turn_counts(weights);
        // Indexes with the same count are staggered, so that their turns do not bunch together.
        let mut groups = BTreeMap::<u64, (u32, u32)>::new();
        counts.iter().for_each(|count| groups.entry(*count).or_default().1 += 1);
        let mut turns = Vec::new();
        for (index, count) in (0..).zip(counts) {
            let (rank, size) = groups.entry(count).or_default();
            let phase = (f64::from(*rank) + 0.5) / f64::from(*size);
            *rank += 1;
            turns.extend((0..count).map(|turn| ((turn as f64 + phase) / count as f64, index)));
        }
        turns.sort_by(|left, right| left.0.total_cmp(&right.0));
        Self { turns: turns.into_iter().map(|(_, index)| index).collect(), cursor: u64::from(start).into() }
    }

    #[inline]
    pub(crate) fn next(&self) -> usize {
        self.turns[(self.cursor.fetch_add(1, Relaxed) % self.turns.len() as u64) as usize] as usize
    }

    /// The indexes of two different random turns. With equal weights, the indexes differ too.
    #[inline]
    pub(crate) fn sample(&self, random: u64) -> [usize; 2] {
        let len = self.turns.len();
        let first = below(random as u32, len);
        let second = first + 1 + below((random >> 32) as u32, len - 1);
        [first, if second < len { second } else { second - len }].map(|turn| self.turns[turn] as usize)
    }
}

/// Maps a random number to `0..bound`.
#[inline]
pub(crate) fn below(random: u32, bound: usize) -> usize {
    ((u64::from(random) * bound as u64) >> 32) as usize
}

/// Each weight's turns per cycle: exact if the cycle fits in [`TURNS_MAX`], and otherwise rounded, to at
/// least one.
fn turn_counts(weights: &[u64]) -> Vec<u64> {
    let divisor = weights.iter().copied().fold(0, gcd);
    let total = weights.iter().sum::<u64>();
    let turns_max = TURNS_MAX.max(16 * weights.len() as u64);
    let unit = (divisor as f64).max(total as f64 / turns_max as f64);
    weights.iter().map(|weight| ((*weight as f64 / unit).round() as u64).max(1)).collect()
}

fn gcd(left: u64, right: u64) -> u64 {
    if right == 0 { left } else { gcd(right, left % right) }
}

const TURNS_MAX: u64 = 1 << 16;
