//! Walks the ring from a hash, and yields each node once.

use quorate_core::NodeId;

use super::Snapshot;
use super::lines::Cursor;
use crate::hash::KeyHash;

/// An iterator over distinct nodes in ring order. See [`Ring::walk`](crate::Ring::walk).
pub struct Walk<'a> {
    snapshot: &'a Snapshot,
    /// The next point, or `None` in an empty ring.
    at: Option<Cursor>,
    /// The points left before the walk has covered the ring.
    points: usize,
    /// The nodes not yet visited.
    nodes: usize,
    visited: Visited,
}

/// The visited slots. They start as a short list, because most walks end after a few nodes.
enum Visited {
    Few { slots: [u32; FEW], count: usize },
    Many(Vec<u64>),
}

impl<'a> Walk<'a> {
    pub(super) fn new(snapshot: &'a Snapshot, hash: KeyHash) -> Self {
        let points = snapshot.lines.len();
        let at = (points > 0).then(|| snapshot.lines.seek(hash.get()));
        Self {
            snapshot,
            at,
            points,
            nodes: snapshot.live,
            visited: Visited::Few { slots: [0; FEW], count: 0 },
        }
    }

    /// The slots of the remaining nodes.
    pub(crate) fn slots(mut self) -> impl Iterator<Item = usize> {
        std::iter::from_fn(move || self.next_slot())
    }

    fn next_slot(&mut self) -> Option<usize> {
        let lines = &self.snapshot.lines;
        while self.nodes > 0 && self.points > 0 {
            let at = self.at?;
            let slot = lines.slot_at(at);
            self.points -= 1;
            self.at = Some(lines.next(at));
            if self.visited.insert(slot as u32, self.snapshot.ids.len()) {
                self.nodes -= 1;
                return Some(slot);
            }
        }
        None
    }
}

impl Iterator for Walk<'_> {
    type Item = NodeId;

    fn next(&mut self) -> Option<NodeId> {
        let slot = self.next_slot()?;
        self.snapshot.ids.get(slot).copied()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.nodes, Some(self.nodes))
    }
}

impl ExactSizeIterator for Walk<'_> {}
impl std::iter::FusedIterator for Walk<'_> {}

impl Visited {
    /// Returns whether the slot is new.
    fn insert(&mut self, slot: u32, slots_max: usize) -> bool {
        match self {
            Self::Few { slots, count } => {
                if slots[..*count].contains(&slot) {
                    return false;
                }
                if *count < FEW {
                    slots[*count] = slot;
                    *count += 1;
                    return true;
                }
                let mut bits = vec![0u64; slots_max.div_ceil(64)];
                for visited in slots.iter().chain([&slot]) {
                    bits[*visited as usize / 64] |= 1 << (visited % 64);
                }
                *self = Self::Many(bits);
                true
            }
            Self::Many(bits) => {
                let word = slot as usize / 64;
                let bit = 1 << (slot % 64);
                let first = bits[word] & bit == 0;
                bits[word] |= bit;
                first
            }
        }
    }
}

/// The maximum number of slots to search linearly.
const FEW: usize = 16;
