//! An indexed min-heap with update and removal.

/// A min-heap of keys, addressed by small unique IDs. Memory is reused.
#[derive(Clone, Debug)]
pub(crate) struct Heap<K> {
    items: Vec<(K, u32)>,
    /// Where each name is in `items`.
    places: Vec<u32>,
}

const NOWHERE: u32 = u32::MAX;

impl<K: Ord + Copy> Heap<K> {
    pub(crate) const fn new() -> Self {
        Self { items: Vec::new(), places: Vec::new() }
    }

    /// The smallest key and its ID.
    pub(crate) fn first(&self) -> Option<(K, u32)> {
        self.items.first().copied()
    }

    /// Puts a name in, or changes its key.
    pub(crate) fn set(&mut self, name: u32, key: K) {
        let index = name as usize;
        if self.places.len() <= index {
            self.places.resize(index + 1, NOWHERE);
        }
        let at = match self.places[index] {
            NOWHERE => {
                self.items.push((key, name));
                self.items.len() - 1
            }
            at => {
                self.items[at as usize].0 = key;
                at as usize
            }
        };
        self.places[index] = at as u32;
        self.settle(at);
    }

    /// Takes a name out, if it is there.
    pub(crate) fn remove(&mut self, name: u32) {
        let Some(at) = self.places.get_mut(name as usize) else { return };
        let at = std::mem::replace(at, NOWHERE);
        if at == NOWHERE {
            return;
        }
        let at = at as usize;
        self.items.swap_remove(at);
        if at < self.items.len() {
            self.places[self.items[at].1 as usize] = at as u32;
            self.settle(at);
        }
    }

    /// Restores heap order from position `at`.
    fn settle(&mut self, mut at: usize) {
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
            self.places[self.items[at].1 as usize] = at as u32;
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
            for (name, key, put) in steps {
                if put {
                    heap.set(name, key);
                    map.insert(name, key);
                } else {
                    heap.remove(name);
                    map.remove(&name);
                }
                let least = map.iter().map(|(name, key)| (*key, *name)).min();
                prop_assert_eq!(heap.first(), least);
            }
        }
    }
}
