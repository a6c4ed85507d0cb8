//! Tells how long this replica has held a last-writer-wins value, without relying on the wall clock.

use std::hash::BuildHasher;
use std::time::Duration;

use quorate_core::{StoreId, Time};
use quorate_storage::Key;
use quorate_storage::internal::keys::KeyHasher;

/// Arrival times of last-writer-wins values, which give a lower bound on their age. Keys share slots, and a
/// slot holds its latest arrival.
#[derive(Clone, Debug)]
pub(super) struct Arrivals {
    slots: Vec<Time>,
    hasher: KeyHasher,
}

impl Arrivals {
    /// Stored values count as having arrived at the node's start.
    pub(super) fn new(store: StoreId, now: Time) -> Self {
        Self { slots: vec![now; SLOTS], hasher: KeyHasher::new(store) }
    }

    pub(super) fn note(&mut self, key: &Key, now: Time) {
        let slot = self.slot(key);
        self.slots[slot] = now;
    }

    /// A lower bound on how long the key's value has been stored here.
    pub(super) fn held(&self, key: &Key, now: Time) -> Duration {
        now.since(self.slots[self.slot(key)])
    }

    fn slot(&self, key: &Key) -> usize {
        self.hasher.hash_one(key) as usize % SLOTS
    }
}

/// At 10,000 writes a second, 1% of keys falsely appear to have arrived within the last 4 ms.
const SLOTS: usize = 4096;
