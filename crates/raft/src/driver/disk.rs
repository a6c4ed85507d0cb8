use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_core::NodeId;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::mailbox::Mailbox;
use super::stop::{StopReason, panic_text};
use crate::engine::io::{Input, LoadRequest};
use crate::entry::Entry;
use crate::state_machine::StateMachine;
use crate::storage::{Snapshot, Storage, StorageError, Write, WriteId};

/// A storage operation.
pub(crate) enum DiskJob {
    Write(Write),
    Load(LoadRequest),
    LoadSnapshot { to: NodeId, offset: u64, max_bytes: usize },
    Restore(oneshot::Sender<Result<Option<Snapshot>, StorageError>>),
}

/// Runs storage operations, with group commit.
///
/// A blocking storage occupies a thread of the blocking pool only while jobs are queued. The thread runs all
/// queued jobs, syncs once, reports the newest write and repeats. So writes share a sync on a slow disk, and
/// an idle group needs no thread. A paused clock does not advance while the thread runs. A non-blocking
/// storage runs inline.
pub(crate) struct Disk<S: StateMachine> {
    pending: Vec<DiskJob>,
    mailbox: Arc<Mailbox<S>>,
    place: Place,
}

enum Place {
    Inline(Box<dyn Storage>),
    Pool(Handle, Arc<Mutex<Queue>>),
}

#[derive(Default)]
struct Queue {
    jobs: Vec<DiskJob>,
    /// `None` while a worker holds the storage.
    storage: Option<Box<dyn Storage>>,
    /// Set at shutdown, and notified once the storage is dropped.
    released: Option<oneshot::Sender<()>>,
    /// The storage failed and was dropped.
    gone: bool,
}

impl<S: StateMachine> Disk<S> {
    pub(crate) fn new(storage: Box<dyn Storage>, mailbox: Arc<Mailbox<S>>, runtime: Handle) -> Self {
        let place = if storage.blocks() {
            let queue = Queue { storage: Some(storage), ..Queue::default() };
            Place::Pool(runtime, Arc::new(Mutex::new(queue)))
        } else {
            Place::Inline(storage)
        };
        Self { pending: Vec::new(), mailbox, place }
    }

    /// Queues a job for the next flush.
    pub(crate) fn push(&mut self, job: DiskJob) {
        self.pending.push(job);
    }

    /// Submits the queued jobs. An inline storage runs them now and passes completions to `done`.
    pub(crate) fn flush(&mut self, mut done: impl FnMut(Input)) -> Result<(), StopReason> {
        if self.pending.is_empty() {
            return Ok(());
        }
        match &mut self.place {
            Place::Inline(storage) => run(storage.as_mut(), self.pending.drain(..), &mut done),
            Place::Pool(runtime, queue) => {
                let mut guard = lock(queue);
                if guard.gone {
                    self.pending.clear();
                    return Ok(());
                }
                guard.jobs.append(&mut self.pending);
                let storage = guard.storage.take();
                drop(guard);
                if let Some(storage) = storage {
                    let (queue, mailbox) = (Arc::clone(queue), Arc::clone(&self.mailbox));
                    runtime.spawn_blocking(move || work(&queue, storage, &mailbox));
                }
                Ok(())
            }
        }
    }

    /// Drops the storage after the submitted jobs finish.
    pub(crate) fn release(self) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        match self.place {
            Place::Inline(storage) => {
                drop(storage);
                let _ = sender.send(());
            }
            Place::Pool(runtime, queue) => {
                let mut guard = lock(&queue);
                if guard.gone {
                    let _ = sender.send(());
                } else if let Some(storage) = guard.storage.take() {
                    // Closing files may block too.
                    runtime.spawn_blocking(move || {
                        drop(storage);
                        let _ = sender.send(());
                    });
                } else {
                    guard.released = Some(sender);
                }
            }
        }
        receiver
    }
}

