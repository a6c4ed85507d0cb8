//! The atomics, which loom replaces in its tests.

#[cfg(not(quorate_loom))]
pub(crate) use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

#[cfg(quorate_loom)]
pub(crate) use loom::sync::atomic::{AtomicU32, AtomicU64, Ordering};

#[cfg(not(quorate_loom))]
pub(crate) use std::sync::{Mutex, MutexGuard};

#[cfg(quorate_loom)]
pub(crate) use loom::sync::{Mutex, MutexGuard};

/// Padding against false sharing. It spans two cache lines because CPUs fetch them in pairs.
#[derive(Default)]
#[repr(align(128))]
pub(crate) struct CachePadded<T>(pub(crate) T);

impl<T> std::ops::Deref for CachePadded<T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        &self.0
    }
}

/// Locks the mutex, ignoring poison: guarded updates cannot panic halfway.
pub(crate) fn hold<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

/// Tries to lock the mutex, ignoring poison.
pub(crate) fn try_hold<T>(mutex: &Mutex<T>) -> Option<MutexGuard<'_, T>> {
    match mutex.try_lock() {
        Ok(held) => Some(held),
        Err(std::sync::TryLockError::Poisoned(poisoned)) => Some(poisoned.into_inner()),
        Err(std::sync::TryLockError::WouldBlock) => None,
    }
}

/// One step of a spin-wait.
pub(crate) fn relax() {
    #[cfg(not(quorate_loom))]
    std::hint::spin_loop();
    #[cfg(quorate_loom)]
    loom::thread::yield_now();
}

/// Exponential spin backoff after a failed compare-and-swap, up to a few hundred nanoseconds. It leaves the
/// cache line to the winner, which raises throughput under contention.
#[derive(Clone, Copy, Default)]
pub(crate) struct SpinBackoff(u32);

impl SpinBackoff {
    /// Spins and returns the next backoff step.
    #[must_use = "the next pause is longer"]
    #[inline(never)]
    pub(crate) fn wait(self) -> Self {
        // Loom explores interleavings itself.
        if cfg!(not(quorate_loom)) {
            (0..FIRST_SPINS << self.0).for_each(|_| std::hint::spin_loop());
        }
        Self((self.0 + 1).min(DOUBLINGS_MAX))
    }
}

/// Spin count of the first step, which doubles up to `DOUBLINGS_MAX` times.
const FIRST_SPINS: u32 = 4;
const DOUBLINGS_MAX: u32 = 3;
