//! Takes snapshots, compacts the log behind them, and installs those from a leader (Raft, section 7).
//!
//! Each node takes its own snapshots, and [`compaction`] decides when. A follower receives one in
//! [`download`]. The leader's side of that is in [`replication`](super::replication).

pub(crate) mod compaction;
mod download;
mod files;

use bytes::Bytes;
use quorate_core::NodeId;

use self::compaction::Compaction;
use self::download::{Incoming, Received};
use self::files::sweep_files;
use super::applying::Applying;
use super::replication::Chunk;
use super::{Hooks, State};
use crate::engine::interface::CALLS_MAX;
use crate::engine::tasks::Download;
use crate::engine::{Committed, Event, Output};
use crate::types::entry::{EntryId, Index};
use crate::types::error::AdminError;
use crate::types::message::{Payload, SnapshotProgress};

#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshotting {
    pub(crate) compaction: Compaction,
    incoming: Incoming,
    /// The calls that wait for a snapshot, each with the index that it must cover.
    requests: Vec<(u64, Index)>,
    /// An index that a snapshot must cover, whether or not one is due.
    required: Index,
    /// The index through which the log is to be discarded once that snapshot exists.
    unwanted: Option<Index>,
}

impl Snapshotting {
    /// The state machine's database is ahead of the newest snapshot.
    pub(crate) fn resume(&mut self, state: &State) {
        self.compaction.resume(&state.config);
    }

    /// Counts a batch of entries that is handed to the state machine.
    pub(crate) fn count(&mut self, state: &State, batch: &[Committed]) {
        self.compaction.count(state, batch);
    }

    pub(crate) fn take_if_due(&mut self, state: &mut State, applying: &Applying) {
        self.compaction.start_if_due(state, applying);
    }

    /// Stores a snapshot that the state machine has taken. Returns false if a newer one has overtaken it.
    ///
    /// `bytes` is the snapshot's size, or `None` if the state machine's database stands in for its data.
    pub(crate) fn taken(
        &mut self,
        state: &mut State,
        last: EntryId,
        data: Bytes,
        bytes: Option<u64>,
    ) -> bool {
        self.compaction.finish(state, last, data, bytes)
    }

    pub(crate) fn required(&self) -> Index {
        self.required
    }

    /// Asks for a snapshot that covers this index, as soon as that is applied.
    pub(crate) fn require(&mut self, index: Index) {
        self.required = self.required.max(index);
    }

    /// Like [`require`](Self::require), and then discards the log through this index.
    pub(crate) fn require_without_log(&mut self, index: Index) {
        self.require(index);
        self.unwanted = Some(index);
    }

    pub(crate) fn rewrite(&mut self, state: &mut State, applying: &Applying) -> bool {
        self.compaction.rewrite(state, applying)
    }

    /// No snapshot will come of the one that was started.
    pub(crate) fn abort(&mut self) {
        self.compaction.abort();
        self.required = 0;
        self.unwanted = None;
    }

    pub(crate) fn failed(&mut self, state: &mut State, reason: String) {
        self.abort();
        for (id, _) in self.requests.drain(..) {
            state
                .outbox
                .push(Output::AdminDone { id, result: Err(AdminError::SnapshotFailed(reason.clone())) });
        }
        state.event(Event::SnapshotFailed { reason });
    }

    /// A follower needs a snapshot, and the stored one has no data.
    pub(crate) fn want_data(&mut self) {
        self.compaction.want_data();
    }

    pub(super) fn follower_installed(&mut self, node: NodeId) {
        self.compaction.follower_installed(node);
    }

    /// An operator asks for a snapshot of all that is committed.
    pub(crate) fn request(&mut self, state: &mut State, id: u64) {
        if self.requests.len() >= CALLS_MAX {
            return state.outbox.push(Output::AdminDone { id, result: Err(AdminError::Overloaded) });
        }
        self.requests.push((id, state.log.commit()));
    }

    /// Answers the calls that the newest snapshot satisfies, and starts one for the others.
    #[inline]
    pub(crate) fn flush(&mut self, state: &mut State, applying: &Applying, hooks: &impl Hooks) {
        if self.required <= state.log.snapshot().index {
            if self.unwanted.is_some_and(|through| self.compaction.discard_unless_needed(state, through)) {
                self.unwanted = None;
            }
        } else if self.required <= applying.dispatched() {
            self.compaction.start(state, applying);
        }
        if !self.requests.is_empty() {
            self.answer_requests(state, applying, hooks);
        }
    }

    fn answer_requests(&mut self, state: &mut State, applying: &Applying, hooks: &impl Hooks) {
        while let Some(&(id, index)) = self.requests.first() {
            if index > state.log.snapshot().index {
                if index <= applying.dispatched() {
                    self.compaction.start(state, applying);
                }
                return;
            }
            if !self.compaction.discard_unless_needed(state, index) {
                return;
            }
            self.requests.remove(0);
            state.outbox.push_after_sync(Output::AdminDone { id, result: Ok(hooks.members(state)) });
        }
    }

    /// Returns the snapshot's last entry if this chunk has completed it, and it is installed.
    pub(super) fn chunk_received(
        &mut self,
        state: &mut State,
        hooks: &mut impl Hooks,
        from: NodeId,
        chunk: Chunk,
    ) -> Option<EntryId> {
        let received = self.incoming.chunk_received(state, hooks, from, chunk)?;
        Some(self.install(state, received))
    }

    /// Like [`Self::chunk_received`], for a part that the storage has made durable.
    pub(super) fn part_stored(
        &mut self,
        state: &mut State,
        download: Download,
        stored: u64,
    ) -> Option<EntryId> {
        let received = self.incoming.part_stored(state, download, stored)?;
        Some(self.install(state, received))
    }

    fn install(
        &mut self,
        state: &mut State,
        Received { from, snapshot, configuration, bytes }: Received,
    ) -> EntryId {
        let last = snapshot.meta.last;
        let meta = snapshot.meta.clone();
        state.install_snapshot(snapshot, configuration);
        self.compaction.installed(bytes);
        state.outbox.withdraw_restores();
        // The state machine and the leader both rely on the snapshot, so both wait until it is durable.
        state.outbox.push_after_sync(Output::Restore(meta));
        sweep_files(state);
        state.send_after_sync(from, Payload::SnapshotReply { last, progress: SnapshotProgress::Installed });
        last
    }

    /// The bytes received of a leader's snapshot, and the total.
    pub(crate) fn download_progress(&self) -> Option<(u64, u64)> {
        self.incoming.progress()
    }

    /// Abandons a download that the commit index has overtaken.
    #[inline]
    pub(crate) fn abandon_redundant_download(&mut self, state: &State, hooks: &impl Hooks) {
        self.incoming.abandon_if_redundant(state, hooks);
    }

    pub(super) fn term_changed(&mut self) {
        self.incoming = Incoming::default();
    }
}
