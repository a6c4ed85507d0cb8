use std::hash::BuildHasher;
use std::time::Duration;

use quorate_core::{StoreId, Time};
use quorate_storage::Key;
use quorate_storage::internal::keys::KeyHasher;

/// Arrival times of last-writer-wins values, which give a lower bound on their age. Keys share slots, and a slot holds
/// its latest arrival.
#[derive(Clone, Debug)]
pub(super) struct Arrivals {
    places: Vec<Time>,
    hasher: KeyHasher,
}

impl Arrivals {
    /// Stored values count as having arrived at the node's start.
    pub(super) fn new(store: StoreId, now: Time) -> Self {
        Self { places: vec![now; PLACES], hasher: KeyHasher::new(store) }
    }

    pub(super) fn note(&mut self, key: &Key, now: Time) {
        let place = self.place(key);
        self.places[place] = now;
    }

    pub(super) fn held(&self, key: &Key, now: Time) -> Duration {
        now.since(self.places[self.place(key)])
    }

    fn place(&self, key: &Key) -> usize {
        self.hasher.hash_one(key) as usize % PLACES
    }
}

/// At 10,000 writes a second, 1% of keys falsely appear to have arrived within the last 4 ms.
const PLACES: usize = 4096;
