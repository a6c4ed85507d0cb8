//! Decides when to take a snapshot, and how much of the log to keep behind it (Raft, section 7).

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use quorate_core::NodeId;

use super::admin::CALLS_MAX;
use super::event::Event;
use super::io::Output;
use super::progress::{Pace, Progress};
use super::tasks::Task;
use super::{Engine, EngineOutput, Role};
use crate::config::Config;
use crate::entry::{EntryId, Index};
use crate::error::AdminError;
use crate::storage::{Snapshot, SnapshotMeta};

#[derive(Clone, Debug, Default)]
pub(super) struct Compaction {
    /// Whether the driver runs snapshot tasks.
    pub(super) attached: bool,
    /// Whether the storage has snapshot files.
    pub(super) streams: bool,
    pub(super) on_disk: bool,
    /// The cost and number of the entries that were applied since the last snapshot began.
    since: (u64, u64),
    /// The size of the newest snapshot, if this process wrote or received it with its data.
    snapshot_bytes: Option<u64>,
    /// A snapshot is being taken, after which the log can be discarded through this index.
    taking: Option<Index>,
    /// A follower needs a snapshot with data.
    wants_data: bool,
    /// The cost of all applied entries, and samples of it by index.
    total: u64,
    samples: VecDeque<(Index, u64)>,
    /// Followers that have installed the current snapshot.
    pub(super) catching_up: BTreeSet<NodeId>,
    /// The calls that wait for a snapshot, each with the index that it must cover.
    requests: Vec<(u64, Index)>,
}

impl Compaction {
    pub(super) fn attach(&mut self, streams: bool, on_disk: bool) {
        (self.attached, self.streams, self.on_disk) = (true, streams, on_disk);
    }

    /// The size of the entries before the resumed index is unknown, so a snapshot is due.
    pub(super) fn resume(&mut self, config: &Config) {
        self.since.0 = config.snapshot_after_bytes.min(u64::MAX / 2);
    }

    pub(super) fn want_data(&mut self) {
        self.wants_data = self.snapshot_bytes.is_none();
    }

    /// A leader's snapshot has replaced the state.
    pub(super) fn installed(&mut self, bytes: u64) {
        (self.since, self.snapshot_bytes, self.wants_data) = ((0, 0), Some(bytes), false);
        self.samples.clear();
    }

    /// Counts a batch of entries that follows index `before`.
    pub(super) fn count(&mut self, config: &Config, before: Index, entries: u64, bytes: u64) {
        let keep = config.keep_bytes();
        if self.samples.back().is_none_or(|(_, total)| self.total - total >= keep / 16) {
            self.samples.push_back((before, self.total));
        }
        self.total += bytes;
        self.since = (self.since.0 + bytes, self.since.1 + entries);
        while self.samples.front().is_some_and(|(_, total)| self.total - total > keep) {
            self.samples.pop_front();
        }
    }

    /// The last entry to discard after a snapshot at the newest applied index.
    fn discard_through(&self, config: &Config, last: Index) -> Index {
        let by_entries = last.saturating_sub(config.snapshot_keep_entries);
        if self.total <= config.keep_bytes() {
            return by_entries;
        }
        by_entries.max(self.samples.front().map_or(last, |(index, _)| *index))
    }
}

impl Engine {
    /// Starts a snapshot at the last entry that was handed to the state machine, if one is needed.
    pub(super) fn take_snapshot_if_due(&mut self) {
        let (state, config) = (&self.compaction, &self.config);
        let (bytes, entries) = state.since;
        let exceeds = |factor: u64| {
            bytes >= config.snapshot_after_bytes.saturating_mul(factor)
                || entries >= config.after_entries().saturating_mul(factor)
        };
        if !(state.wants_data || exceeds(1)) {
            return;
        }
        let size = state.snapshot_bytes.unwrap_or(0);
        // A state that is larger than the entries since is not worth writing again yet.
        let is_worthwhile = self.database_stands_in() || bytes >= size;
        // A transfer would have to begin again with a new snapshot, so it is waited for, up to a limit.
        let is_overdue = exceeds(TRANSFER_PATIENCE) && bytes >= size.saturating_mul(TRANSFER_PATIENCE);
        if state.wants_data || (is_worthwhile && (is_overdue || !self.is_transferring())) {
            self.start_snapshot();
        }
    }

    /// Whether a sync of the state machine's database can serve as the snapshot.
    fn database_stands_in(&self) -> bool {
        let state = &self.compaction;
        state.on_disk && !state.wants_data && !self.configuration_at(self.applying.dispatched).is_format_1()
    }

