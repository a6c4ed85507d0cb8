//! The lock-free request counter of one backend. `tests/loom.rs` includes this file.

#[cfg(not(all(quorate_loom, test)))]
use std::sync::atomic::{AtomicU64, Ordering};

#[cfg(all(quorate_loom, test))]
use loom::sync::atomic::{AtomicU64, Ordering};

/// Requests in flight (bits 0 to 30), a closed flag (bit 31) and unreported successes (bits 32 to 63).
///
/// One word orders each pick against a drain, and lets a request end with one atomic operation.
#[derive(Default)]
pub(crate) struct InFlight(AtomicU64);

impl InFlight {
    /// Counts a request and returns whether it may proceed. Call [`leave`](Self::leave) in either case.
    #[inline]
    pub(crate) fn enter(&self) -> bool {
        self.0.fetch_add(1, Ordering::Acquire) & CLOSED == 0
    }

    /// Ends a request and adds `successes`. Returns whether it was the last request of a closed backend.
    #[inline]
    pub(crate) fn leave(&self, successes: u32) -> bool {
        let before = self.0.fetch_add((u64::from(successes) * SUCCESS).wrapping_sub(1), Ordering::Release);
        before % SUCCESS == CLOSED + 1
    }

    #[inline]
    pub(crate) fn count(&self) -> u32 {
        (self.0.load(Ordering::Acquire) % CLOSED) as u32
    }

    pub(crate) fn close(&self) {
        self.0.fetch_or(CLOSED, Ordering::AcqRel);
    }

    pub(crate) fn open(&self) {
        self.0.fetch_and(!CLOSED, Ordering::AcqRel);
    }

    #[inline]
    pub(crate) fn add_success(&self) {
        self.0.fetch_add(SUCCESS, Ordering::Relaxed);
    }

    pub(crate) fn has_successes(&self) -> bool {
        self.0.load(Ordering::Relaxed) >= SUCCESS
    }

    pub(crate) fn take_successes(&self) -> u64 {
        self.0.fetch_and(SUCCESS - 1, Ordering::Relaxed) / SUCCESS
    }
}

const CLOSED: u64 = 1 << 31;
const SUCCESS: u64 = 1 << 32;
