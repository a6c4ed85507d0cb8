use super::intern::{QuickMap, map_bytes, vec_bytes};

/// What is known of pairs of a state and a class. The first states have rows of their own, because most
/// histories have few; the others share a map.
pub(super) struct Table {
    classes: usize,
    rows: Vec<u32>,
    others: QuickMap<u64, u32>,
}

impl Table {
    pub(super) fn new(classes: usize) -> Self {
        Self { classes, rows: Vec::new(), others: QuickMap::default() }
    }

    pub(super) fn bytes(&self) -> usize {
        vec_bytes(&self.rows) + map_bytes(&self.others)
    }

    fn row(&self, state: u32) -> Option<usize> {
        let row = state as usize * self.classes;
        (row + self.classes <= ROWS_MAX).then_some(row)
    }

    #[inline]
    pub(super) fn read(&self, state: u32, class: u32) -> Option<u32> {
        match self.row(state) {
            Some(row) => self.rows.get(row + class as usize).copied().filter(|known| *known != UNASKED),
            None => self.others.get(&(u64::from(state) << 32 | u64::from(class))).copied(),
        }
    }

    #[inline]
    pub(super) fn write(&mut self, state: u32, class: u32, answer: u32) {
        if let Some(row) = self.row(state) {
            if self.rows.is_empty() {
                // Mostly each operation leads to a state of its own.
                self.rows = vec![UNASKED; (self.classes * (self.classes + 1)).min(ROWS_FIRST)];
            }
            if self.rows.len() < row + self.classes {
                self.rows.resize(row + self.classes, UNASKED);
            }
            self.rows[row + class as usize] = answer;
        } else {
            if self.others.len() >= OTHERS_MAX {
                self.others.clear();
            }
            self.others.insert(u64::from(state) << 32 | u64::from(class), answer);
        }
    }
}

const UNASKED: u32 = u32::MAX - 1;
/// Entries of the rows: a quarter of a mebibyte.
const ROWS_MAX: usize = 1 << 16;
/// Entries of the rows for which room is made at once.
const ROWS_FIRST: usize = 1 << 12;
/// Entries of the shared map before it is begun anew.
const OTHERS_MAX: usize = 3 << 19;
