use super::intern::{FastMap, map_bytes, vec_bytes};

/// A cache keyed by state and class. The first states have dense rows, because most histories have few
/// states. The others share a hash map.
pub(super) struct Table {
    classes: usize,
    rows: Vec<u32>,
    others: FastMap<u64, u32>,
}

impl Table {
    pub(super) fn new(classes: usize) -> Self {
        Self { classes, rows: Vec::new(), others: FastMap::default() }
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
            Some(row) => self.rows.get(row + class as usize).copied().filter(|known| *known != UNCACHED),
            None => self.others.get(&(u64::from(state) << 32 | u64::from(class))).copied(),
        }
    }

    #[inline]
    pub(super) fn write(&mut self, state: u32, class: u32, result: u32) {
        if let Some(row) = self.row(state) {
            if self.rows.is_empty() {
                // Expect about one new state per class.
                self.rows = vec![UNCACHED; (self.classes * (self.classes + 1)).min(ROWS_CAPACITY)];
            }
            if self.rows.len() < row + self.classes {
                self.rows.resize(row + self.classes, UNCACHED);
            }
            self.rows[row + class as usize] = result;
        } else {
            if self.others.len() >= OTHERS_MAX {
                self.others.clear();
            }
            self.others.insert(u64::from(state) << 32 | u64::from(class), result);
        }
    }
}

const UNCACHED: u32 = u32::MAX - 1;
/// The maximum number of entries in the dense rows: 256 KiB.
const ROWS_MAX: usize = 1 << 16;
/// The maximum number of entries to preallocate for the dense rows.
const ROWS_CAPACITY: usize = 1 << 12;
/// The hash map is cleared when it reaches this many entries.
const OTHERS_MAX: usize = 3 << 19;
