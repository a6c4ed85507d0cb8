//! The applier without the type of its state machine: snapshots, restores, digests and checks of the
//! database.

use std::io::Read;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use quorate_core::StoreId;
use quorate_core::schema::Dropped;

use super::error::ApplyError;
use super::framing;
use super::machine::AnyMachine;
use super::poison::Poison;
use super::replicated::{ApplyState, configuration};
use super::results::SnapshotView;
#[cfg(feature = "driver")]
use super::slot::{Answers, Slot};
use crate::engine::compat::{format_1, replay};
#[cfg(feature = "driver")]
use crate::engine::interface::Committed;
use crate::engine::tasks::{Completion, SnapshotDone};
use crate::engine::verification::digest_tag;
use crate::engine::{Input, SnapshotReader};
use crate::storage::SnapshotFiles;
use crate::types::entry::EntryId;
use crate::types::state_machine::{Checkpoint, Flush, RestoreError};

/// An [`Applier`](super::Applier) of any state machine. A reference to one with a concrete `M` coerces to
/// this type.
pub(crate) struct AnyApplier<M: ?Sized = dyn AnyMachine> {
    pub(crate) state: ApplyState,
    pub(super) machine: M,
}

/// A flush of the database, and the input that tells the engine once that has finished.
pub(crate) struct Flushing {
    pub(crate) flush: Flush,
    report: Input,
}

impl Flushing {
    /// Blocks until the database is durable.
    pub(crate) fn wait(self) -> Result<Input, ApplyError> {
        self.flush.wait().map_err(ApplyError::database)?;
        Ok(self.report)
    }
}

/// Whether a view has the state machine's history of changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum History {
    Included,
    #[cfg_attr(not(feature = "driver"), allow(dead_code))]
    Omitted,
}

impl AnyApplier {
    pub(crate) fn applied(&self) -> EntryId {
        self.state.applied()
    }

    pub(crate) fn is_on_disk(&self) -> bool {
        self.state.facts.is_on_disk
    }

    pub(crate) fn keep_files_in(&mut self, files: Option<Arc<dyn SnapshotFiles>>) {
        self.state.poison = Poison::load(files.clone());
        let stores_each_checkpoint = self.is_on_disk() && !self.machine.buffers_commits();
        self.state.session_file.files =
            if stores_each_checkpoint { files.map(AssertUnwindSafe) } else { None };
    }

    /// Binds a database that has no instance yet to a log's storage. Returns false if it belongs to another.
    pub(crate) fn bind(&mut self, store: StoreId) -> bool {
        format_1::bind(&mut self.state.checkpoint, store)
    }

    pub(crate) fn size_bytes(&mut self) -> Option<u64> {
        self.machine.size_bytes()
    }

    pub(crate) fn start_flush(&mut self) -> Result<Flushing, ApplyError> {
        let flush = self.state.start_flush(&mut self.machine)?;
        let synced = Completion::Synced { last: self.applied(), size_bytes: self.size_bytes() };
        Ok(Flushing { flush, report: Input::Snapshot(SnapshotDone(synced)) })
    }

    pub(crate) fn commit_durably(&mut self) -> Result<(), ApplyError> {
        self.state.commit(&mut self.machine, true)
    }

    pub(crate) fn digest(&mut self) -> Result<Input, ApplyError> {
        let digest = self.machine.digest().map_err(ApplyError::database)?;
        let tag = digest_tag(self.state.facts.application_version, self.state.facts.type_layout);
        let tagged = digest.map(|digest| (tag, digest));
        Ok(Input::Snapshot(SnapshotDone(Completion::Digest(self.applied().index, tagged))))
    }

    pub(crate) fn view(&mut self) -> Result<SnapshotView, ApplyError> {
        self.view_with(History::Included)
    }

    pub(crate) fn view_with(&mut self, history: History) -> Result<SnapshotView, ApplyError> {
        let is_framed = replay::is_framed(&self.state.checkpoint);
        let ledger = &mut self.state.checkpoint.ledger;
        self.state.session_file.load(ledger)?;
        let smaller = match history {
            History::Included => None,
            History::Omitted => self.machine.snapshot_without_history(),
        };
        let state = smaller.unwrap_or_else(|| self.machine.snapshot());
        let state = state.map_err(ApplyError::database)?;
        let writer = if is_framed { framing::frame(ledger.clone(), state) } else { state };
        Ok(SnapshotView { last: self.applied(), is_framed, writer })
    }

