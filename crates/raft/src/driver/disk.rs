use tokio::sync::oneshot;

use super::{RaftHost, StopReason};
use crate::engine::io::{Input, LoadRequest};
use crate::engine::{EngineInput, SnapshotReader, SnapshotTask, Snapshots};
use crate::entry::Entry;
use crate::state_machine::StateMachine;
use crate::storage::{SnapshotMeta, Storage, Write};

/// A storage operation.
pub(crate) enum DiskJob {
    Write(Write),
    Load(LoadRequest),
    Snapshot(SnapshotTask),
    Restore(SnapshotMeta, oneshot::Sender<SnapshotReader>),
}

/// Runs storage operations, with group commit.
pub(super) struct Disk(pub(super) Box<dyn Storage>, pub(super) Snapshots);

impl<S: StateMachine> quorate_driver::Storage<RaftHost<S>> for Disk {
    /// Runs the jobs in order. If any was a write, syncs once and reports the newest.
    fn run(
        &mut self,
        jobs: impl Iterator<Item = DiskJob>,
        mut complete: impl FnMut(EngineInput),
    ) -> Result<(), StopReason> {
        let Self(storage, snapshots) = self;
        let mut newest = None;
        let mut jobs = jobs.peekable();
        while let Some(mut job) = jobs.next() {
            if let (DiskJob::Write(write), Some(_)) = (&mut job, jobs.peek()) {
                let mut bytes = cost(write);
                while let Some(DiskJob::Write(next)) =
                    jobs.next_if(|job| appends(job, MERGED_BYTES_MAX.saturating_sub(bytes)))
                {
                    bytes += cost(&next);
                    write.entries.extend(next.entries);
                    write.id = next.id;
                }
            }
            match job {
                DiskJob::Write(write) => {
                    storage.write(&write)?;
                    newest = Some(write.id);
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
        if let Some(newest) = newest {
            storage.sync()?;
            complete(Input::Persisted(newest).into());
        }
        Ok(())
    }

    fn blocks(&self) -> bool {
        self.0.blocks()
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

/// The most bytes of entries in a merged write. Larger ones are no faster, and burden custom storages.
const MERGED_BYTES_MAX: usize = 8 << 20;
