//! Runs the engine's storage operations, with group commit: all writes that are queued together share one
//! sync.
//!
//! Raft requires that a vote or an entry is durable before the node acknowledges it. So `Input::Persisted`
//! and a follower's acknowledgement both wait for that sync.

use std::sync::{Arc, Weak};

use quorate_driver::{SharedWriter, simulation};

use super::RaftHost;
use super::disk_job::{Acknowledgement, DiskJob};
use super::monitor::Monitor;
use crate::engine::tasks::HealStep;
use crate::engine::{Input, Snapshots};
use crate::node::links::Links;
use crate::node::stop::StopReason;
use crate::storage::{Damage, Maintenance, Storage, StorageError, Write, WriteId};
use crate::types::config::Config;
use crate::types::entry::Entry;

/// Runs storage operations, with group commit.
pub(super) struct Disk {
    storage: Box<dyn Storage>,
    snapshots: Snapshots,
    writer: Option<SharedWriter>,
    /// The newest write since the last sync.
    unsynced: Option<WriteId>,
    /// The newest acknowledgement since the last sync, which makes the earlier ones redundant.
    acknowledgement: Option<Acknowledgement>,
    /// Weak, so that a stuck disk does not keep a stopped node's protocol registered.
    links: Weak<dyn Links>,
    _monitor: Option<Monitor>,
    /// The maintenance of a log that heals, and this node's group.
    healer: Option<(Arc<dyn Maintenance>, u64)>,
    /// Whether that log has failed. Jobs are dropped until it is replaced.
    is_suspended: bool,
    #[cfg(feature = "metrics")]
    sync_timer: super::metrics::SyncTimer,
}

impl Disk {
    pub(super) fn new(
        #[cfg_attr(not(feature = "metrics"), expect(unused_variables, reason = "only the metrics need it"))]
        config: &Config,
        storage: Box<dyn Storage>,
        snapshots: Snapshots,
        links: Weak<dyn Links>,
        monitor: Option<Monitor>,
        healer: Option<(Arc<dyn Maintenance>, u64)>,
    ) -> Self {
        Self {
            writer: if simulation::is_active() { None } else { storage.shared_writer() },
            storage,
            snapshots,
            unsynced: None,
            acknowledgement: None,
            links,
            _monitor: monitor,
            healer,
            is_suspended: false,
            #[cfg(feature = "metrics")]
            sync_timer: super::metrics::SyncTimer::new(config),
        }
    }

    fn run_job(&mut self, job: DiskJob, is_staged: bool) -> Result<Option<Input>, StorageError> {
        let storage = self.storage.as_mut();
        match job {
            DiskJob::Heal(HealStep::Suspend) => self.suspend(),
            DiskJob::Heal(HealStep::Confirmed { is_suspended, valid_for }) => {
                let Some((log, group)) = &self.healer else { return Ok(None) };
                // The log's state has changed since the engine sent this confirmation.
                if is_suspended != self.is_suspended {
                    return Ok(None);
                }
                let is_sound = match log.confirm(*group, is_suspended, valid_for) {
                    // A node that can still work is better left running.
                    Err(StorageError::Damaged(reason)) if !is_suspended => {
                        return Ok(Some(Damage::NotHealable(reason).into()));
                    }
                    result => result?,
                };
                if is_sound && is_suspended {
                    let recovered = storage.recover()?;
                    self.is_suspended = false;
                    return Ok(Some(Damage::LogReplaced(Box::new(recovered)).into()));
                }
            }
            DiskJob::Restore(_, reply) if self.is_suspended => {
                drop(reply.send(Err(StorageError::corruption("the log has failed").into())))
            }
            _ if self.is_suspended => {}
            DiskJob::Write(write, reply) => {
                #[cfg(feature = "metrics")]
                if self.unsynced.is_none() {
                    self.sync_timer.start();
                }
                if is_staged {
                    storage.stage(&write)?;
                } else {
                    storage.write(&write)?;
                }
                self.unsynced = Some(write.id);
                self.acknowledgement = reply.or(self.acknowledgement.take());
            }
            DiskJob::Load(request) => {
                let entries = storage.entries(request.from, request.to, request.max_bytes)?;
                return Ok(Some(Input::Loaded { request, entries }));
            }
            DiskJob::Snapshot(task) => return self.snapshots.run(task, storage),
            DiskJob::Restore(meta, reply) => drop(reply.send(self.snapshots.open(meta, storage))),
        }
        Ok(None)
    }

