use std::sync::Weak;
use std::time::Duration;

use quorate_core::NodeId;
use quorate_driver::{Inbox, SharedWriter, simulation};
use tokio::sync::oneshot;
use tokio::task::{AbortHandle, spawn_blocking};

use super::{RaftHost, Stop, StopReason};
use crate::engine::io::{Input, LoadRequest};
use crate::engine::{EngineInput, SnapshotReader, SnapshotTask, Snapshots};
use crate::entry::Entry;
use crate::envelope::Envelope;
use crate::links::Links;
use crate::state_machine::StateMachine;
use crate::storage::{HealthCheck, SnapshotMeta, Storage, StorageError, Write, WriteId};

/// A storage operation.
pub(crate) enum DiskJob {
    /// A write, and the message to send once it is durable.
    Write(Write, Option<Acknowledgement>),
    Load(LoadRequest),
    Snapshot(SnapshotTask),
    Restore(SnapshotMeta, oneshot::Sender<SnapshotReader>),
}

type Acknowledgement = Box<(NodeId, Envelope)>;

/// Runs storage operations, with group commit.
pub(super) struct Disk {
    storage: Box<dyn Storage>,
    snapshots: Snapshots,
    writer: Option<SharedWriter>,
    /// The newest write since the last sync.
    unsynced: Option<WriteId>,
    /// The newest one since the last sync, which makes the earlier ones redundant.
    acknowledgement: Option<Acknowledgement>,
    /// Weak, so that a stuck disk does not keep a stopped node's protocol registered.
    links: Weak<dyn Links>,
    monitor: Option<AbortHandle>,
}

impl Disk {
    /// Starts the storage's health check, if it has one.
    pub(super) fn new<S: StateMachine>(
        storage: Box<dyn Storage>,
        snapshots: Snapshots,
        links: Weak<dyn Links>,
        inbox: &Inbox<RaftHost<S>>,
    ) -> Self {
        let monitor = storage.health_check().map(|check| {
            let inbox = inbox.clone();
            tokio::spawn(async move { inbox.stop(Stop::Failed(failure(check).await.into())) }).abort_handle()
        });
        Self {
            writer: storage.shared_writer().filter(|_| !simulation::is_active()),
            storage,
            snapshots,
            unsynced: None,
            acknowledgement: None,
            links,
            monitor,
        }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.monitor.iter().for_each(AbortHandle::abort);
    }
}

/// Waits until a check fails. Of the nodes that share it, one runs it, and the others wait without a timer.
async fn failure(check: HealthCheck) -> StorageError {
    let mut failure = check.turn.lock().await;
    loop {
        if let Some(error) = &*failure {
            return error.clone();
        }
        let check = check.clone();
        let run = move || check.run();
        match if simulation::is_active() { Ok(run()) } else { spawn_blocking(run).await } {
            Ok(Err(error)) => *failure = Some(error),
            Err(error) if error.is_panic() => {
                *failure = Some(StorageError::Failed(format!("its health check: {error}")))
            }
            _ => tokio::time::sleep(CHECK_INTERVAL).await,
        }
    }
}

impl<S: StateMachine> quorate_driver::Storage<RaftHost<S>> for Disk {
    /// Runs the jobs in order. If any was a write, syncs once and reports the newest.
    fn run(
        &mut self,
        jobs: impl Iterator<Item = DiskJob>,
        mut complete: impl FnMut(EngineInput),
    ) -> Result<(), StopReason> {
        let Self { storage, snapshots, unsynced, acknowledgement, links, .. } = self;
        for job in merged(jobs) {
            match job {
                DiskJob::Write(write, reply) => {
                    storage.write(&write)?;
                    (*unsynced, *acknowledgement) = (Some(write.id), reply.or(acknowledgement.take()));
                }
                DiskJob::Load(request) => {
                    let entries = storage.entries(request.from, request.to, request.max_bytes)?;
                    complete(Input::Loaded { request, entries }.into());
                }
                DiskJob::Snapshot(task) => {
                    snapshots.run(task, storage.as_mut())?.into_iter().for_each(&mut complete)
                }
                DiskJob::Restore(meta, reply) => drop(reply.send(snapshots.open(meta, storage.as_mut())?)),
            }
        }
        if let Some(newest) = unsynced.take() {
            storage.sync()?;
            complete(Input::Persisted(newest).into());
            if let Some((to, envelope)) = acknowledgement.take().map(|reply| *reply) {
                // A refusal counts as message loss.
                let _ = links.upgrade().map(|links| links.send_envelope(to, envelope));
            }
        }
        Ok(())
    }

    fn blocks(&self) -> bool {
        self.storage.blocks() && !simulation::is_active()
    }

    /// Reads and snapshots would delay the other groups.
    fn shared_writer(&self, job: &DiskJob) -> Option<&SharedWriter> {
        self.writer.as_ref().filter(|_| matches!(job, DiskJob::Write(Write { snapshot: None, .. }, _)))
    }

    fn stage(&mut self, jobs: Vec<DiskJob>, _: impl FnMut(EngineInput)) -> Result<(), StopReason> {
        for job in merged(jobs.into_iter()) {
            let DiskJob::Write(write, reply) = job else { unreachable!("only writes have a shared writer") };
            self.storage.stage(&write)?;
            (self.unsynced, self.acknowledgement) = (Some(write.id), reply.or(self.acknowledgement.take()));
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
                (write.id, *reply) = (next.id, newer.or(reply.take()));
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

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The most bytes of entries in a merged write. Larger ones are no faster, and burden custom storages.
const MERGED_BYTES_MAX: usize = 8 << 20;
