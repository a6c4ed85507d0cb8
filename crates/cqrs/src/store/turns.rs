//! Lets the commands for one stream run one at a time, in order of arrival.
//!
//! Without it, `n` concurrent commands need up to `n` attempts each. Correctness rests on the expected
//! version alone.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::OwnedMutexGuard;
use tokio::time::timeout;

use crate::StreamId;

/// A queue for each stream that has commands in flight, with their number.
#[derive(Default)]
pub(crate) struct Turns(Mutex<BTreeMap<StreamId, (Arc<Queue>, usize)>>);

#[derive(Default)]
struct Queue {
    lock: Arc<tokio::sync::Mutex<()>>,
    started: AtomicU64,
}

/// A place in a queue. Dropping it lets the next command run.
pub(crate) struct Turn<'a> {
    turns: &'a Turns,
    stream: &'a StreamId,
    guard: Option<OwnedMutexGuard<()>>,
}

impl Turns {
    /// Waits for the earlier commands, but only while they make progress: one may be stuck, or no longer
    /// polled.
    pub(crate) async fn wait<'a>(&'a self, stream: &'a StreamId) -> Turn<'a> {
        let queue = self.join(stream);
        let mut turn = Turn { turns: self, stream, guard: queue.lock.clone().try_lock_owned().ok() };
        let mut lock = pin!(queue.lock.clone().lock_owned());
        while turn.guard.is_none() {
            let started = queue.started.load(Ordering::Relaxed);
            turn.guard = timeout(STALL_MAX, &mut lock).await.ok();
            if turn.guard.is_none() && started == queue.started.load(Ordering::Relaxed) {
                return turn;
            }
        }
        queue.started.fetch_add(1, Ordering::Relaxed);
        turn
    }

    fn join(&self, stream: &StreamId) -> Arc<Queue> {
        let mut queues = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (queue, commands) = queues.entry(stream.clone()).or_default();
        *commands += 1;
        queue.clone()
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut queues = self.turns.0.lock().unwrap_or_else(PoisonError::into_inner);
        match queues.get_mut(self.stream) {
            Some((_, commands)) if *commands > 1 => *commands -= 1,
            _ => drop(queues.remove(self.stream)),
        }
    }
}

const STALL_MAX: Duration = Duration::from_secs(1);
