use std::hash::BuildHasher;
use std::time::Duration;

use quorate_core::{StoreId, Time};
use quorate_storage::Key;
use quorate_storage::internal::keys::KeyHasher;

/// When last-writer values came here, so that it can be told how long one has been here at least. Keys share places: what
/// came last to a place counts for all of them.
#[derive(Clone, Debug)]
pub(super) struct Arrivals {
    places: Vec<Time>,
    hasher: KeyHasher,
}

impl Arrivals {
    /// What is stored was here when the node started.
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

/// With 10,000 writes a second, one in a hundred is taken to have come within the last 4 ms though it hasn't.
const PLACES: usize = 4096;
