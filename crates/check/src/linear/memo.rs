use super::intern::{Seen, vec_bytes};

/// The cache of visited configurations (Lowe's memoization): dead ends, and those on the current path.
///
/// A mask records which optional operations are linearized, and a key records the rest. A configuration
/// subsumes another with the same key if its mask is a subset, because it allows every continuation that the
/// other does. So the smaller masks are kept.
#[derive(Clone, Debug)]
pub(super) struct Memo {
    keys: Seen,
    width: usize,
    /// For each key, the head of its linked list of masks.
    heads: Vec<u32>,
    masks: Vec<u64>,
    nexts: Vec<u32>,
}

impl Memo {
    /// Creates a memo for keys and masks of the given widths, in words.
    pub(super) fn new(key: usize, mask: usize) -> Self {
        Self { keys: Seen::new(key), width: mask, heads: Vec::new(), masks: Vec::new(), nexts: Vec::new() }
    }

    /// Adds a configuration unless a known one subsumes it. Also returns the number of masks compared.
    pub(super) fn insert(&mut self, key: &[u64], mask: &[u64]) -> (bool, u64) {
        if self.width == 0 {
            return (self.keys.insert(key), 0);
        }
        let (number, is_new) = self.keys.place(key);
        if is_new {
            self.heads.push(END);
        }
        let mut compared = 0;
        let mut at = self.heads[number];
        let mut larger = END;
        while at != END {
            compared += 1;
            let start = at as usize * self.width;
            let own = &self.masks[start..start + self.width];
            if own.iter().zip(mask).all(|(own, mask)| own & !mask == 0) {
                return (false, compared);
            }
            if larger == END && own.iter().zip(mask).all(|(own, mask)| mask & !own == 0) {
                larger = at;
            }
            at = self.nexts[at as usize];
        }
        if larger == END {
            self.nexts.push(self.heads[number]);
            self.heads[number] = self.nexts.len() as u32 - 1;
            self.masks.extend_from_slice(mask);
        } else {
            let start = larger as usize * self.width;
            self.masks[start..start + self.width].copy_from_slice(mask);
        }
        (true, compared)
    }

    pub(super) fn bytes(&self) -> usize {
        self.keys.bytes() + vec_bytes(&self.heads) + vec_bytes(&self.nexts) + vec_bytes(&self.masks)
    }
}

const END: u32 = u32::MAX;
