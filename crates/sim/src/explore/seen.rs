/// A set of 64-bit hashes. Open addressing in one allocation stores a hundred million keys in eight bytes
/// each.
pub(super) struct Seen {
    slots: Vec<u64>,
    count: usize,
}

impl Seen {
    pub(super) fn new() -> Self {
        Self { slots: vec![EMPTY; 1 << 16], count: 0 }
    }

    /// Adds a hash. Returns false if it was already present.
    pub(super) fn insert(&mut self, hash: u64) -> bool {
        // Zero marks a free slot.
        let hash = hash.max(1);
        // Grow at a load factor of 3/4, above which probe sequences get long.
        if (self.count + 1) * 4 > self.slots.len() * 3 {
            self.grow();
        }
        let added = Self::put(&mut self.slots, hash);
        self.count += usize::from(added);
        added
    }

    pub(super) fn len(&self) -> usize {
        self.count
    }

    fn put(slots: &mut [u64], hash: u64) -> bool {
        // The table's size is not a power of two, so the index comes from the high bits. The hash is well
        // mixed.
        let mut place = ((u128::from(hash) * slots.len() as u128) >> 64) as usize;
        loop {
            match slots[place] {
                EMPTY => {
                    slots[place] = hash;
                    return true;
                }
                known if known == hash => return false,
                _ => place = if place + 1 == slots.len() { 0 } else { place + 1 },
            }
        }
    }

    fn grow(&mut self) {
        // Grow by only half, because both tables must fit in memory together.
        let mut larger = vec![EMPTY; self.slots.len() + self.slots.len() / 2];
        for hash in self.slots.iter().filter(|hash| **hash != EMPTY) {
            Self::put(&mut larger, *hash);
        }
        self.slots = larger;
    }
}

const EMPTY: u64 = 0;