    pub(crate) fn restore(&mut self, mut snapshot: SnapshotReader) -> Result<(), ApplyError> {
        let checkpoint = &mut self.state.checkpoint;
        *checkpoint = Checkpoint { log: checkpoint.log, ..Checkpoint::default() };
        let configuration = configuration(&snapshot.meta.membership)?;
        checkpoint.applied = snapshot.meta.last;
        checkpoint.instance = configuration.instance;
        let version = configuration.revision.map(|revision| revision.application);
        let is_framed = replay::is_framed(checkpoint);
        let restored = self.read(&mut snapshot, is_framed, version);
        // A storage failure is the cause of the state machine's error, and must not pass if that ignored it.
        snapshot.finish()?;
        restored?;
        self.machine.note_restored(self.applied().index);
        self.commit_durably()
    }

    /// `version` is the application version in the snapshot's configuration.
    pub(super) fn read(
        &mut self,
        snapshot: &mut dyn Read,
        is_framed: bool,
        version: Option<u32>,
    ) -> Result<(), ApplyError> {
        let state = &mut self.state;
        let ledger = &mut state.checkpoint.ledger;
        let mut first = Vec::new();
        let mut author = None;
        if is_framed {
            let header = framing::read_header(snapshot).map_err(RestoreError::from);
            let header = header.map_err(ApplyError::machine)?;
            *ledger = header.ledger;
            author = header.author.map(Box::new);
            first = header.first;
        }
        // A snapshot may have no header.
        ledger.application = ledger.application.max(version);
        let is_upgrade = state.facts.application_version > ledger.application.unwrap_or(0);
        state.check_version()?;
        let mut dropped = Dropped { is_upgrade, author, ..Dropped::new(state.facts.schema) };
        self.machine.restore(&mut first.as_slice().chain(snapshot), &mut dropped)?;
        state.drops.admit_snapshot(dropped).map_err(|error| ApplyError::machine(RestoreError(error)))
    }
}

/// What only `Node` needs.
#[cfg(feature = "driver")]
impl AnyApplier {
    /// The user's state machine, for reads.
    pub(crate) fn machine(&self) -> &(dyn std::any::Any + Sync) {
        self.machine.state()
    }

    /// The time of the last stamp that was applied.
    pub(crate) fn query_context(&self) -> crate::types::state_machine::QueryContext {
        let applied = self.state.checkpoint.ledger.context(self.applied().index);
        crate::types::state_machine::QueryContext::new(applied.time())
    }

    /// `slots` has an item for each command, or is empty if no caller waits on this node.
    pub(crate) fn apply(
        &mut self,
        batch: Vec<Committed>,
        slots: Vec<Option<Slot>>,
    ) -> Result<Answers, ApplyError> {
        self.machine.apply_to_slots(&mut self.state, batch, slots)
    }

    #[cfg(feature = "typed")]
    pub(crate) fn stamped_term(&self) -> crate::types::entry::Term {
        self.state.checkpoint.ledger.stamp_term
    }

    pub(crate) fn commit(&mut self) -> Result<(), ApplyError> {
        self.state.commit(&mut self.machine, false)
    }

    /// Whether the next apply or read may wait for a disk.
    pub(crate) fn may_block(&mut self) -> bool {
        self.machine.may_block()
    }

    pub(crate) fn read_threads(&mut self) -> usize {
        self.machine.read_threads()
    }

    pub(crate) fn scrub(&mut self, bytes: usize) -> Result<bool, ApplyError> {
        self.machine.scrub(bytes).map_err(ApplyError::database)
    }

    pub(crate) fn check_damage(&mut self) -> Result<(), ApplyError> {
        self.machine.check_damage().map_err(ApplyError::database)
    }

    pub(crate) fn diverged_backup_path(&mut self) -> Result<Option<std::path::PathBuf>, ApplyError> {
        let index = self.applied().index;
        self.machine.diverged_backup_path(index).map_err(ApplyError::database)
    }

    pub(crate) fn has_known_path(&mut self) -> bool {
        self.machine.is_at_known_path()
    }

    /// Has the next commit write the file of idle sessions again, if there is one.
    pub(crate) fn rewrite_sessions(&mut self) {
        self.state.session_file.is_suspect = self.state.checkpoint.ledger.delta.is_some();
    }
}
