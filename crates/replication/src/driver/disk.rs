use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_core::{Outcome, Time};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::inbox::Inbox;
use super::stop::{StopReason, panic_text};
use crate::leaderless::hints::{Due, Shelf};
use crate::leaderless::io::{Input, Output};
use crate::{Storage, StorageError};

/// The storage and the shelf of hints, at work beside the core's task.
///
/// Jobs are gathered over a turn of the core and handed over together. A storage that blocks works on a thread of the
/// runtime's blocking pool, which it occupies only while there is work: it takes all that is queued, writes it, syncs once,
/// reports the newest write and looks again. So the writes of many turns share a sync when the disk is slow. A storage that
/// doesn't block works in place.
pub(super) struct Disk {
    pending: Vec<Job>,
    inbox: Arc<Inbox>,
    hints: Arc<Mutex<HintCounts>>,
    place: Place,
}

/// What works on it.
pub(crate) struct Devices {
    storage: Box<dyn Storage>,
    shelf: Shelf,
    /// The node's time and the wall clock, as told last.
    now: Time,
    wall: Time,
    /// For the node's task to read.
    hints: Arc<Mutex<HintCounts>>,
}

/// The hint figures of [`Progress`](crate::Progress).
#[derive(Clone, Copy, Default)]
pub(super) struct HintCounts {
    pub(super) queued: usize,
    pub(super) delivered: u64,
    pub(super) expired: u64,
    pub(super) rejected: u64,
}

impl Devices {
    pub(crate) fn new(storage: Box<dyn Storage>, shelf: Shelf) -> Self {
        let hints = Arc::new(Mutex::new(HintCounts { queued: shelf.len(), ..HintCounts::default() }));
        Self { storage, shelf, now: Time::ZERO, wall: Time::ZERO, hints }
    }
}

/// What is to be done.
#[expect(clippy::large_enum_variant, reason = "nearly every job is an output")]
pub(super) enum Job {
    /// For the core.
    Output(Output),
    /// To see which hints are due: the node's time, and the wall clock.
    Hints { now: Time, wall: Time },
}

enum Place {
    Inline(Devices),
    Pool(Arc<Mutex<Queue>>),
}

#[derive(Default)]
struct Queue {
    jobs: Vec<Job>,
    /// At rest; elsewhere while a thread works with them.
    devices: Option<Devices>,
    /// Nothing more will come. Told once the storage has been let go.
    released: Option<oneshot::Sender<()>>,
    /// Failed, and let go.
    gone: bool,
}

impl Disk {
    pub(super) fn new(devices: Devices, inbox: Arc<Inbox>) -> Self {
        let hints = Arc::clone(&devices.hints);
        let place = if devices.storage.blocks() || devices.shelf.blocks() {
            Place::Pool(Arc::new(Mutex::new(Queue { devices: Some(devices), ..Queue::default() })))
        } else {
            Place::Inline(devices)
        };
        Self { pending: Vec::new(), inbox, hints, place }
    }

    pub(super) fn hints(&self) -> HintCounts {
        *lock(&self.hints)
    }

    /// Takes a job for the end of the turn.
    pub(super) fn push(&mut self, job: Job) {
        self.pending.push(job);
    }

