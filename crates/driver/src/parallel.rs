//! Overlaps blocking calls, such as reads that wait for a disk.

use std::sync::{Mutex, PoisonError};
use std::thread;

/// Calls `work` once for each item, on up to `threads` threads that include the caller's. It returns when all
/// calls have ended.
pub fn run_on_threads<T: Send>(threads: usize, items: Vec<T>, work: impl Fn(T) + Sync) {
    let helpers = threads.min(items.len()).saturating_sub(1);
    let items = Mutex::new(items.into_iter());
    let next = || items.lock().unwrap_or_else(PoisonError::into_inner).next();
    let drain = || {
        while let Some(item) = next() {
            work(item);
        }
    };
    thread::scope(|scope| {
        for _ in 0..helpers {
            // Without a further thread, the others take more of the items.
            if thread::Builder::new().spawn_scoped(scope, drain).is_err() {
                break;
            }
        }
        drain();
    });
}
