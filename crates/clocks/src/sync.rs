//! Atomics, replaced by loom's during model checking.

#[cfg(all(not(quorate_loom), target_has_atomic = "64"))]
pub(crate) use core::sync::atomic::AtomicU64;
#[cfg(not(quorate_loom))]
pub(crate) use core::sync::atomic::{Ordering, fence};
#[cfg(quorate_loom)]
pub(crate) use loom::sync::atomic::{AtomicU64, Ordering, fence};
// Most microcontrollers have no 64-bit atomics.
#[cfg(all(not(quorate_loom), not(target_has_atomic = "64")))]
pub(crate) use portable_atomic::AtomicU64;

/// A cache-padded atomic, to avoid false sharing.
#[derive(Debug)]
#[repr(align(128))]
pub(crate) struct PaddedAtomic(AtomicU64);

impl PaddedAtomic {
    pub(crate) fn new(value: u64) -> Self {
        Self(AtomicU64::new(value))
    }
}

impl core::ops::Deref for PaddedAtomic {
    type Target = AtomicU64;

    #[inline]
    fn deref(&self) -> &AtomicU64 {
        &self.0
    }
}
