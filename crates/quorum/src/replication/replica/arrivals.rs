//! Bounds the age and the timestamp of a stored last-writer-wins value, without the wall clock and without
//! reading the record.

use std::hash::BuildHasher;
use std::time::Duration;

use quorate_clocks::hybrid::HybridStamp;
use quorate_core::{StoreId, Time};
use quorate_storage::Key;
use quorate_storage::internal::keys::KeyHasher;

/// The last-writer-wins values that this replica has stored. Keys share slots.
#[derive(Clone, Debug)]
pub(super) struct Arrivals {
    slots: Vec<Slot>,
    hasher: KeyHasher,
}

#[derive(Clone, Copy, Debug)]
struct Slot {
    latest_arrival: Time,
    highest_stamp: HybridStamp,
}

impl Arrivals {
    /// Stored values count as having arrived at the node's start, with the timestamp `stamp_bound`.
    pub(super) fn new(store: StoreId, now: Time, stamp_bound: HybridStamp) -> Self {
        let slot = Slot { latest_arrival: now, highest_stamp: stamp_bound };
        Self { slots: vec![slot; SLOTS], hasher: KeyHasher::new(store) }
    }

    pub(super) fn note(&mut self, key: &Key, now: Time, stamp: HybridStamp) {
        let position = self.position(key);
        let slot = &mut self.slots[position];
        *slot = Slot { latest_arrival: now, highest_stamp: slot.highest_stamp.max(stamp) };
    }

    /// Allows for values with this timestamp under any key.
    pub(super) fn raise_stamp_bounds(&mut self, stamp: HybridStamp) {
        for slot in &mut self.slots {
            slot.highest_stamp = slot.highest_stamp.max(stamp);
        }
    }

    /// A lower bound on how long the key's value has been stored here.
    pub(super) fn held(&self, key: &Key, now: Time) -> Duration {
        now.since(self.slots[self.position(key)].latest_arrival)
    }

    /// An upper bound on the timestamp of the key's value.
    pub(super) fn stamp_bound(&self, key: &Key) -> HybridStamp {
        self.slots[self.position(key)].highest_stamp
    }

    fn position(&self, key: &Key) -> usize {
        self.hasher.hash_one(key) as usize % SLOTS
    }
}

/// At 10,000 writes a second, 1% of keys falsely appear to have arrived within the last 4 ms.
const SLOTS: usize = 4096;
