//! The permit that a call holds while it runs.

use std::fmt;
use std::ops::Deref;

use super::Bulkhead;

/// A permit for one call from a [`Bulkhead`], released on drop.
///
/// Hold it until the work is complete. For a streamed body, that is after the last byte.
#[must_use = "dropping the permit releases it"]
pub struct BulkheadPermit<B: Deref<Target = Bulkhead>> {
    bulkhead: B,
    partition: usize,
}

impl<B: Deref<Target = Bulkhead>> BulkheadPermit<B> {
    #[inline]
    pub(super) fn new(bulkhead: B, partition: usize) -> Self {
        Self { bulkhead, partition }
    }

    /// Returns the partition index.
    pub fn partition(&self) -> usize {
        self.partition
    }
}

impl<B: Deref<Target = Bulkhead>> Drop for BulkheadPermit<B> {
    #[inline]
    fn drop(&mut self) {
        self.bulkhead.give_back(self.partition);
    }
}

impl<B: Deref<Target = Bulkhead>> fmt::Debug for BulkheadPermit<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BulkheadPermit(partition {})", self.partition)
    }
}
