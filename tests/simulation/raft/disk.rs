use std::collections::VecDeque;

use quorate_raft::engine::{ApplyError, Input, LoadRequest, SnapshotReader, SnapshotTask, Snapshots};
use quorate_raft::storage::{SnapshotMeta, Storage, StorageError, Write, WriteId};

use super::medium::Medium;
use super::shadow::{Shadow, Written};

/// The storage thread. It writes everything queued, syncs once and reports the newest write. Time passes
/// between these steps, so a crash can interrupt them.
#[derive(Debug)]
pub(super) struct Disk {
    pub(super) medium: Medium,
    queue: VecDeque<Job>,
    /// Snapshots that were read for the state machine.
    pub(super) opened: VecDeque<SnapshotReader>,
    pub(super) snapshots: Snapshots,
    newest: Option<WriteId>,
    pub(super) busy: bool,
    pub(super) ledger: Ledger,
}

/// The writes that a storage was given, for checking its recovery.
#[derive(Debug)]
pub struct Ledger {
    /// The state that is definitely durable.
    pub(super) durable: Shadow,
    /// Written, not synced.
    unsynced: Vec<Written>,
}

#[derive(Debug)]
pub(super) enum Job {
    Write(Box<Write>, Written),
    Load(LoadRequest),
    /// Reads the newest snapshot for the state machine, as of this place in the order of writes.
    Restore(SnapshotMeta),
    Snapshot(SnapshotTask),
}

impl Disk {
    pub(super) fn new(medium: Medium, durable: Shadow, snapshots: Snapshots) -> Self {
        let ledger = Ledger { durable, unsynced: Vec::new() };
        Self {
            medium,
            queue: VecDeque::new(),
            opened: VecDeque::new(),
            snapshots,
            newest: None,
            busy: false,
            ledger,
        }
    }

    pub(super) fn push(&mut self, job: Job) {
        self.queue.push_back(job);
    }

    pub(super) fn has_work(&self) -> bool {
        !self.busy && !self.queue.is_empty()
    }

    /// Executes the queued jobs without syncing. Loads are answered immediately. Returns whether a sync must
    /// follow.
    pub(super) fn write(&mut self, answers: &mut Vec<Input>) -> Result<bool, ApplyError> {
        for job in self.queue.drain(..) {
            match job {
                Job::Write(write, written) => {
                    // Record it first, because a write that a crash interrupts may partly survive.
                    self.ledger.unsynced.push(written);
                    self.newest = Some(write.id);
                    self.medium.storage.write(&write)?;
                }
                Job::Load(request) => {
                    let entries = self.medium.storage.entries(request.from, request.to, request.max_bytes)?;
                    answers.push(Input::Loaded { request, entries });
                }
                Job::Restore(meta) => {
                    self.opened.push_back(self.snapshots.open(meta, &mut self.medium.storage)?)
                }
                Job::Snapshot(task) => answers.extend(self.snapshots.run(task, &mut self.medium.storage)?),
            }
        }
        Ok(self.newest.is_some())
    }

    /// Syncs what was written.
    pub(super) fn sync(&mut self) -> Result<Option<WriteId>, StorageError> {
        self.medium.storage.sync()?;
        let Ledger { durable, unsynced } = &mut self.ledger;
        unsynced.drain(..).for_each(|written| durable.write(&written));
        Ok(self.newest.take())
    }
}

impl Ledger {
    /// Checks a recovery: it must contain the durable writes and a prefix of the unsynced ones.
    ///
    /// # Errors
    ///
    /// Describes the writes and the recovered state.
    pub fn judge(&self, recovered: &Shadow) -> Result<(), String> {
        let mut expected = self.durable.clone();
        if recovered.agrees_with(&expected) {
            return Ok(());
        }
        for written in &self.unsynced {
            for step in 0..written.steps() {
                expected.write_step(written, step);
                if recovered.agrees_with(&expected) {
                    return Ok(());
                }
            }
        }
        Err(format!(
            "durable was {:?}, then {} writes without a sync came to {expected:?}; recovered was {recovered:?}",
            self.durable,
            self.unsynced.len()
        ))
    }
}