/// Drains the queue on the blocking pool.
fn work<S: StateMachine>(queue: &Mutex<Queue>, mut storage: Box<dyn Storage>, mailbox: &Mailbox<S>) {
    let mut jobs = Vec::new();
    loop {
        let mut guard = lock(queue);
        std::mem::swap(&mut guard.jobs, &mut jobs);
        if jobs.is_empty() {
            match guard.released.take() {
                Some(released) => {
                    drop(guard);
                    drop(storage);
                    let _ = released.send(());
                }
                None => guard.storage = Some(storage),
            }
            return;
        }
        drop(guard);
        if let Err(reason) =
            run(storage.as_mut(), jobs.drain(..), &mut |input| mailbox.push_completion(input))
        {
            // Drop first: a caller that sees the stop may reopen the storage.
            drop(storage);
            let mut guard = lock(queue);
            guard.gone = true;
            guard.jobs.clear();
            let released = guard.released.take();
            drop(guard);
            if let Some(released) = released {
                let _ = released.send(());
            }
            return mailbox.stop(reason);
        }
    }
}

/// Runs the jobs in order. If any was a write, syncs once and reports the newest.
fn run(
    storage: &mut dyn Storage,
    jobs: impl Iterator<Item = DiskJob>,
    done: &mut dyn FnMut(Input),
) -> Result<(), StopReason> {
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        let mut newest = None;
        let mut jobs = jobs.peekable();
        while let Some(mut job) = jobs.next() {
            if let DiskJob::Write(write) = &mut job {
                let mut bytes = cost(write);
                while let Some(DiskJob::Write(next)) =
                    jobs.next_if(|job| appends(job, MERGED_BYTES_MAX.saturating_sub(bytes)))
                {
                    bytes += cost(&next);
                    write.entries.extend(next.entries);
                    write.id = next.id;
                }
            }
            run_one(storage, job, &mut newest, done)?;
        }
        if let Some(newest) = newest {
            storage.sync()?;
            done(Input::Persisted(newest));
        }
        Ok(())
    }));
    match outcome {
        Ok(result) => result.map_err(StopReason::Storage),
        Err(payload) => Err(StopReason::Storage(StorageError::Failed(panic_text(payload.as_ref())))),
    }
}

/// The total cost of a write's entries, in bytes.
fn cost(write: &Write) -> usize {
    write.entries.iter().map(Entry::cost).sum()
}

/// Whether the job only appends, and at most `bytes_max`, so it can merge into the previous write.
fn appends(job: &DiskJob, bytes_max: usize) -> bool {
    let DiskJob::Write(write) = job else { return false };
    let Write { id: _, hard_state, snapshot, restart_after, discard_before, truncate_from, entries: _ } =
        write;
    hard_state.is_none()
        && snapshot.is_none()
        && restart_after.is_none()
        && discard_before.is_none()
        && truncate_from.is_none()
        && cost(write) <= bytes_max
}

fn run_one(
    storage: &mut dyn Storage,
    job: DiskJob,
    newest: &mut Option<WriteId>,
    done: &mut dyn FnMut(Input),
) -> Result<(), StorageError> {
    match job {
        DiskJob::Write(write) => {
            storage.write(&write)?;
            *newest = Some(write.id);
        }
        DiskJob::Load(request) => {
            let entries = storage.entries(request.from, request.to, request.max_bytes)?;
            done(Input::Loaded { request, entries });
        }
        DiskJob::LoadSnapshot { to, offset, max_bytes } => {
            let Some(Snapshot { meta, data }) = storage.snapshot()? else { return Ok(()) };
            let start = usize::try_from(offset).unwrap_or(usize::MAX).min(data.len());
            let end = start.saturating_add(max_bytes).min(data.len());
            let total = data.len() as u64;
            done(Input::SnapshotLoaded {
                to,
                meta,
                total,
                offset: start as u64,
                data: data.slice(start..end),
            });
        }
        DiskJob::Restore(reply) => {
            let snapshot = storage.snapshot();
            let failure = snapshot.as_ref().err().cloned();
            let _ = reply.send(snapshot);
            if let Some(failure) = failure {
                return Err(failure);
            }
        }
    }
    Ok(())
}

fn lock(queue: &Mutex<Queue>) -> MutexGuard<'_, Queue> {
    queue.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The most bytes of entries in a merged write. Larger ones are no faster, and burden custom storages.
const MERGED_BYTES_MAX: usize = 8 << 20;
