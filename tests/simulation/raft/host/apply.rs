//! A host's state machine task.

use quorate_core::Time;
use quorate_raft::ProposeError;
use quorate_raft::engine::{ApplyError, Committed, Input, ReadId, SnapshotView};
use quorate_raft::storage::{EntryId, EntryPayload, SnapshotMeta};
use quorate_sim::Violation;

use super::{Host, Task};
use crate::raft::disk::Job;
use crate::raft::machine::Machine;
use crate::raft::{Answer, OperationId, Seen};

pub(super) enum Apply {
    Batch(Vec<Committed>),
    Restore(SnapshotMeta),
    Snapshot(EntryId),
    Sync,
    Digest,
    TryMigration,
    Read(ReadId),
}

impl Host {
    pub(super) fn apply(&mut self, now: Time, apply: Apply) -> Result<(), Violation> {
        match apply {
            Apply::Batch(batch) => self.apply_batch(now, batch)?,
            Apply::Restore(meta) => self.restore(now, &meta)?,
            Apply::Snapshot(last) if last != self.machine.last => {
                return Err(self.misdriven(format!("was asked for a snapshot of {last}")));
            }
            Apply::Snapshot(_) => {
                let view = self.application.view().map_err(|error| self.misdriven(error))?;
                let delay = self.rng.duration(self.options.sync_delay.clone()) * 3;
                self.later(delay, Task::WriteSnapshot(Box::new(view)));
            }
            Apply::Sync => {
                let synced = self.application.sync().map_err(|error| self.misdriven(error))?;
                self.count("databases synced for compaction");
                self.input(now, synced);
            }
            Apply::Digest => {
                let digest = self.application.digest().map_err(|error| self.misdriven(error))?;
                self.count("digests computed");
                self.input(now, digest);
            }
            Apply::TryMigration => {
                let tried = self.application.try_migration().map_err(|error| self.misdriven(error))?;
                self.count("migrations tried");
                self.input(now, tried);
            }
            Apply::Read(id) => {
                let operation = OperationId(id.0);
                let (index, value) = (self.machine.last.index, self.machine.state.read(operation));
                self.answer(operation, Answer::Read { index, value });
            }
        }
        Ok(())
    }

    fn apply_batch(&mut self, now: Time, batch: Vec<Committed>) -> Result<(), Violation> {
        let outline =
            |entry: &Committed| (entry.id, entry.proposal, matches!(entry.payload, EntryPayload::Command(_)));
        let entries: Vec<_> = batch.iter().map(outline).collect();
        let mut results = match self.application.apply(batch) {
            // A state machine on disk keeps its idle sessions in a file of the log.
            Err(error @ ApplyError::Storage(_)) => return self.storage_failed(self.disk_chances(), &error),
            results => results.map_err(|error| self.misdriven(error))?.into_iter(),
        };
        self.check_versions()?;
        let registers = self.application.machine();
        let executions = std::mem::take(&mut registers.shared.lock().executions);
        let mut history = std::mem::replace(&mut self.machine.state, registers.state).history;
        let mut executions = executions.into_iter().peekable();
        let mut answers = Vec::new();
        for (id, proposal, is_command) in entries {
            let last = self.machine.last;
            if id.index != last.index + 1 || id.term < last.term {
                return Err(self.misdriven(format!("was given {id} to apply")));
            }
            self.machine.last = id;
            let execution = executions.next_if(|execution| execution.context.index() == id.index);
            history = execution.map_or(history, |execution| execution.history);
            let answer = is_command.then(|| results.next()).flatten().map(|result| match result {
                Ok(Some(index)) => Answer::Written(index),
                Ok(None) => Answer::Done,
                Err(ProposeError::SessionExpired) => Answer::SessionExpired,
                Err(ProposeError::Superseded { .. }) => Answer::Superseded,
                Err(error) => Answer::Failed(error.outcome()),
            });
            self.trace.mix(history);
            self.seen.push(Seen::Applied { id, history, execution, answer, proposal });
            answers.extend(proposal.zip(answer).map(|(proposal, answer)| (proposal, answer, execution)));
        }
        if executions.next().is_some() || results.next().is_some() {
            return Err(self.misdriven("applied more than it was given"));
        }
        for (proposal, answer, execution) in answers {
            match (answer, execution) {
                (Answer::Written(_), None) => self.count("retries that got the first answer"),
                (Answer::SessionExpired, _) => self.count("commands of expired sessions"),
                (Answer::Superseded, _) => self.count("superseded commands"),
                (_, Some(execution)) if !execution.context.lease_clock().is_zero() => {
                    self.count("commands with a time")
                }
                _ => {}
            }
            self.answer(OperationId(proposal.0), answer);
        }
        self.input(now, Input::Applied(self.machine.last.index));
        Ok(())
    }

    /// Checks that a batch used only the application version that all members have.
    fn check_versions(&mut self) -> Result<(), Violation> {
        let registers = self.application.machine();
        let (version, observed) = (registers.state.version, registers.shared.lock());
        let problem = match observed.wrong_version.clone() {
            None if version > self.options.version_max() => {
                Some(format!("version {version}, which a member never ran"))
            }
            problem => problem,
        };
        drop(observed);
        if version > self.machine.state.version {
            self.count("migrations");
        }
        problem
            .map_or(Ok(()), |it| Err(Violation::new("versions are agreed", format!("n{} got {it}", self.id))))
    }

    fn restore(&mut self, now: Time, meta: &SnapshotMeta) -> Result<(), Violation> {
        let interrupts =
            self.options.features.is_on_disk(self.id) && self.may_stop() && self.rng.chance(200_000);
        self.application.machine().shared.lock().interrupts_restore = interrupts;
        let chances = self.arm_disk_faults();
        let reader =
            self.disk.opened.pop_front().ok_or_else(|| self.misdriven("has no snapshot to restore"))?;
        let restored = match self.application.restore(reader) {
            Ok(()) => Ok(self.application.applied()),
            Err(error @ ApplyError::Storage(_)) => return self.storage_failed(chances, &error),
            Err(_) if interrupts => {
                self.count("database restores interrupted");
                self.stop();
                return Ok(());
            }
            Err(error) => Err(error),
        };
        let last =
            restored.map_err(|error| self.misdriven(format!("cannot restore {}: {error}", meta.last)))?;
        if last.index < meta.last.index {
            return Err(self.misdriven(format!("restored {last} for {}", meta.last)));
        }
        self.restored(last);
        self.input(now, Input::Applied(last.index));
        Ok(())
    }

    /// Notes that the state machine has jumped to this entry.
    pub(super) fn restored(&mut self, last: EntryId) {
        self.machine = Machine { last, state: self.application.machine().state };
        self.seen.push(Seen::Restored { last, history: self.machine.state.history });
    }

    /// Serializes a view, beside the storage's and the state machine's tasks.
    pub(super) fn write_snapshot(&mut self, now: Time, view: SnapshotView) -> Result<(), Violation> {
        let chances = self.arm_disk_faults();
        match self.disk.snapshots.write(view) {
            Ok(taken) => self.input(now, taken),
            Err(error) => return self.storage_failed(chances, &error),
        }
        Ok(())
    }

    pub(super) fn queue_restore(&mut self, meta: SnapshotMeta) {
        self.applier.push_back(Apply::Restore(meta.clone()));
        self.disk.push(Job::Restore(meta));
    }

    fn misdriven(&self, what: impl std::fmt::Display) -> Violation {
        Violation::new(
            "the state machine is driven in order",
            format!("n{} at {}: {what}", self.id, self.machine.last),
        )
    }
}
