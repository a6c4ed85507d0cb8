//! An indexed min-heap with update and removal.

/// A min-heap of keys, addressed by small unique IDs. Memory is reused.
#[derive(Clone, Debug)]
pub(crate) struct Heap<K> {
    items: Vec<(K, u32)>,
    /// Where each ID is in `items`.
    positions: Vec<u32>,
}

const ABSENT: u32 = u32::MAX;

impl<K: Ord + Copy> Heap<K> {
    pub(crate) const fn new() -> Self {
        Self { items: Vec::new(), positions: Vec::new() }
    }

    /// The smallest key and its ID.
    pub(crate) fn first(&self) -> Option<(K, u32)> {
        self.items.first().copied()
    }

    /// Inserts an ID, or changes its key.
    pub(crate) fn set(&mut self, id: u32, key: K) {
        let index = id as usize;
        if self.positions.len() <= index {
            self.positions.resize(index + 1, ABSENT);
        }
        let at = match self.positions[index] {
            ABSENT => {
                self.items.push((key, id));
                self.items.len() - 1
            }
            at => {
                self.items[at as usize].0 = key;
                at as usize
            }
        };
        self.positions[index] = at as u32;
        self.restore_order(at);
    }

    /// Removes an ID, if it is there.
    pub(crate) fn remove(&mut self, id: u32) {
        let Some(at) = self.positions.get_mut(id as usize) else { return };
        let at = std::mem::replace(at, ABSENT);
        if at == ABSENT {
            return;
        }
        let at = at as usize;
        self.items.swap_remove(at);
        if at < self.items.len() {
            self.positions[self.items[at].1 as usize] = at as u32;
            self.restore_order(at);
        }
    }

    /// Restores heap order from position `at`.
    fn restore_order(&mut self, mut at: usize) {
        while at > 0 && self.items[at] < self.items[(at - 1) / 2] {
            self.swap(at, (at - 1) / 2);
            at = (at - 1) / 2;
        }
        loop {
            let below = [2 * at + 1, 2 * at + 2].into_iter().filter(|below| *below < self.items.len());
            let Some(least) = below.min_by_key(|below| self.items[*below]) else { return };
            if self.items[at] <= self.items[least] {
                return;
            }
            self.swap(at, least);
            at = least;
        }
    }

    fn swap(&mut self, left: usize, right: usize) {
        self.items.swap(left, right);
        for at in [left, right] {
            self.positions[self.items[at].1 as usize] = at as u32;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        #[test]
        fn a_heap_has_the_least_of_a_map(steps in prop::collection::vec((0_u32..20, 0_u8..50, any::<bool>()), 1..300)) {
            let mut heap = Heap::new();
            let mut map = BTreeMap::new();
            for (id, key, put) in steps {
                if put {
                    heap.set(id, key);
                    map.insert(id, key);
                } else {
                    heap.remove(id);
                    map.remove(&id);
                }
                let least = map.iter().map(|(id, key)| (*key, *id)).min();
                prop_assert_eq!(heap.first(), least);
            }
        }
    }
}
