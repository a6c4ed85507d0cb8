pub(crate) mod shared;

use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_core::Core;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use crate::error::catch_panic;
use crate::host::Input;
use crate::simulation::DiskStall;
use crate::{Host, Inbox, StopReason};

/// Runs a host's storage jobs in batches, so that writes can share a sync (group commit).
///
/// A blocking storage occupies a thread of Tokio's blocking pool only while it has jobs. Jobs submitted
/// during a batch form the next one. `()` is the storage of a host that has no jobs.
///
/// ```
/// use std::{fs::File, io::{self, Write}, sync::Arc};
/// use quorate_driver::{Core, Host, Storage};
///
/// /// Tells the core that the records up to this index are durable.
/// struct Persisted(u64);
///
/// struct Log(File);
///
/// impl<H> Storage<H> for Log
/// where
///     H: Host<Core: Core<Input: From<Persisted>>, Job = (u64, Vec<u8>), Error = Arc<io::Error>>,
/// {
///     fn run(
///         &mut self,
///         jobs: impl Iterator<Item = H::Job>,
///         mut complete: impl FnMut(<H::Core as Core>::Input),
///     ) -> Result<(), H::Error> {
///         let mut last = 0;
///         for (index, record) in jobs {
///             self.0.write_all(&record)?;
///             last = index;
///         }
///         self.0.sync_data()?;
///         complete(Persisted(last).into());
///         Ok(())
///     }
/// }
/// ```
#[doc(alias("group commit", "disk"))]
pub trait Storage<H: Host>: Send + 'static {
    /// Runs a batch of jobs in order, and passes inputs for the core to `complete`.
    ///
    /// Complete a write only after it is synced: the core may act on a completion before this method returns.
    ///
    /// # Errors
    ///
    /// An error or a panic stops the driver. The storage is dropped, and no later job runs.
    fn run(
        &mut self,
        jobs: impl Iterator<Item = H::Job>,
        complete: impl FnMut(<H::Core as Core>::Input),
    ) -> Result<(), H::Error>;

    /// Whether `run` may block. The default is `true`. The driver asks once, at its start.
    ///
    /// A storage that does not block runs on the driver's task, and its completions are handled in the same
    /// turn.
    fn blocks(&self) -> bool {
        true
    }

    /// The writer that should [stage](Self::stage) this job. Return `None`, the default, for a job that may
    /// take long.
    fn shared_writer(&self, _job: &H::Job) -> Option<&crate::SharedWriter> {
        None
    }

    /// Buffers a shared writer's jobs. [`run`](Self::run) follows with no jobs, to sync and complete them.
    fn stage(&mut self, jobs: Vec<H::Job>, complete: impl FnMut(Input<H>)) -> Result<(), H::Error> {
        self.run(jobs.into_iter(), complete)
    }
}

impl<H: Host<Job = Infallible>> Storage<H> for () {
    fn run(&mut self, _: impl Iterator<Item = Infallible>, _: impl FnMut(Input<H>)) -> Result<(), H::Error> {
        Ok(())
    }

    fn blocks(&self) -> bool {
        false
    }
}

/// Runs a storage on the driver's task or on the blocking pool.
pub(crate) enum Worker<H: Host, S> {
    Inline(S),
    /// Inline, with the jobs that a stall holds.
    Simulated(S, DiskStall, Vec<H::Job>),
    Pool(Arc<Pool<H, S>>),
}

pub(crate) struct Pool<H: Host, S> {
    queue: Mutex<Queue<H, S>>,
    inbox: Inbox<H>,
    runtime: Handle,
}

struct Queue<H: Host, S> {
    jobs: Vec<H::Job>,
    /// `None` while a thread holds the storage, and after a failure.
    storage: Option<S>,
    /// Set when the driver stops, and dropped after the storage.
    closing: Option<oneshot::Sender<StopReason<H::Error>>>,
    /// A failure that came before `closing`.
    failure: Option<StopReason<H::Error>>,
}

