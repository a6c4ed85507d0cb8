use std::sync::Arc;

use super::cells::{Cell, Places};
use super::{Steps, Summary, Symbol};

/// One side's coded symbols in a session. It starts with a snapshot of the maintained ones. If those are too
/// few, it computes as many as the session can need, in a single pass over the items. With two passes, a
/// concurrent change would be in only some symbols, which could then not be decoded.
#[derive(Clone, Debug)]
pub(super) struct Series {
    cells: Arc<Vec<Cell>>,
    /// The number of symbols in use.
    len: usize,
    growing: Option<Growing>,
}

#[derive(Clone, Debug)]
struct Growing {
    cells: Vec<Cell>,
    /// The last item that was added.
    after: Option<Symbol>,
}

impl Series {
    /// Starts with a prefix of the maintained symbols.
    pub(super) fn kept<K>(ours: &Summary<K>, len: usize) -> Self {
        Self { cells: ours.cells.clone(), len: len.min(ours.cells.len()), growing: None }
    }

    /// The number of symbols, including those being computed.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The available symbols.
    pub(super) fn cells(&self) -> &[Cell] {
        &self.cells[..self.len.min(self.cells.len())]
    }

    pub(super) fn is_growing(&self) -> bool {
        self.growing.is_some()
    }

    /// Starts to recompute this many symbols.
    pub(super) fn grow(&mut self, len: usize) {
        self.cells = Arc::default();
        self.len = len;
        self.growing = Some(Growing { cells: Vec::with_capacity(len), after: None });
    }

    /// Continues the computation. Returns whether it is complete.
    pub(super) fn go_on<K>(&mut self, ours: &Summary<K>, steps: &mut Steps) -> bool {
        let Some(Growing { cells, after }) = &mut self.growing else { return true };
        while cells.len() < self.len {
            if !steps.are_left() {
                return false;
            }
            cells.resize(self.len.min(cells.len() + BLOCK), Cell::default());
            steps.take(BLOCK / 8);
        }
        for symbol in ours.listed(u64::MAX, *after) {
            if !steps.are_left() {
                return false;
            }
            for place in Places::of(symbol).take_while(|place| *place < self.len as u64) {
                cells[place as usize].toggle(symbol);
            }
            *after = Some(symbol);
            steps.take(Steps::ITEM);
        }
        self.cells = Arc::new(std::mem::take(cells));
        self.growing = None;
        true
    }
}

/// The number of symbols allocated at once.
const BLOCK: usize = 1024;
