use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_core::Outcome;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::super::stop::{StopReason, panic_text};
use super::Hosted;
use super::inbox::Inbox;
use crate::work::{Finished, Work};
use crate::{Storage, StorageError};

/// The storage, at work beside the core's task, in the manner of [`Store`](crate::Store)'s: one that blocks works on a
/// thread of the runtime's blocking pool while there is work, and the writes of many turns share a sync when it is
/// slow.
pub(super) struct Disk<C: Hosted> {
    pending: Vec<Work>,
    inbox: Arc<Inbox<C>>,
    place: Place,
}

enum Place {
    Inline(Box<dyn Storage>),
    Pool(Arc<Mutex<Queue>>),
}

#[derive(Default)]
struct Queue {
    jobs: Vec<Work>,
    /// At rest; elsewhere while a thread works with it.
    storage: Option<Box<dyn Storage>>,
    /// Nothing more will come. Told once the storage has been let go.
    released: Option<oneshot::Sender<()>>,
    /// Failed, and let go.
    gone: bool,
}

impl<C: Hosted> Disk<C> {
    pub(super) fn new(storage: Box<dyn Storage>, inbox: Arc<Inbox<C>>) -> Self {
        let place = if storage.blocks() {
            Place::Pool(Arc::new(Mutex::new(Queue { storage: Some(storage), ..Queue::default() })))
        } else {
            Place::Inline(storage)
        };
        Self { pending: Vec::new(), inbox, place }
    }

    /// Takes a job for the end of the turn.
    pub(super) fn push(&mut self, job: Work) {
        self.pending.push(job);
    }

    /// Hands the turn's jobs over. In place, they are done at once and their completions given to `done`.
    pub(super) fn flush(&mut self, mut done: impl FnMut(Finished)) -> Result<(), StopReason> {
        if self.pending.is_empty() {
            return Ok(());
        }
        match &mut self.place {
            Place::Inline(storage) => run(storage.as_mut(), self.pending.drain(..), &mut done),
            Place::Pool(queue) => {
                let mut guard = lock(queue);
                if guard.gone {
                    self.pending.clear();
                    return Ok(());
                }
                guard.jobs.append(&mut self.pending);
                let storage = guard.storage.take();
                drop(guard);
                if let Some(storage) = storage {
                    let (queue, inbox) = (Arc::clone(queue), Arc::clone(&self.inbox));
                    Handle::current().spawn_blocking(move || work(&queue, storage, &inbox));
                }
                Ok(())
            }
        }
    }

    /// Lets the storage go once it has done what is queued.
    pub(super) async fn release(self) {
        let Place::Pool(queue) = self.place else { return };
        let (sender, released) = oneshot::channel();
        {
            let mut guard = lock(&queue);
            match guard.storage.take() {
                // Letting go of files may block too.
                Some(storage) => {
                    Handle::current().spawn_blocking(move || {
                        drop(storage);
                        let _ = sender.send(());
                    });
                }
                None if guard.gone => return,
                None => guard.released = Some(sender),
            }
        }
        let _ = released.await;
    }
}

/// Works until nothing is queued, on a thread that may block.
fn work<C: Hosted>(queue: &Mutex<Queue>, mut storage: Box<dyn Storage>, inbox: &Inbox<C>) {
    let mut jobs = Vec::new();
    loop {
        let mut guard = lock(queue);
        std::mem::swap(&mut guard.jobs, &mut jobs);
        if jobs.is_empty() {
            let released = guard.released.take();
            if released.is_none() {
                guard.storage = Some(storage);
                return;
            }
            drop(guard);
            drop(storage);
            released.map(|released| released.send(()));
            return;
        }
        drop(guard);
        if let Err(reason) = run(storage.as_mut(), jobs.drain(..), &mut |finished| inbox.finished(finished)) {
            // Let go first: who hears of the end may open the storage again.
            drop(storage);
            let mut guard = lock(queue);
            guard.gone = true;
            guard.jobs.clear();
            let released = guard.released.take();
            drop(guard);
            released.map(|released| released.send(()));
            return inbox.stop(reason);
        }
    }
}

/// Does the jobs in order, syncs once if any was a write, and reports the newest write then.
fn run(
    storage: &mut dyn Storage,
    jobs: impl Iterator<Item = Work>,
    done: &mut dyn FnMut(Finished),
) -> Result<(), StopReason> {
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        let mut newest = None;
        for job in jobs {
            match job.carry_out(storage)? {
                Finished::Persisted(id) => newest = Some(id),
                read => done(read),
            }
        }
        if let Some(newest) = newest {
            storage.sync()?;
            done(Finished::Persisted(newest));
        }
        Ok(())
    }));
    let result = outcome.unwrap_or_else(|payload| {
        let reason = panic_text(payload.as_ref());
        Err(StorageError::Failed { doing: "handling a request", reason, outcome: Outcome::Unknown })
    });
    result.map_err(|error| StopReason::Storage(Arc::new(error)))
}

fn lock(queue: &Mutex<Queue>) -> MutexGuard<'_, Queue> {
    queue.lock().unwrap_or_else(PoisonError::into_inner)
}
