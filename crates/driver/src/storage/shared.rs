//! Group commit across the drivers whose storages share a device.

use std::fmt;
use std::mem::take;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::runtime::Handle;

use super::{Pool, Storage, run};
use crate::error::catch_panic;
use crate::{Host, StopReason};

/// One thread for the writes of many storages on one device, so that they share a sync.
///
/// In each round, every storage that has jobs stages them, and then each one syncs and completes its own. The
/// first sync makes all of them durable. The thread is from Tokio's blocking pool, and is held only while
/// there are jobs.
///
/// Create one for each device, and give each storage a clone.
#[derive(Clone, Default)]
#[doc(alias = "group commit")]
pub struct SharedWriter(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// At most one for each storage.
    waiting: Vec<Box<dyn Commit>>,
    has_thread: bool,
}

impl SharedWriter {
    /// Creates a writer. It needs no runtime until it has jobs.
    pub fn new() -> Self {
        Self::default()
    }

    /// Takes a storage whose next job it can run, and returns it to the pool after the next round.
    pub(super) fn submit<H: Host, S: Storage<H>>(&self, pool: Arc<Pool<H, S>>, storage: S) {
        self.push(Box::new(Member { pool, storage, staged: Ok(()) }));
    }

    fn push(&self, commit: Box<dyn Commit>) {
        let mut state = self.lock();
        let runtime = (!state.has_thread).then(|| commit.runtime().clone());
        state.waiting.push(commit);
        state.has_thread = true;
        drop(state);
        if let Some(runtime) = runtime {
            let thread = WriterThread(self.clone());
            runtime.spawn_blocking(move || thread.run());
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for SharedWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedWriter").finish_non_exhaustive()
    }
}

/// The right to run rounds. A runtime that is shutting down drops it without running it.
struct WriterThread(SharedWriter);

impl WriterThread {
    fn run(self) {
        let mut round = Vec::new();
        for _ in 0..ROUNDS_MAX {
            std::mem::swap(&mut self.0.lock().waiting, &mut round);
            if round.is_empty() {
                return;
            }
            round.iter_mut().for_each(|commit| commit.stage());
            round.drain(..).for_each(Commit::finish);
        }
    }
}

impl Drop for WriterThread {
    /// Submits each waiting storage again from its own runtime, which drops it if that has shut down. Tokio
    /// may hold its blocking pool's lock here, so this must not call `spawn_blocking`.
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.has_thread = false;
        let waiting = take(&mut state.waiting);
        drop(state);
        for commit in waiting {
            let writer = self.0.clone();
            commit.runtime().clone().spawn(async move { writer.push(commit) });
        }
    }
}

/// One storage's part in a round.
trait Commit: Send {
    fn runtime(&self) -> &Handle;
    fn stage(&mut self);
    fn finish(self: Box<Self>);
}

struct Member<H: Host, S> {
    pool: Arc<Pool<H, S>>,
    storage: S,
    staged: Result<(), StopReason<H::Error>>,
}

impl<H: Host, S: Storage<H>> Commit for Member<H, S> {
    fn runtime(&self) -> &Handle {
        &self.pool.runtime
    }

    fn stage(&mut self) {
        let Self { pool, storage, .. } = self;
        let staged = catch_panic(|| {
            let mut queue = pool.lock();
            let count = queue.jobs.iter().take_while(|job| storage.shared_writer(job).is_some()).count();
            let jobs = Vec::from_iter(queue.jobs.drain(..count));
            drop(queue);
            storage.stage(jobs, |input| pool.inbox.complete(input))
        });
        self.staged = staged.map_err(StopReason::StoragePanic).and_then(|it| it.map_err(StopReason::Failed));
    }

    fn finish(self: Box<Self>) {
        let Self { pool, mut storage, staged } = *self;
        match staged.and_then(|()| run(&mut storage, &mut Vec::new(), |input| pool.inbox.complete(input))) {
            Ok(()) => {
                let mut queue = pool.lock();
                queue.storage = Some(storage);
                if !queue.jobs.is_empty() || queue.closing.is_some() {
                    pool.resume(queue);
                }
            }
            Err(reason) => pool.fail(storage, reason),
        }
    }
}

/// A runtime's shutdown waits for its threads, so one of them must not serve the drivers of another runtime
/// for ever.
const ROUNDS_MAX: usize = 256;
