//! Runs a store's jobs on its storage and its hint queue.
//!
//! The driver passes jobs in groups, and the writes of one group, or [`Run`], share a sync. A replica loads a
//! record before it writes that record, so a run with loads is soon followed by more writes. Such a run
//! leaves its sync to the next one, which the node starts when it has handled the loads. Otherwise each write
//! would wait for two syncs, each of which would cover half as much.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_core::Time;
use quorate_storage::internal::LOG_TARGET;
use quorate_storage::internal::driver::SyncedWrite;
use quorate_storage::internal::driver::health::HealthCheck;
use quorate_storage::internal::shared::write_bytes;
use quorate_storage::io::WriteId;
use quorate_storage::{Key, Storage, StorageError, Write};

use crate::hints::{Due, HintQueue};
use crate::types::io::{HintId, Input, Output};

pub(super) struct Disk {
    storage: Box<dyn Storage>,
    hint_queue: HintQueue,
    /// The node's time and the wall clock, from the last [`Job::Hints`].
    now: Time,
    wall: Time,
    /// How many hints had been delivered or had expired at the last sync of their removal.
    removed: u64,
    /// The newest batch that was written, if its sync was postponed.
    postponed: Option<WriteId>,
    pub(super) shared: Shared,
}

/// What the storage worker tells the node's task, beside the inputs of the core.
#[derive(Clone, Default)]
pub(super) struct Shared {
    pub(super) hints: SharedHintCounts,
    needs_sync: Arc<AtomicBool>,
}

/// The hint figures of [`Progress`](crate::status::Progress).
#[derive(Clone, Copy, Default)]
pub(super) struct HintCounts {
    pub(super) queued: usize,
    pub(super) delivered: u64,
    pub(super) expired: u64,
    pub(super) rejected: u64,
}

/// Written by the storage worker, and read by the node's task.
#[derive(Clone, Default)]
pub(super) struct SharedHintCounts(Arc<Mutex<HintCounts>>);

/// The core's batches that wait to be written as one. Each write is a transaction in a database, and the core
/// seals a batch in each turn.
#[derive(Default)]
struct Unwritten {
    writes: Vec<Write>,
    bytes: usize,
}

/// What one group of jobs has done so far.
#[derive(Default)]
struct Run {
    unwritten: Unwritten,
    /// The newest batch of the core that is not durable yet.
    newest: Option<WriteId>,
    /// The results that need no sync.
    inputs: Vec<Input>,
    has_loaded: bool,
    /// Whether the sync cannot be postponed.
    must_sync: bool,
    /// The new hints, and whether the queue took each.
    hints: Vec<(HintId, bool)>,
    has_changed_hints: bool,
}

/// A unit of storage work.
pub(crate) enum Job {
    /// A storage output of the core.
    Output(Output),
    /// Replays the hints that are due at this node time and wall clock.
    Hints {
        now: Time,
        wall: Time,
    },
    /// Makes its run sync all that was written.
    Sync,
    Check(HealthCheck),
    Write(SyncedWrite),
}

impl Disk {
    pub(super) fn new(storage: Box<dyn Storage>, hint_queue: HintQueue) -> Self {
        let shared = Shared::default();
        shared.hints.lock().queued = hint_queue.len();
        Self { storage, hint_queue, now: Time::ZERO, wall: Time::ZERO, removed: 0, postponed: None, shared }
    }

