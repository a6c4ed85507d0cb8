use std::hash::Hasher;

use quorate_core::Fingerprint;

/// A global state: interned nodes and history, used crashes and offers, and sorted pending items.
///
/// The flat layout `nodes…, history, crashes, offers, items…` keeps a large frontier in one allocation.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct State {
    words: Vec<u32>,
    nodes: usize,
}

/// A pending message or task with its remaining deliveries, summed over equal items. IDs stay below 2²⁷,
/// because memory runs out long before.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Item(u32);

impl Item {
    pub(super) fn new(what: u32, left: u32) -> Self {
        Self(what << LEFT_BITS | left)
    }

    pub(super) fn what(self) -> u32 {
        self.0 >> LEFT_BITS
    }

    pub(super) fn left(self) -> u32 {
        self.0 & ((1 << LEFT_BITS) - 1)
    }
}

impl State {
    pub(super) fn new(nodes: &[u32], history: u32) -> Self {
        let words = nodes.iter().copied().chain([history, 0, 0]).collect();
        Self { words, nodes: nodes.len() }
    }

    pub(super) fn read(&mut self, words: &[u32], nodes: usize) {
        self.words.clear();
        self.words.extend_from_slice(words);
        self.nodes = nodes;
    }

    pub(super) fn words(&self) -> &[u32] {
        &self.words
    }

    pub(super) fn nodes(&self) -> &[u32] {
        &self.words[..self.nodes]
    }

    pub(super) fn set_node(&mut self, slot: usize, node: u32) {
        self.words[slot] = node;
    }

    pub(super) fn history(&self) -> u32 {
        self.words[self.nodes]
    }

    pub(super) fn set_history(&mut self, history: u32) {
        self.words[self.nodes] = history;
    }

    pub(super) fn crashes(&self) -> u32 {
        self.words[self.nodes + 1]
    }

    pub(super) fn count_crash(&mut self) {
        self.words[self.nodes + 1] += 1;
    }

    pub(super) fn is_taken(&self, offer: usize) -> bool {
        self.words[self.nodes + 2] >> offer & 1 == 1
    }

    pub(super) fn take_offer(&mut self, offer: usize) {
        self.words[self.nodes + 2] |= 1 << offer;
    }

    pub(super) fn items(&self) -> impl Iterator<Item = Item> + '_ {
        self.words[self.nodes + FIXED..].iter().map(|word| Item(*word))
    }

    /// Adds a pending item. Returns false if the delivery count saturates, which makes the search incomplete.
    pub(super) fn put(&mut self, item: Item) -> bool {
        let first = self.nodes + FIXED;
        match self.words[first..].binary_search_by_key(&item.what(), |word| Item(*word).what()) {
            Ok(place) => {
                let known = Item(self.words[first + place]).left();
                let any = known == ANY || item.left() == ANY;
                let left = if any { ANY } else { (known + item.left()).min(ANY - 1) };
                self.words[first + place] = Item::new(item.what(), left).0;
                any || known + item.left() < ANY
            }
            Err(place) => {
                self.words.insert(first + place, item.0);
                true
            }
        }
    }

    /// Whether `what` is pending with unlimited deliveries.
    pub(super) fn holds_any(&self, what: u32) -> bool {
        self.words[self.nodes + FIXED..].binary_search(&Item::new(what, ANY).0).is_ok()
    }

    /// Uses up one delivery.
    pub(super) fn use_up(&mut self, item: Item) {
        let first = self.nodes + FIXED;
        if let Ok(place) = self.words[first..].binary_search(&item.0) {
            if item.left() == ANY {
                return;
            }
            if item.left() > 1 {
                self.words[first + place] = Item::new(item.what(), item.left() - 1).0;
            } else {
                self.words.remove(first + place);
            }
        }
    }

    /// Keeps only the pending items that the predicate accepts.
    pub(super) fn retain(&mut self, keep: impl Fn(u32) -> bool) {
        let first = self.nodes + FIXED;
        let mut place = first;
        for at in first..self.words.len() {
            let word = self.words[at];
            if keep(Item(word).what()) {
                self.words[place] = word;
                place += 1;
            }
        }
        self.words.truncate(place);
    }

    pub(super) fn hash(&self) -> u64 {
        let mut hash = Fingerprint::default();
        let mut pairs = self.words.chunks_exact(2);
        for pair in &mut pairs {
            hash.write_u64(u64::from(pair[0]) << 32 | u64::from(pair[1]));
        }
        hash.write_u64(pairs.remainder().first().map_or(u64::MAX, |word| u64::from(*word)));
        hash.finish()
    }
}

/// The delivery count that means unlimited.
pub(super) const ANY: u32 = 31;
/// History, crashes and offers.
const FIXED: usize = 3;
const LEFT_BITS: u32 = 5;
