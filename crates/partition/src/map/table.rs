//! A two-level B+ tree of partitions, ordered by start. Searches compare eight-byte integers instead of keys.

use std::cmp::Ordering;
use std::ops::Range;

use crate::Partition;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Entry {
    pub(super) partition: Partition,
    /// The map version that last changed the partition.
    pub(super) changed: u64,
}

#[derive(Clone)]
pub(super) struct Table(Level<Level<Entry>>);

impl Table {
    /// The entries are sorted, and the first starts at the empty position.
    pub(super) fn new(entries: Vec<Entry>) -> Self {
        let mut entries = entries.into_iter().peekable();
        let mut leaves = Vec::new();
        while entries.peek().is_some() {
            leaves.push(Level::new(entries.by_ref().take(LEAF_MAX / 2).collect()));
        }
        Self(Level::new(leaves))
    }

    /// The last entry that starts at or before `position`.
    #[inline]
    pub(super) fn find(&self, position: &[u8]) -> &Entry {
        let leaf = &self.0.items[self.0.find(position)];
        &leaf.items[leaf.find(position)]
    }

    /// The entries from `find(position)` on.
    pub(super) fn iter_from<'a>(&'a self, position: &[u8]) -> impl Iterator<Item = &'a Entry> + use<'a> {
        let (first, rest) = self.0.items[self.0.find(position)..].split_at(1);
        first[0].items[first[0].find(position)..].iter().chain(rest.iter().flat_map(|leaf| &leaf.items))
    }

    /// Inserts an entry, or replaces and returns the one with the same start.
    pub(super) fn insert(&mut self, entry: Entry) -> Option<Entry> {
        let number = self.0.find(entry.start());
        let leaf = &mut self.0.items[number];
        let index = leaf.find(entry.start());
        if leaf.items[index].start() == entry.start() {
            return Some(std::mem::replace(&mut leaf.items[index], entry));
        }
        leaf.items.insert(index + 1, entry);
        let upper = (leaf.items.len() > LEAF_MAX).then(|| leaf.items.split_off(LEAF_MAX / 2));
        leaf.reindex();
        if let Some(upper) = upper {
            self.0.items.insert(number + 1, Level::new(upper));
            self.0.reindex();
        }
        None
    }

    /// Removes the entry at `start`, which is not the first.
    pub(super) fn remove(&mut self, start: &[u8]) {
        let number = self.0.find(start);
        let leaf = &mut self.0.items[number];
        let index = leaf.find(start);
        leaf.items.remove(index);
        leaf.reindex();
        if leaf.items.is_empty() {
            self.0.items.remove(number);
        }
        if index == 0 {
            self.0.reindex();
        }
    }
}

trait Start {
    fn start(&self) -> &[u8];
}

impl Start for Entry {
    fn start(&self) -> &[u8] {
        self.partition.start()
    }
}

impl Start for Level<Entry> {
    fn start(&self) -> &[u8] {
        self.items[0].start()
    }
}

/// Sorted items. The first is not indexed, because a search arrives only with a position at or after its
/// start.
#[derive(Clone)]
struct Level<T> {
    items: Vec<T>,
    /// What the starts of the indexed items have in common.
    prefix: Vec<u8>,
    /// The next eight bytes of each of those starts.
    heads: Vec<u64>,
    /// If any heads are equal: those starts without the prefix, back to back, and the range of each.
    rests: Vec<u8>,
    spans: Vec<Range<usize>>,
}

impl<T: Start> Level<T> {
    fn new(items: Vec<T>) -> Self {
        let mut level =
            Self { items, prefix: Vec::new(), heads: Vec::new(), rests: Vec::new(), spans: Vec::new() };
        level.reindex();
        level
    }

    fn reindex(&mut self) {
        let indexed = self.items.get(1..).unwrap_or_default();
        let [first, last] = [indexed.first(), indexed.last()].map(|item| item.map_or(&[][..], T::start));
        self.prefix = first.iter().zip(last).take_while(|(a, b)| a == b).map(|(byte, _)| *byte).collect();
        self.heads = indexed.iter().map(|item| head(&item.start()[self.prefix.len()..])).collect();
        self.rests = Vec::new();
        self.spans = Vec::new();
        if self.heads.windows(2).any(|pair| pair[0] == pair[1]) {
            for item in indexed {
                let start = self.rests.len();
                self.rests.extend_from_slice(&item.start()[self.prefix.len()..]);
                self.spans.push(start..self.rests.len());
            }
        }
    }

    #[inline]
    fn find(&self, position: &[u8]) -> usize {
        let (prefix, rest) = position.split_at(self.prefix.len().min(position.len()));
        // Comparing empty slices would still call `memcmp`.
        match if self.prefix.is_empty() { Ordering::Equal } else { prefix.cmp(&self.prefix) } {
            Ordering::Less => return 0,
            Ordering::Greater => return self.heads.len(),
            Ordering::Equal => {}
        }
        let head = head(rest);
        let through = self.heads.partition_point(|other| *other <= head);
        if self.heads[..through].last() != Some(&head) {
            return through;
        }
        if self.spans.is_empty() {
            return through - usize::from(self.items[through].start() > position);
        }
        let below = self.heads[..through].partition_point(|other| *other < head);
        below + self.spans[below..through].partition_point(|span| self.rests[span.clone()] <= *rest)
    }
}

/// The first eight bytes, padded with zeros. Unequal heads are in the order of their keys.
#[inline]
fn head(bytes: &[u8]) -> u64 {
    match bytes.first_chunk() {
        Some(chunk) => u64::from_be_bytes(*chunk),
        None => bytes.iter().zip((0..8).rev()).map(|(byte, place)| u64::from(*byte) << (8 * place)).sum(),
    }
}

const LEAF_MAX: usize = 128;
