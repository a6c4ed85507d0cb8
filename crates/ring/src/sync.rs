//! Atomics, which loom replaces in model checking.

#[cfg(quorate_loom)]
pub(crate) use loom::sync::atomic::{AtomicU64, Ordering, fence};
#[cfg(not(quorate_loom))]
pub(crate) use std::sync::atomic::{AtomicU64, Ordering, fence};

/// Yields to another thread before a retry.
pub(crate) fn pause() {
    #[cfg(quorate_loom)]
    loom::thread::yield_now();
    #[cfg(not(quorate_loom))]
    std::hint::spin_loop();
}
