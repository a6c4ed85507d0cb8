use quorate_core::NodeId;

use super::Snapshot;
use super::lines::Place;
use crate::KeyHash;

/// An iterator over distinct nodes in ring order. See [`Ring::walk`](crate::Ring::walk).
pub struct Walk<'a> {
    snapshot: &'a Snapshot,
    /// Which point comes next; none in a ring without points.
    at: Option<Place>,
    /// How many points are left before the walk has come round.
    points: usize,
    /// How many nodes are left to be met.
    nodes: usize,
    met: Met,
}

/// The slots that were met: a short list first, because most walks end after a few nodes.
enum Met {
    Few { slots: [u32; FEW], count: usize },
    Many(Vec<u64>),
}

impl<'a> Walk<'a> {
    pub(super) fn new(snapshot: &'a Snapshot, hash: KeyHash) -> Self {
        let points = snapshot.lines.len();
        let at = (points > 0).then(|| snapshot.lines.seek(hash.get()));
        Self { snapshot, at, points, nodes: snapshot.live, met: Met::Few { slots: [0; FEW], count: 0 } }
    }

    /// The slots of the nodes that come.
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
            if self.met.insert(slot as u32, self.snapshot.ids.len()) {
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

impl Met {
    /// Whether the slot is met for the first time.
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
                for met in slots.iter().chain([&slot]) {
                    bits[*met as usize / 64] |= 1 << (met % 64);
                }
                *self = Self::Many(bits);
                true
            }
            Self::Many(bits) => {
                let (word, bit) = (slot as usize / 64, 1 << (slot % 64));
                let first = bits[word] & bit == 0;
                bits[word] |= bit;
                first
            }
        }
    }
}

/// Up to as many slots are compared one by one.
const FEW: usize = 16;
