//! Overlaps blocking calls, such as reads that wait for a disk.

use std::panic::resume_unwind;
use std::sync::mpsc::sync_channel;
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

/// Takes an item of a [`pipeline`], and returns whether it takes more.
pub type Sink<'a, T> = &'a mut dyn FnMut(T) -> bool;

/// Runs `produce` on the caller's thread, and passes its items in order to `consume` on another, until that
/// returns `false`. Each side holds one item at most. It returns when both have ended.
pub fn pipeline<T: Send, R>(
    produce: impl FnOnce(Sink<'_, T>) -> R,
    consume: impl FnMut(T) -> bool + Send,
) -> R {
    let consume = Mutex::new(consume);
    let consume_one = |item| consume.lock().unwrap_or_else(PoisonError::into_inner)(item);
    thread::scope(|scope| {
        let (sender, items) = sync_channel(0);
        let drain = move || items.into_iter().all(consume_one);
        let Ok(consumer) = thread::Builder::new().spawn_scoped(scope, drain) else {
            // Without a further thread, the two take turns.
            return produce(&mut { consume_one });
        };
        let result = produce(&mut |item| sender.send(item).is_ok());
        drop(sender);
        if let Err(panic) = consumer.join() {
            resume_unwind(panic);
        }
        result
    })
}
