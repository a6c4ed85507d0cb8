use quorate_core::NodeId;
use tokio::sync::oneshot;

use super::{RaftHost, StopReason};
use crate::engine::EngineInput;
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
pub(super) struct Disk(pub(super) Box<dyn Storage>);

impl<S: StateMachine> quorate_driver::Storage<RaftHost<S>> for Disk {
    /// Runs the jobs in order. If any was a write, syncs once and reports the newest.
    fn run(
        &mut self,
        jobs: impl Iterator<Item = DiskJob>,
        mut complete: impl FnMut(EngineInput),
    ) -> Result<(), StopReason> {
        let (storage, done) = (self.0.as_mut(), &mut |input: Input| complete(input.into()));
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

/// The most bytes of entries in a merged write. Larger ones are no faster, and burden custom storages.
const MERGED_BYTES_MAX: usize = 8 << 20;