    /// Returns false if a snapshot or a restore is in progress.
    pub(super) fn start_snapshot(&mut self) -> bool {
        let is_idle = self.compaction.taking.is_none() && self.is_restored();
        let Some(last) = self.entry_id(self.applying.dispatched).filter(|_| is_idle) else { return false };
        let in_database = self.database_stands_in();
        self.compaction.taking = Some(self.compaction.discard_through(&self.config, last.index));
        self.compaction.since = (0, 0);
        self.compaction.catching_up.clear();
        // Frees the files of a snapshot that a crash interrupted.
        self.sweep_snapshots();
        self.outbox.push(if in_database {
            EngineOutput::SyncStateMachine
        } else {
            Output::TakeSnapshot { last }.into()
        });
        true
    }

    pub(super) fn snapshot_requested(&mut self, id: u64) {
        if self.compaction.requests.len() >= CALLS_MAX {
            return self.outbox.push(EngineOutput::AdminDone { id, result: Err(AdminError::Overloaded) });
        }
        self.compaction.requests.push((id, self.commit));
    }

    /// Answers the calls that the newest snapshot satisfies, and starts one for the others.
    pub(super) fn serve_snapshot_requests(&mut self) {
        while let Some(&(id, index)) = self.compaction.requests.first() {
            if index > self.applying.snapshot.index {
                if index <= self.applying.dispatched {
                    self.start_snapshot();
                }
                return;
            }
            if !self.discard_unless_needed(index) {
                return;
            }
            self.compaction.requests.remove(0);
            self.outbox.promise(EngineOutput::AdminDone { id, result: Ok(self.members()) });
        }
    }

    /// Discards entries that the snapshot covers, unless a reachable peer is about to get them. Returns whether they are
    /// gone.
    pub(super) fn discard_unless_needed(&mut self, through: Index) -> bool {
        if through <= self.log.before().index {
            return true;
        }
        let needs = |peer: &Progress| {
            peer.matched < through && self.is_reachable(peer) && !matches!(peer.pace, Pace::Snapshot(_))
        };
        if matches!(&self.role, Role::Leader(leader) if leader.peers.values().any(needs)) {
            return false;
        }
        let snapshot = self.applying.snapshot.index;
        let through = through.max(self.compaction.discard_through(&self.config, snapshot).min(snapshot));
        self.outbox.discard(through + 1);
        self.discard_log(through);
        self.dirty = true;
        true
    }

    pub(super) fn snapshot_failed(&mut self, reason: String) {
        (self.compaction.taking, self.compaction.wants_data) = (None, false);
        for (id, _) in std::mem::take(&mut self.compaction.requests) {
            self.outbox.push(EngineOutput::AdminDone {
                id,
                result: Err(AdminError::SnapshotFailed(reason.clone())),
            });
        }
        self.event(Event::SnapshotFailed { reason });
    }

    /// Whether a reachable peer is receiving a snapshot, or the entries that were appended meanwhile.
    fn is_transferring(&self) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let through = self.compaction.discard_through(&self.config, self.applying.dispatched);
        leader.peers.iter().any(|(node, peer)| {
            let is_behind = peer.matched < through && self.compaction.catching_up.contains(node);
            (is_behind || matches!(peer.pace, Pace::Snapshot(_))) && self.is_reachable(peer)
        })
    }

    /// `bytes` is the snapshot's size, or `None` if the state machine's database stands in for its data.
    pub(super) fn snapshot_taken(&mut self, last: EntryId, data: Bytes, bytes: Option<u64>) {
        let unrequested = last.index.saturating_sub(self.config.snapshot_keep_entries);
        let through = self.compaction.taking.take().unwrap_or(unrequested);
        let adds_data = self.compaction.wants_data && bytes.is_some();
        if last.index + u64::from(adds_data) <= self.applying.snapshot.index || !self.log.contains(last) {
            return;
        }
        let through = through.clamp(self.log.before().index, last.index);
        self.applying.snapshot = last;
        self.compaction.snapshot_bytes = bytes;
        self.compaction.wants_data &= !adds_data;
        self.outbox.snapshot(Snapshot { meta: self.snapshot_meta(), data }, through + 1);
        if self.compaction.attached {
            // Tasks that read the new snapshot must follow its write.
            self.seal_write();
            self.sweep_snapshots();
        }
        self.discard_log(through);
    }

    /// Forgets the entries that a staged write discards.
    fn discard_log(&mut self, through: Index) {
        self.log.discard(through);
        let replaced = self.configurations.partition_point(|(at, _)| *at <= through).saturating_sub(1);
        self.configurations.drain(..replaced);
        self.event(Event::Compacted { first: self.log.first() });
    }

    pub(super) fn snapshot_meta(&self) -> SnapshotMeta {
        let last = self.applying.snapshot;
        SnapshotMeta { last, membership: self.configuration_at(last.index).to_membership() }
    }

    /// Removes the files of older snapshots, once the newest is durable.
    pub(super) fn sweep_snapshots(&mut self) {
        if self.compaction.streams {
            self.outbox.promise(Task::Sweep(self.applying.snapshot.index).into());
        }
    }
}

/// How many times the entries that make a snapshot due may gather while one is being sent.
const TRANSFER_PATIENCE: u64 = 4;
