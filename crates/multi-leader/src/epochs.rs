//! Per-start identifiers, which make a restart on an older copy of the storage safe.
//!
//! A site cannot tell such a restart from a normal one, so each start begins an epoch with a new ID. The ID
//! is the origin of the site's writes, so no version number is reused. It also marks the checkpoints given to
//! peers, so the site recognizes one that refers to changes it has lost.

use quorate_core::{BootId, StoreId};
use xxhash_rust::xxh3::xxh3_64;

use super::place::Place;

/// The current epoch and the most recent earlier ones.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Epochs {
    pub(crate) current: StoreId,
    /// Each ID with the last change of its epoch that this storage holds, oldest first.
    pub(crate) past: Vec<(StoreId, u64)>,
}

impl Epochs {
    /// Ends the current epoch at change `last` and begins the next.
    pub(crate) fn begin(&mut self, store: StoreId, boot: BootId, last: u64) {
        self.past.push((self.current, last));
        self.past.drain(..self.past.len().saturating_sub(PAST_MAX));
        self.current = mix(store, xxh3_64(&boot.get().to_le_bytes()));
    }

    /// Returns the [`Place::store`] of a checkpoint that is issued when the newest change is `last`.
    ///
    /// The position alone is not enough: a peer may have passed a key's old position after a lost change
    /// moved it.
    pub(crate) fn mark(&self, last: u64) -> StoreId {
        mix(self.current, last)
    }

    /// Returns the mark of a provisional checkpoint: one that has passed a withheld record, and so must go
    /// back to `resume` later. [`holds`](Self::holds) rejects it.
    pub(crate) fn provisional_mark(&self, resume: u64) -> StoreId {
        mix(self.current, PROVISIONAL | resume)
    }

    /// Returns the position to go back to, if the checkpoint is provisional and from this epoch.
    pub(crate) fn resume_position(&self, place: &Place) -> Option<u64> {
        let resume = ((place.store.get() ^ self.current.get()) as u64 & !PROBE) ^ PROVISIONAL;
        (store_tag(place.store) == store_tag(self.current) && resume <= place.position).then_some(resume)
    }

    /// Whether this storage, whose newest change is `last`, holds all changes made before the checkpoint was
    /// issued.
    pub(crate) fn holds(&self, place: &Place, last: u64) -> bool {
        [(self.current, last)].iter().chain(self.past.iter().rev()).any(|(epoch, last)| {
            let issued_at = (place.store.get() ^ epoch.get()) as u64 & !PROBE;
            store_tag(place.store) == store_tag(*epoch) && issued_at.max(place.position) <= *last
        })
    }
}

/// Returns an equivalent mark by which a peer's next pull can be recognized. Marks are opaque to peers.
pub(crate) fn probe_mark(mark: StoreId) -> StoreId {
    mix(mark, PROBE)
}

/// Returns 64 bits that a store ID shares with its epoch IDs and marks.
pub(crate) fn store_tag(id: StoreId) -> u64 {
    (id.get() >> 64) as u64 ^ id.get() as u64
}

fn mix(id: StoreId, bits: u64) -> StoreId {
    StoreId::new(id.get() ^ (u128::from(bits) << 64 | u128::from(bits)))
}

const PROBE: u64 = 1 << 63;
const PROVISIONAL: u64 = 1 << 62;
/// A peer that misses more restarts reads the change index from the beginning.
const PAST_MAX: usize = 64;