    fn suspend(&mut self) {
        self.is_suspended = true;
        self.unsynced = None;
        self.acknowledgement = None;
        self.snapshots.forget();
    }

    /// Corruption does not stop a node whose log heals.
    fn suspend_if_healable(&mut self, error: StorageError) -> Result<Option<Input>, StorageError> {
        let cause = match error.corrupt_data() {
            Some(cause) if self.healer.is_some() => cause.to_owned(),
            _ => return Err(error),
        };
        self.suspend();
        Ok(Some(Damage::LogFailed(cause, None).into()))
    }
}

impl quorate_driver::Storage<RaftHost> for Disk {
    /// Runs the jobs in order. If any was a write, syncs once and reports the newest.
    fn run(
        &mut self,
        jobs: impl Iterator<Item = DiskJob>,
        mut complete: impl FnMut(Input),
    ) -> Result<(), StopReason> {
        for job in merged(jobs) {
            if let Some(input) = self.run_job(job, false).or_else(|error| self.suspend_if_healable(error))? {
                complete(input);
            }
        }
        if let Some(newest) = self.unsynced.take() {
            let synced = self.storage.sync().map(|()| Some(Input::Persisted(newest)));
            #[cfg(feature = "metrics")]
            self.sync_timer.finish();
            if let Some(input) = synced.or_else(|error| self.suspend_if_healable(error))? {
                complete(input);
            }
            // After a failed sync, `suspend` has dropped the acknowledgement.
            if let Some(acknowledgement) = self.acknowledgement.take() {
                let (to, envelope) = *acknowledgement;
                if let Some(links) = self.links.upgrade() {
                    // A refusal counts as message loss.
                    let _ = links.send(to, envelope);
                }
            }
        }
        Ok(())
    }

    fn blocks(&self) -> bool {
        self.storage.blocks() && !simulation::is_active()
    }

    /// Reads and snapshots would delay the other groups.
    fn shared_writer(&self, job: &DiskJob) -> Option<&SharedWriter> {
        match job {
            DiskJob::Write(Write { snapshot: None, .. }, _) => self.writer.as_ref(),
            _ => None,
        }
    }

    fn stage(&mut self, jobs: Vec<DiskJob>, mut complete: impl FnMut(Input)) -> Result<(), StopReason> {
        for job in merged(jobs.into_iter()) {
            if let Some(input) = self.run_job(job, true).or_else(|error| self.suspend_if_healable(error))? {
                complete(input);
            }
        }
        Ok(())
    }
}

/// Merges each write with the appends that follow it.
fn merged(jobs: impl Iterator<Item = DiskJob>) -> impl Iterator<Item = DiskJob> {
    let mut jobs = jobs.peekable();
    std::iter::from_fn(move || {
        let mut job = jobs.next()?;
        if let (DiskJob::Write(write, reply), Some(_)) = (&mut job, jobs.peek()) {
            let mut bytes = cost(write);
            while let Some(DiskJob::Write(next, newer)) =
                jobs.next_if(|job| appends(job, MERGED_BYTES_MAX.saturating_sub(bytes)))
            {
                bytes += cost(&next);
                write.entries.extend(next.entries);
                write.id = next.id;
                *reply = newer.or(reply.take());
            }
        }
        Some(job)
    })
}

/// The total cost of a write's entries, in bytes.
fn cost(write: &Write) -> usize {
    write.entries.iter().map(Entry::cost).sum()
}

/// Whether the job only appends, and at most `bytes_max`, so it can merge into the previous write.
fn appends(job: &DiskJob, bytes_max: usize) -> bool {
    let DiskJob::Write(write, _) = job else { return false };
    let Write { id: _, hard_state, snapshot, restart_after, discard_before, truncate_from, entries: _ } =
        write;
    hard_state.is_none()
        && snapshot.is_none()
        && restart_after.is_none()
        && discard_before.is_none()
        && truncate_from.is_none()
        && cost(write) <= bytes_max
}

/// The most bytes of entries in a merged write. Larger ones are no faster, and burden custom storages.
const MERGED_BYTES_MAX: usize = 8 << 20;
