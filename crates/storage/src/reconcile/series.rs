use std::sync::Arc;

use super::cells::{Cell, Places};
use super::{Steps, Summary, Symbol};

/// The coded symbols of one side as a session sees them: at first those that are kept, as they were when it began. If they
/// are too few, as many as the session can need are worked out from all items, once: what changes between two times would
/// be in some of them only, and nothing could be told from those.
#[derive(Clone, Debug)]
pub(super) struct Series {
    cells: Arc<Vec<Cell>>,
    /// How many count.
    len: usize,
    growing: Option<Growing>,
}

#[derive(Clone, Debug)]
struct Growing {
    cells: Vec<Cell>,
    /// The last item that is in them.
    after: Option<Symbol>,
}

impl Series {
    /// The first of those that are kept.
    pub(super) fn kept<K>(ours: &Summary<K>, len: usize) -> Self {
        Self { cells: ours.cells.clone(), len: len.min(ours.cells.len()), growing: None }
    }

    /// How many there are, or will be.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Those that there are.
    pub(super) fn cells(&self) -> &[Cell] {
        &self.cells[..self.len.min(self.cells.len())]
    }

    pub(super) fn is_growing(&self) -> bool {
        self.growing.is_some()
    }

    /// Has so many worked out anew.
    pub(super) fn grow(&mut self, len: usize) {
        (self.cells, self.len) = (Arc::default(), len);
        self.growing = Some(Growing { cells: Vec::with_capacity(len), after: None });
    }

    /// Works on what is missing. Whether all are there.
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

/// How many are made room for at once.
const BLOCK: usize = 1024;