    /// Runs one job, without a sync.
    fn run_job(&mut self, job: Job, run: &mut Run) -> Result<(), StorageError> {
        let storage = self.storage.as_mut();
        match job {
            Job::Sync => run.must_sync = true,
            Job::Write(write) => {
                run.unwritten.write_to(storage)?;
                write.run(storage)?;
            }
            Job::Check(check) => check.run(storage)?,
            Job::Hints { now, wall } => {
                self.now = now;
                self.wall = wall;
                run.has_changed_hints = true;
                replay_hints(&mut self.hint_queue, storage, now, wall, &mut self.removed, |input| {
                    run.inputs.push(input)
                });
            }
            Job::Output(Output::Persist { id, batch }) => {
                run.unwritten.add(batch, storage)?;
                run.newest = Some(id);
            }
            Job::Output(Output::Load { key }) => {
                if run.unwritten.last_write_of(&key).is_some() {
                    run.unwritten.write_to(storage)?;
                }
                let record = storage.get(&key)?;
                run.inputs.push(Input::Loaded { key, record });
                run.has_loaded = true;
            }
            Job::Output(Output::Scan { id, keyspace, from, bytes_max }) => {
                run.unwritten.write_to(storage)?;
                let scanned = storage.scan(keyspace, &from, bytes_max)?;
                run.inputs.push(Input::Scanned { id, scanned });
            }
            Job::Output(Output::KeepHint { id, owner, key, record }) => {
                let kept = self.hint_queue.keep(storage, self.wall, owner, &key, &record);
                run.hints.push((id, log_hint_failure(kept).unwrap_or(false)));
                run.has_changed_hints = true;
                // The hints share the sync of the records.
                run.must_sync = true;
            }
            Job::Output(Output::Replayed { id, delivered }) => {
                self.hint_queue.replayed(self.now, id, delivered)
            }
            // The host submits no other output.
            Job::Output(Output::Send { .. } | Output::Reply { .. } | Output::Event(_)) => {}
        }
        Ok(())
    }

    fn count_hints(&self, rejected: usize) {
        let mut counts = self.shared.hints.lock();
        *counts = HintCounts {
            queued: self.hint_queue.len(),
            delivered: self.hint_queue.delivered(),
            expired: self.hint_queue.expired(),
            rejected: counts.rejected + rejected as u64,
        };
    }

    /// Runs the jobs in order. If any was a write, syncs once and reports the newest, now or in the next run.
    pub(super) fn run_jobs(
        &mut self,
        jobs: impl Iterator<Item = Job>,
        mut done: impl FnMut(Input),
    ) -> Result<(), Arc<StorageError>> {
        let postponed = self.postponed.take();
        // Storage that does not block has no slow sync to save.
        let must_sync = postponed.is_some() || !self.storage.blocks();
        let mut run = Run { newest: postponed, must_sync, ..Run::default() };
        for job in jobs {
            self.run_job(job, &mut run)?;
        }
        if run.newest.is_some() && run.has_loaded && !run.must_sync {
            self.postponed = run.newest.take();
            // This comes before the inputs, so that the turn which handles them sees it.
            self.shared.needs_sync.store(true, Ordering::Release);
        }
        for input in run.inputs {
            done(input);
        }

        run.unwritten.write_to(self.storage.as_mut())?;
        let has_hints = !run.hints.is_empty();
        let is_flushed =
            has_hints && log_hint_failure(self.hint_queue.flush(self.storage.as_mut())).is_some();
        if let Some(newest) = run.newest {
            self.storage.sync()?;
            done(Input::Persisted(newest));
        }
        // After a failure of the hint queue, the node continues without hints.
        let is_synced = is_flushed && log_hint_failure(self.hint_queue.sync(self.storage.as_mut())).is_some();
        if run.has_changed_hints {
            self.count_hints(run.hints.iter().filter(|(_, kept)| !(*kept && is_synced)).count());
        }
        for (id, kept) in run.hints {
            done(Input::HintKept { id, kept: kept && is_synced });
        }
        Ok(())
    }

    pub(super) fn may_block(&self) -> bool {
        self.storage.blocks() && !quorate_driver::simulation::is_active()
    }
}

