//! The engine's requests to [`Snapshots`], and their results.

use bytes::Bytes;
use quorate_core::NodeId;

use super::{Applier, Engine, Snapshots};
use crate::entry::{EntryId, Index, Term};
use crate::error::Misconfiguration;
use crate::state_machine::{Command, StateMachine};
use crate::storage::{SnapshotMeta, Storage};

/// Work for [`Snapshots::run`].
#[derive(Clone, Debug)]
pub struct SnapshotTask(pub(crate) Task);

/// The result of work on a snapshot.
#[derive(Clone, Debug)]
pub struct SnapshotDone(pub(crate) Completion);

#[derive(Clone, Debug)]
pub(crate) enum Task {
    /// Reads a chunk for a follower.
    Load { to: NodeId, meta: SnapshotMeta, offset: u64, max_bytes: usize },
    /// Stores a part of the leader's snapshot, if it continues the stored ones.
    Store { download: Download, offset: u64, data: Bytes },
    /// Finds the files that no snapshot from this index on needs.
    Sweep(Index),
    /// Removes one of them.
    Remove,
}

#[derive(Clone, Debug)]
pub(crate) enum Completion {
    /// A local snapshot of `bytes` is written. `data` is what the log's storage must hold.
    Taken { last: EntryId, data: Bytes, bytes: u64 },
    /// The state machine's database is durable up to this entry.
    Synced(EntryId),
    /// The stored snapshot has no data to send, because the database stands in for it.
    NoData,
    /// This many bytes of the leader's snapshot are durable.
    Stored(Download, u64),
    /// There are more files to remove.
    Garbage,
    /// The state has no encoding, for this reason.
    Failed(String),
    /// The state's digest at this index.
    Digest(Index, Option<u64>),
}

/// Identifies a leader's snapshot. Two leaders may serialize the same state differently.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Download {
    pub(crate) term: Term,
    pub(crate) last: EntryId,
    pub(crate) total: u64,
}

impl Engine {
    /// Turns on streamed snapshots and on-disk state machines. Call it before any other method.
    ///
    /// The engine resumes after the state machine's checkpoint. The driver must then carry out the state machine's
    /// outputs with `applier`, and [`EngineOutput::Snapshot`](super::EngineOutput::Snapshot) with the returned
    /// value.
    ///
    /// # Errors
    ///
    /// [`Misconfiguration`] if the checkpoint is ahead of the log or from another cluster, or if the state machine's
    /// application version is older than the log's.
    pub fn attach<S: StateMachine>(
        &mut self,
        applier: &mut Applier<S>,
        storage: &dyn Storage,
    ) -> Result<Snapshots, Misconfiguration> {
        let (applied, files) = (applier.applied(), storage.snapshot_files());
        self.versions.own = Some(applier.application_version);
        self.clocks.are_used |= applier.machine().uses_time();
        self.versions.replaying = Some(self.log.last()).filter(|end| *end > 0);
        self.check_application_version()?;
        let is_from_backup = self.is_newly_recovered() && self.applying.snapshot.index == self.log.last();
        if is_from_backup && applied.index > 0 && applier.instance() != self.identity.instance {
            return Err(Misconfiguration::RestoreOverStateMachine);
        }
        let is_behind = applied.index < self.applying.snapshot.index;
        let is_related = applier.instance().is_none_or(|instance| self.lineage().contains(&instance));
        if !is_related || !applier.bind(self.disk) || !(is_behind || self.log.contains(applied)) {
            return Err(Misconfiguration::ForeignStateMachine { applied, last: self.log.last_id() });
        }
        if !is_behind {
            self.outbox.cancel_restore();
            self.commit = applied.index;
            self.applying.resume(applied.index);
        }
        if applied.index > self.applying.snapshot.index {
            self.compaction.resume(&self.config);
        }
        self.compaction.attach(files.is_some(), applier.on_disk);
        (self.conversion.is_bincode, self.verification.is_enabled) =
            (S::Command::IS_BINCODE, applier.has_digest);
        applier.keep_sessions_in(files.clone());
        Ok(Snapshots::new(files, self.boot, self.config.snapshot_part_bytes))
    }

    pub(super) fn snapshot_done(&mut self, SnapshotDone(completion): SnapshotDone) {
        match completion {
            Completion::Taken { last, data, bytes } => self.snapshot_taken(last, data, Some(bytes)),
            Completion::Synced(last) => self.snapshot_taken(last, crate::storage::streams::IN_DATABASE, None),
            Completion::NoData => self.compaction.want_data(),
            Completion::Stored(download, bytes) => self.part_stored(download, bytes),
            Completion::Garbage => self.outbox.push(Task::Remove),
            Completion::Failed(reason) => self.snapshot_failed(reason),
            Completion::Digest(index, digest) => self.digest_computed(index, digest),
        }
    }
}

impl From<Task> for super::EngineOutput {
    fn from(task: Task) -> Self {
        Self::Snapshot(SnapshotTask(task))
    }
}
