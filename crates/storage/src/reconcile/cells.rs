use quorate_core::internal::splitmix;

use super::item::Symbol;

/// A coded symbol: the sum of the items that map to it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Cell {
    pub(super) sum: u64,
    pub(super) check: u32,
}

impl Cell {
    /// Adds or removes an item, which are the same operation.
    pub(super) fn toggle(&mut self, symbol: Symbol) {
        self.sum ^= symbol.0;
        self.check ^= symbol.check();
    }

    pub(super) fn minus(self, other: Self) -> Self {
        Self { sum: self.sum ^ other.sum, check: self.check ^ other.check }
    }

    pub(super) fn is_empty(self) -> bool {
        self == Self::default()
    }

    /// The item, if the cell at `index` holds just one; wrong with a probability below 2^-32.
    pub(super) fn single(self, index: u64) -> Option<Symbol> {
        let symbol = Symbol(self.sum);
        let alone = !self.is_empty() && symbol.check() == self.check;
        (alone && Places::of(symbol).find(|place| *place >= index) == Some(index)).then_some(symbol)
    }
}

/// The endless, increasing indexes of the coded symbols that an item maps to: 0, and then each i with a
/// probability of 1/(1 + i/2) (section 4.2 of the paper).
#[derive(Clone, Copy, Debug)]
pub(super) struct Places {
    next: u64,
    state: u64,
}

impl Places {
    pub(super) fn of(symbol: Symbol) -> Self {
        Self { next: 0, state: splitmix(symbol.0 ^ STREAM) }
    }

    pub(super) fn peek(&self) -> u64 {
        self.next
    }
}

impl Iterator for Places {
    type Item = u64;

    fn next(&mut self) -> Option<u64> {
        let place = self.next;
        self.state = self.state.wrapping_add(GOLDEN);
        // A 53-bit number in (0, 1]. Only square roots and divisions follow, which give identical results on
        // all machines.
        let unit = ((splitmix(self.state) >> 11) + 1) as f64 / (1_u64 << 53) as f64;
        let gap = (place as f64 + 1.5) * (1.0 / unit.sqrt() - 1.0);
        self.next = place.saturating_add((gap.ceil() as u64).max(1));
        Some(place)
    }
}

const STREAM: u64 = 0x5851_f42d_4c95_7f2d;
const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;