impl Unwritten {
    fn add(&mut self, batch: Vec<Write>, storage: &mut dyn Storage) -> Result<(), StorageError> {
        for write in batch {
            let bytes = write_bytes(&write);
            // Concurrent updates of one set or map each write its whole record. The writes become one atomic
            // batch, so only the last counts. For a small record, the search costs more than it saves.
            let earlier = match &write {
                Write::Record { key, .. } if bytes >= REPLACING_BYTES_MIN => self.last_write_of(key),
                _ => None,
            };
            self.bytes += bytes;
            match earlier {
                Some(at) => self.bytes -= write_bytes(&std::mem::replace(&mut self.writes[at], write)),
                None => self.writes.push(write),
            }
        }
        if self.writes.len() >= UNWRITTEN_MAX || self.bytes >= UNWRITTEN_BYTES_MAX {
            self.write_to(storage)?;
        }
        Ok(())
    }

    fn last_write_of(&self, wanted: &Key) -> Option<usize> {
        self.writes.iter().rposition(|write| matches!(write, Write::Record { key, .. } if key == wanted))
    }

    fn write_to(&mut self, storage: &mut dyn Storage) -> Result<(), StorageError> {
        if !self.writes.is_empty() {
            storage.write(&self.writes)?;
            self.writes.clear();
            self.bytes = 0;
        }
        Ok(())
    }
}

impl Shared {
    /// Returns a [`Job::Sync`] if a sync was postponed since the last call.
    pub(super) fn due_sync(&self) -> Option<Job> {
        self.needs_sync.swap(false, Ordering::Acquire).then_some(Job::Sync)
    }
}

impl SharedHintCounts {
    pub(super) fn get(&self) -> HintCounts {
        *self.lock()
    }

    fn lock(&self) -> MutexGuard<'_, HintCounts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Passes the hints that are due to the node. `removed` is the number of delivered and expired hints whose
/// removal was synced.
fn replay_hints(
    queue: &mut HintQueue,
    storage: &mut dyn Storage,
    now: Time,
    wall: Time,
    removed: &mut u64,
    mut done: impl FnMut(Input),
) {
    let expired_before = queue.expired();
    for Due { id, owner, key, record } in log_hint_failure(queue.due(storage, now, wall)).unwrap_or_default()
    {
        done(Input::Replay { id, owner, key, record });
    }
    let expired = queue.expired();
    if *removed != expired + queue.delivered() {
        *removed = expired + queue.delivered();
        log_hint_failure(queue.sync(storage));
    }
    // Warn each time that the count doubles.
    if expired.checked_ilog2() > expired_before.checked_ilog2() {
        tracing::warn!(
            target: LOG_TARGET,
            "{expired} hints have expired; any sloppy writes among them that reached no replica are lost"
        );
    }
}

/// Logs a failure of the hint queue, which does not stop the node.
fn log_hint_failure<T>(result: Result<T, StorageError>) -> Option<T> {
    result
        .inspect_err(|error| tracing::warn!(target: LOG_TARGET, %error, "storing hints failed, so hints may be lost; check the disk"))
        .ok()
}

/// Each read searches the unwritten records.
const UNWRITTEN_MAX: usize = 512;
const UNWRITTEN_BYTES_MAX: usize = 1 << 20;
const REPLACING_BYTES_MIN: usize = 2 << 10;

#[cfg(test)]
mod tests {
    use quorate_core::StoreId;
    use quorate_storage::{KeyspaceId, SimulatedStorage};

    use super::*;

    #[test]
    fn only_the_last_large_record_of_a_key_is_written() {
        let write = |name: &'static str, version: Option<u8>| Write::Record {
            key: Key::new(KeyspaceId::new(1), name),
            record: version.map(|version| vec![version; 100_000].into()),
        };
        let mut storage = SimulatedStorage::new(StoreId::new(1));
        let mut unwritten = Unwritten::default();
        for version in 0..64 {
            unwritten.add(vec![write("a", Some(version))], &mut storage).unwrap();
        }
        unwritten
            .add(vec![write("b", Some(1)), write("b", None), write("b", Some(2))], &mut storage)
            .unwrap();
        assert_eq!(storage.unsynced(), 0);
        assert!(unwritten.writes == [write("a", Some(63)), write("b", Some(1)), write("b", Some(2))]);
        assert_eq!(unwritten.bytes, unwritten.writes.iter().map(write_bytes).sum::<usize>());
    }
}