    /// Hands the turn's jobs over. In place, they are done at once and their completions given to `done`.
    pub(super) fn flush(&mut self, mut done: impl FnMut(Input)) -> Result<(), StopReason> {
        if self.pending.is_empty() {
            return Ok(());
        }
        match &mut self.place {
            Place::Inline(devices) => run(devices, self.pending.drain(..), &mut done),
            Place::Pool(queue) => {
                let mut guard = lock(queue);
                if guard.gone {
                    self.pending.clear();
                    return Ok(());
                }
                guard.jobs.append(&mut self.pending);
                let devices = guard.devices.take();
                drop(guard);
                if let Some(devices) = devices {
                    let (queue, inbox) = (Arc::clone(queue), Arc::clone(&self.inbox));
                    Handle::current().spawn_blocking(move || work(&queue, devices, &inbox));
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
            match guard.devices.take() {
                // Letting go of files may block too.
                Some(devices) => {
                    Handle::current().spawn_blocking(move || {
                        drop(devices);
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
fn work(queue: &Mutex<Queue>, mut devices: Devices, inbox: &Inbox) {
    let mut jobs = Vec::new();
    loop {
        let mut guard = lock(queue);
        std::mem::swap(&mut guard.jobs, &mut jobs);
        if jobs.is_empty() {
            let released = guard.released.take();
            if released.is_none() {
                guard.devices = Some(devices);
                return;
            }
            drop(guard);
            drop(devices);
            released.map(|released| released.send(()));
            return;
        }
        drop(guard);
        if let Err(reason) = run(&mut devices, jobs.drain(..), &mut |input| inbox.input(input)) {
            // Let go first: who hears of the end may open the storage again.
            drop(devices);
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
    devices: &mut Devices,
    jobs: impl Iterator<Item = Job>,
    done: &mut dyn FnMut(Input),
) -> Result<(), StopReason> {
    let Devices { storage, shelf, now: shelf_now, wall: shelf_wall, hints: counts } = devices;
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        let (mut newest, mut hints, mut is_changed) = (None, Vec::new(), false);
        for job in jobs {
            is_changed |= matches!(job, Job::Hints { .. } | Job::Output(Output::KeepHint { .. }));
            let job = match job {
                Job::Output(job) => job,
                Job::Hints { now, wall } => {
                    (*shelf_now, *shelf_wall) = (now, wall);
                    let before = shelf.expired();
                    for Due { id, owner, key, record } in note(shelf.due(now, wall)).unwrap_or_default() {
                        done(Input::Replay { id, owner, key, record });
                    }
                    let expired = shelf.expired();
                    if expired.checked_ilog2() > before.checked_ilog2() {
                        tracing::warn!(
                            "{expired} hints have expired; any sloppy writes among them that reached no replica are lost"
                        );
                    }
                    continue;
                }
            };
            match job {
                Output::Persist { id, batch } => {
                    storage.write(&batch)?;
                    newest = Some(id);
                }
                Output::Load { key } => {
                    let record = storage.get(&key)?;
                    done(Input::Loaded { key, record });
                }
                Output::Scan { id, keyspace, from, bytes_max } => {
                    let scanned = storage.scan(keyspace, &from, bytes_max)?;
                    done(Input::Scanned { id, scanned });
                }
                Output::KeepHint { id, owner, key, record } => {
                    let kept = shelf.keep(*shelf_wall, owner, &key, &record);
                    hints.push((id, note(kept).unwrap_or(false)));
                }
                Output::Replayed { id, delivered } => shelf.replayed(*shelf_now, id, delivered),
                // The driver hands over nothing else.
                Output::Send { .. } | Output::Reply { .. } | Output::Event(_) => {}
            }
        }
        if let Some(newest) = newest {
            storage.sync()?;
            done(Input::Persisted(newest));
        }
        // A shelf that fails keeps nothing; the node goes on without.
        let is_synced = hints.is_empty() || note(shelf.sync()).is_some();
        if is_changed {
            let mut counts = lock(counts);
            let rejected =
                counts.rejected + hints.iter().filter(|(_, kept)| !(*kept && is_synced)).count() as u64;
            *counts = HintCounts {
                queued: shelf.len(),
                delivered: shelf.delivered(),
                expired: shelf.expired(),
                rejected,
            };
        }
        for (id, kept) in hints {
            done(Input::HintKept { id, kept: kept && is_synced });
        }
        Ok(())
    }));
    let result = outcome.unwrap_or_else(|payload| {
        let reason = panic_text(payload.as_ref());
        Err(StorageError::Failed { doing: "handling a request", reason, outcome: Outcome::Unknown })
    });
    result.map_err(|error| StopReason::Storage(Arc::new(error)))
}

/// The result, or a word in the log.
fn note<T>(result: Result<T, StorageError>) -> Option<T> {
    result
        .inspect_err(|error| tracing::warn!(%error, "hint log failed; hints may be lost, check its disk"))
        .ok()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
