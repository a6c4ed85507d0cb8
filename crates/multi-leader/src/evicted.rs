//! What a site knows about the deletes whose tombstones are gone.

use quorate_clocks::VersionVector;

/// The deletes that this site has applied but has no tombstone for.
#[derive(Clone, Debug, Default)]
pub(crate) struct Evicted {
    /// Covers all of them.
    pub(crate) all: VersionVector,
    /// Covers those learned in a resynchronization. They were never in the change index, so a peer that lacks
    /// them must resynchronize too, whatever its position.
    pub(crate) unlisted: VersionVector,
    /// Whether this differs from the stored entry.
    pub(crate) is_dirty: bool,
}

impl Evicted {
    /// Takes over a peer's evicted deletes. `known` is what this site had applied before.
    pub(crate) fn inherit(&mut self, theirs: &VersionVector, known: &VersionVector) {
        let new = theirs.delta_since(known);
        // Both are subsets of vectors that fit.
        let _ = (self.all.merge(&new), self.unlisted.merge(&new));
        self.is_dirty |= !new.is_empty();
    }
}
