//! Runs a store's jobs on its storage and its hint queue.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_core::Time;
use quorate_storage::internal::LOG_TARGET;
use quorate_storage::internal::driver::SyncedWrite;
use quorate_storage::internal::driver::health::HealthCheck;
use quorate_storage::internal::shared::write_bytes;
use quorate_storage::{Key, Storage, StorageError, Write};

use super::host::StoreHost;
use crate::hints::{Due, Shelf};
use crate::types::io::{Input, Output};

pub(super) struct Disk {
    storage: Box<dyn Storage>,
    hint_queue: Shelf,
    /// The node's time and the wall clock, from the last [`Job::Hints`].
    now: Time,
    wall: Time,
    /// How many hints had been delivered or had expired at the last sync of their removal.
    removed: u64,
    pub(super) hints: SharedHintCounts,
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

/// The core's batches that wait to be written as one. Each write is a transaction in a database, and the core seals a batch
/// in each turn.
#[derive(Default)]
struct Unwritten {
    writes: Vec<Write>,
    bytes: usize,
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
    Check(HealthCheck),
    Write(SyncedWrite),
}

impl Disk {
    pub(super) fn new(storage: Box<dyn Storage>, hint_queue: Shelf) -> Self {
        let hints = SharedHintCounts::default();
        hints.lock().queued = hint_queue.len();
        Self { storage, hint_queue, now: Time::ZERO, wall: Time::ZERO, removed: 0, hints }
    }
}

impl quorate_driver::Storage<StoreHost> for Disk {
    /// Runs the jobs in order. If any was a write, syncs once and reports the newest.
    fn run(
        &mut self,
        jobs: impl Iterator<Item = Job>,
        mut done: impl FnMut(Input),
    ) -> Result<(), Arc<StorageError>> {
        let Self { storage, hint_queue, now: hints_now, wall: hints_wall, removed, hints: counts } = self;
        let mut newest = None;
        let mut hints = Vec::new();
        let mut is_changed = false;
        let mut unwritten = Unwritten::default();
        for job in jobs {
            is_changed |= matches!(job, Job::Hints { .. } | Job::Output(Output::KeepHint { .. }));
            let job = match job {
                Job::Output(job) => job,
                Job::Write(write) => {
                    unwritten.write_to(storage.as_mut())?;
                    write.run(storage.as_mut())?;
                    continue;
                }
                Job::Check(check) => {
                    check.run(storage.as_ref())?;
                    continue;
                }
                Job::Hints { now, wall } => {
                    *hints_now = now;
                    *hints_wall = wall;
                    replay_hints(hint_queue, now, wall, removed, &mut done);
                    continue;
                }
            };
            match job {
                Output::Persist { id, batch } => {
                    unwritten.add(batch, storage.as_mut())?;
                    newest = Some(id);
                }
                Output::Load { key } => {
                    if unwritten.has(&key) {
                        unwritten.write_to(storage.as_mut())?;
                    }
                    let record = storage.get(&key)?;
                    done(Input::Loaded { key, record });
                }
                Output::Scan { id, keyspace, from, bytes_max } => {
                    unwritten.write_to(storage.as_mut())?;
                    let scanned = storage.scan(keyspace, &from, bytes_max)?;
                    done(Input::Scanned { id, scanned });
                }
                Output::KeepHint { id, owner, key, record } => {
                    let kept = hint_queue.keep(*hints_wall, owner, &key, &record);
                    hints.push((id, log_hint_failure(kept).unwrap_or(false)));
                }
                Output::Replayed { id, delivered } => hint_queue.replayed(*hints_now, id, delivered),
                // The host submits no other output.
                Output::Send { .. } | Output::Reply { .. } | Output::Event(_) => {}
            }
        }
        unwritten.write_to(storage.as_mut())?;
        // Hints in the storage share the sync of the records.
        let is_flushed = hints.is_empty() || log_hint_failure(hint_queue.flush()).is_some();
        if let Some(newest) = newest {
            storage.sync()?;
            done(Input::Persisted(newest));
        }
        // After a failure of the hint log, the node continues without hints.
        let is_synced = hints.is_empty() || (is_flushed && log_hint_failure(hint_queue.sync()).is_some());
        if is_changed {
            let mut counts = counts.lock();
            let rejected =
                counts.rejected + hints.iter().filter(|(_, kept)| !(*kept && is_synced)).count() as u64;
            *counts = HintCounts {
                queued: hint_queue.len(),
                delivered: hint_queue.delivered(),
                expired: hint_queue.expired(),
                rejected,
            };
        }
        for (id, kept) in hints {
            done(Input::HintKept { id, kept: kept && is_synced });
        }
        Ok(())
    }

    fn blocks(&self) -> bool {
        self.storage.blocks() || self.hint_queue.blocks()
    }
}

impl Unwritten {
    fn add(&mut self, mut batch: Vec<Write>, storage: &mut dyn Storage) -> Result<(), StorageError> {
        self.bytes += batch.iter().map(write_bytes).sum::<usize>();
        self.writes.append(&mut batch);
        if self.writes.len() >= UNWRITTEN_MAX || self.bytes >= UNWRITTEN_BYTES_MAX {
            self.write_to(storage)?;
        }
        Ok(())
    }

    fn has(&self, wanted: &Key) -> bool {
        self.writes.iter().any(|write| matches!(write, Write::Record { key, .. } if key == wanted))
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

impl SharedHintCounts {
    pub(super) fn get(&self) -> HintCounts {
        *self.lock()
    }

    fn lock(&self) -> MutexGuard<'_, HintCounts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Passes the hints that are due to the node. `removed` is the number of delivered and expired hints whose removal was synced.
fn replay_hints(queue: &mut Shelf, now: Time, wall: Time, removed: &mut u64, mut done: impl FnMut(Input)) {
    let expired_before = queue.expired();
    for Due { id, owner, key, record } in log_hint_failure(queue.due(now, wall)).unwrap_or_default() {
        done(Input::Replay { id, owner, key, record });
    }
    let expired = queue.expired();
    if *removed != expired + queue.delivered() {
        *removed = expired + queue.delivered();
        log_hint_failure(queue.sync());
    }
    // Warn each time that the count doubles.
    if expired.checked_ilog2() > expired_before.checked_ilog2() {
        tracing::warn!(
            target: LOG_TARGET,
            "{expired} hints have expired; any sloppy writes among them that reached no replica are lost"
        );
    }
}

/// Logs a failure of the hint log, which does not stop the node.
fn log_hint_failure<T>(result: Result<T, StorageError>) -> Option<T> {
    result
        .inspect_err(|error| tracing::warn!(target: LOG_TARGET, %error, "hint log failed; hints may be lost, check its disk"))
        .ok()
}

/// Each read searches the unwritten records.
const UNWRITTEN_MAX: usize = 512;
const UNWRITTEN_BYTES_MAX: usize = 1 << 20;
