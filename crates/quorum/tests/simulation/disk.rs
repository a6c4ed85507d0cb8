//! A disk with records, metadata and hints.

use std::collections::VecDeque;

use quorate_core::{Rng, StoreId};
use quorate_storage::io::WriteId;
use quorate_storage::{MemoryStorage, Recovered, StateName, Write};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::cluster::Disk as Contents;

/// A disk. A crash keeps the synced batches and a prefix of the unsynced ones.
#[derive(Clone, Debug)]
pub(crate) struct Disk {
    pub(crate) store: StoreId,
    pub(crate) durable: Contents,
    pub(crate) seen: Contents,
    pub(crate) writes: VecDeque<(WriteId, Vec<Write>)>,
    /// Each hint is durable at once.
    pub(crate) hints: MemoryStorage,
}

impl Disk {
    pub(crate) fn new(rng: &mut Rng) -> Self {
        let store = StoreId::new(u128::from(rng.next_u64()) << 64 | u128::from(rng.next_u64()));
        let (durable, seen) = (Contents::default(), Contents::default());
        Self { store, durable, seen, writes: VecDeque::new(), hints: MemoryStorage::new(store) }
    }

    /// Loses all but some of the first unsynced batches.
    pub(crate) fn crash(&mut self, rng: &mut Rng) {
        let kept = rng.index(self.writes.len() + 1);
        for (_, batch) in std::mem::take(&mut self.writes).into_iter().take(kept) {
            self.durable.apply(&batch);
        }
        self.seen = self.durable.clone();
    }

    /// What a snapshot of the volume would hold.
    pub(crate) fn copy(&self) -> Self {
        let hints = self.hints.clone();
        let (durable, seen) = (self.durable.clone(), self.durable.clone());
        Self { store: self.store, durable, seen, writes: VecDeque::new(), hints }
    }

    /// What `restore` makes of a backup of this disk: new storage, with an entry that names the original.
    pub(crate) fn restored(&self, rng: &mut Rng) -> Self {
        let original = self.store.get().to_le_bytes();
        let checksum = xxh3_64_with_seed(&original, RESTORED.0.into()).to_le_bytes();
        let mut disk = Self { store: Self::new(rng).store, ..self.copy() };
        disk.durable.states.insert(RESTORED, [&original[..], &[2], &checksum[..4]].concat().into());
        disk
    }

    /// Whether it was restored and no node has run on it yet.
    pub(crate) fn is_restored(&self) -> bool {
        self.durable.states.get(&RESTORED).is_some_and(|entry| !entry.is_empty())
    }

    pub(crate) fn recovered(&self) -> Recovered {
        Recovered { store: self.store, states: self.durable.states.clone().into_iter().collect() }
    }
}

const RESTORED: StateName = StateName(0xff01);
