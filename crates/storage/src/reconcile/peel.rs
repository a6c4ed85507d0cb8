use std::collections::BTreeSet;

use super::cells::{Cell, Places};
use super::{ReconcileError, Steps, Symbol};

/// The peeling decoder: recovers the items that only one side has from the difference of two series of coded
/// symbols.
#[derive(Clone, Debug, Default)]
pub(super) struct Peel {
    /// The difference of both sides' symbols, followed by the peer's symbols that are not subtracted yet.
    cells: Vec<Cell>,
    differences: usize,
    /// Each decoded item, and the next coded symbol that it maps to.
    found: Vec<(Symbol, Places)>,
    /// How many of those were subtracted from all coded symbols.
    taken: usize,
    seen: BTreeSet<Symbol>,
    /// How many coded symbols were examined, and which must be examined again.
    looked: usize,
    touched: Vec<usize>,
}

impl Peel {
    /// The number of coded symbols received.
    pub(super) fn len(&self) -> usize {
        self.cells.len()
    }

    /// Adds the peer's next coded symbols.
    pub(super) fn extend(&mut self, theirs: &[Cell]) {
        self.cells.extend_from_slice(theirs);
        self.taken = 0;
    }

    /// Decodes against the same number of local symbols. Returns whether no work is left.
    pub(super) fn go_on(&mut self, ours: &[Cell], steps: &mut Steps) -> Result<bool, ReconcileError> {
        while self.differences < self.cells.len() {
            if !steps.are_left() {
                return Ok(false);
            }
            let block = self.differences..self.cells.len().min(self.differences + BLOCK);
            steps.take(block.len() / 8 + 1);
            self.differences = block.end;
            self.cells[block.clone()].iter_mut().zip(&ours[block]).for_each(|(cell, ours)| {
                *cell = cell.minus(*ours);
            });
        }
        while let Some((symbol, places)) = self.found.get_mut(self.taken) {
            if !steps.are_left() {
                return Ok(false);
            }
            let mut count = 1;
            take_away(&mut self.cells, *symbol, places, |_| count += 1);
            steps.take(count);
            self.taken += 1;
        }
        while steps.are_left() {
            let index = match self.touched.pop() {
                Some(index) => index,
                None if self.looked < self.cells.len() => {
                    self.looked += 1;
                    self.looked - 1
                }
                None => return Ok(true),
            };
            steps.take(1);
            let Some(symbol) = self.cells[index].single(index as u64) else { continue };
            if !self.seen.insert(symbol) {
                return Err(ReconcileError::Inconsistent);
            }
            steps.take(Steps::ITEM);
            let mut places = Places::of(symbol);
            take_away(&mut self.cells, symbol, &mut places, |place| self.touched.push(place));
            self.found.push((symbol, places));
            self.taken = self.found.len();
        }
        Ok(false)
    }

    /// Whether all differences are decoded. Each item maps to the first symbol, so that is empty exactly
    /// then.
    pub(super) fn is_whole(&self) -> bool {
        self.cells.first().is_some_and(|cell| cell.is_empty())
    }

    pub(super) fn found(self) -> BTreeSet<Symbol> {
        self.seen
    }
}

fn take_away(cells: &mut [Cell], symbol: Symbol, places: &mut Places, mut touched: impl FnMut(usize)) {
    while places.peek() < cells.len() as u64 {
        if let Some(place) = places.next() {
            cells[place as usize].toggle(symbol);
            touched(place as usize);
        }
    }
}

/// How many coded symbols are compared at once.
const BLOCK: usize = 1024;