impl<H: Host, S: Storage<H>> Worker<H, S> {
    pub(crate) fn new(storage: S, inbox: &Inbox<H>) -> Self {
        if !storage.blocks() {
            return match DiskStall::current() {
                Some(stall) => Self::Simulated(storage, stall, Vec::new()),
                None => Self::Inline(storage),
            };
        }
        let queue = Queue { jobs: Vec::new(), storage: Some(storage), closing: None, failure: None };
        Self::Pool(Arc::new(Pool {
            queue: Mutex::new(queue),
            inbox: inbox.clone(),
            runtime: Handle::current(),
        }))
    }

    /// Takes the jobs. An inline storage runs them now and appends to `completions`.
    pub(crate) fn submit(
        &mut self,
        jobs: &mut Vec<H::Job>,
        completions: &mut Vec<Input<H>>,
    ) -> Result<(), StopReason<H::Error>> {
        match self {
            Self::Simulated(storage, stall, held) => {
                held.append(jobs);
                if !stall.is_on() && !held.is_empty() {
                    run(storage, held, |input| completions.push(input))?;
                }
            }
            _ if jobs.is_empty() => {}
            Self::Inline(storage) => run(storage, jobs, |input| completions.push(input))?,
            Self::Pool(pool) => {
                let mut queue = pool.lock();
                queue.jobs.append(jobs);
                pool.resume(queue);
            }
        }
        Ok(())
    }

    pub(crate) fn free_buffers(&self) {
        if let Self::Pool(pool) = self {
            pool.lock().jobs.shrink_to_fit();
        }
    }

    /// Drops the storage after the submitted jobs. The channel then closes, or yields the storage's failure.
    pub(crate) fn close(self) -> oneshot::Receiver<StopReason<H::Error>> {
        let (closing, closed) = oneshot::channel();
        if let Self::Pool(pool) = self {
            let mut queue = pool.lock();
            if let Some(failure) = queue.failure.take() {
                let _ = closing.send(failure);
            } else {
                queue.closing = Some(closing);
                // Closing files may block too.
                pool.resume(queue);
            }
        }
        closed
    }
}

impl<H: Host, S: Storage<H>> Pool<H, S> {
    /// Gives an idle storage to a thread.
    fn resume(self: &Arc<Self>, mut queue: MutexGuard<'_, Queue<H, S>>) {
        let Some(storage) = queue.storage.take() else { return };
        let pool = Arc::clone(self);
        if let Some(writer) = queue.jobs.first().and_then(|job| storage.shared_writer(job)).cloned() {
            drop(queue);
            return writer.submit(pool, storage);
        }
        drop(queue);
        self.runtime.spawn_blocking(move || pool.drain(storage));
    }

    fn drain(self: &Arc<Self>, mut storage: S) {
        let mut jobs = Vec::new();
        loop {
            let mut queue = self.lock();
            if queue.jobs.first().is_some_and(|job| storage.shared_writer(job).is_some()) {
                queue.storage = Some(storage);
                return self.resume(queue);
            }
            std::mem::swap(&mut queue.jobs, &mut jobs);
            if jobs.is_empty() {
                match queue.closing.take() {
                    Some(closing) => drop((queue, storage, closing)),
                    None => queue.storage = Some(storage),
                }
                return;
            }
            drop(queue);
            if let Err(reason) = run(&mut storage, &mut jobs, |input| self.inbox.complete(input)) {
                return self.fail(storage, reason);
            }
        }
    }

    fn fail(&self, storage: S, reason: StopReason<H::Error>) {
        // Drop first: a caller that sees the stop may reopen the storage.
        let _ = catch_panic(|| drop(storage));
        self.inbox.stop(reason.clone());
        let mut queue = self.lock();
        match queue.closing.take() {
            Some(closing) => drop(closing.send(reason)),
            None => queue.failure = Some(reason),
        }
        let abandoned = std::mem::take(&mut queue.jobs);
        drop((queue, abandoned));
    }

    fn lock(&self) -> MutexGuard<'_, Queue<H, S>> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn run<H: Host>(
    storage: &mut impl Storage<H>,
    jobs: &mut Vec<H::Job>,
    complete: impl FnMut(Input<H>),
) -> Result<(), StopReason<H::Error>> {
    let result = catch_panic(|| storage.run(jobs.drain(..), complete));
    result.map_err(StopReason::StoragePanic)?.map_err(StopReason::Failed)
}
