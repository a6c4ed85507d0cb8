//! Notices when reads of the file wait for the disk, so that further reads can overlap. It changes no answer.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The recent reads of one file.
#[derive(Debug, Default)]
pub(super) struct Latency(Mutex<Recent>);

#[derive(Debug, Default)]
struct Recent {
    /// A moving average of how long a read has waited.
    mean_wait: Duration,
    /// The average expires, because reads that hit redb's cache do not reach the file.
    expires: Option<Instant>,
}

impl Latency {
    /// Runs and times a read of `bytes`.
    pub(super) fn time<T>(&self, bytes: usize, read: impl FnOnce() -> T) -> T {
        let started = now();
        let result = read();
        self.note(bytes, started, now());
        result
    }

    pub(super) fn note(&self, bytes: usize, started: Instant, ended: Instant) {
        // The page cache delivers more than a byte in each nanosecond.
        let wait = (ended - started).saturating_sub(Duration::from_nanos(bytes as u64));
        let mut recent = self.recent();
        recent.mean_wait = (recent.mean_wait * (READS_AVERAGED - 1) + wait.min(WAIT_MAX)) / READS_AVERAGED;
        recent.expires = recent.expires.max(Some(ended + VALIDITY));
    }

    /// How many reads should be in flight. A further thread must save more time than its start takes.
    pub(super) fn read_threads(&self) -> usize {
        let recent = self.recent();
        let threads = (recent.mean_wait.as_nanos() / WAIT_PER_THREAD.as_nanos()) as usize;
        if threads > 1 && recent.expires.is_some_and(|expires| now() < expires) {
            threads.min(THREADS_MAX)
        } else {
            1
        }
    }

    fn recent(&self) -> MutexGuard<'_, Recent> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[expect(clippy::disallowed_methods, reason = "it times a real disk")]
pub(super) fn now() -> Instant {
    Instant::now()
}

/// A disk that answers in 0.5 ms gets all threads, and a fast SSD a few.
const WAIT_PER_THREAD: Duration = Duration::from_micros(30);
const THREADS_MAX: usize = 16;
/// A read from the cache can be preempted for longer, which must not raise the average much.
const WAIT_MAX: Duration = Duration::from_millis(1);
const READS_AVERAGED: u32 = 128;
const VALIDITY: Duration = Duration::from_millis(100);
