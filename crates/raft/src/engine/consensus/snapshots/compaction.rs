//! Decides when to take a snapshot, and how much of the log to keep behind it.
//!
//! The `snapshot_keep_*` settings give the usual length. While a member lacks older entries, the log keeps
//! those too, up to an eighth of the state's size. Followers do the same, because one of them may lead when
//! that member returns.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use quorate_core::NodeId;

use super::files::sweep_files;
use crate::engine::consensus::State;
use crate::engine::consensus::applying::Applying;
use crate::engine::consensus::state::Progress;
use crate::engine::{Committed, Output};
use crate::types::config::Config;
use crate::types::entry::{EntryId, Index};
use crate::types::envelope::Control;
use crate::types::membership::Report;

#[derive(Clone, Debug, Default)]
pub(crate) struct Compaction {
    /// The cost of the entries that were applied since the last snapshot began.
    bytes_since: u64,
    /// The number of those entries.
    entries_since: u64,
    /// The size of the newest snapshot, if this process wrote or received it with its data.
    snapshot_bytes: Option<u64>,
    /// A snapshot is being taken, after which the log can be discarded through this index.
    taking: Option<Index>,
    /// A follower needs a snapshot with data.
    wants_data: bool,
    /// The cost of all applied entries.
    total: u64,
    /// Earlier values of `total`, by index, as far back as the log may be kept.
    samples: VecDeque<(Index, u64)>,
    /// On a follower: the index through which to discard the log if the leader reports that no member lacks
    /// those entries.
    unconfirmed_discard: Option<Index>,
    /// Followers that have installed the current snapshot.
    catching_up: BTreeSet<NodeId>,
}

impl Compaction {
    /// The size of the entries before the resumed index is unknown, so a snapshot is due.
    pub(super) fn resume(&mut self, config: &Config) {
        self.bytes_since = config.snapshot_after_bytes.min(u64::MAX / 2);
    }

    /// The size of the database, or else of the snapshot and the later entries. A restart forgets a
    /// snapshot's size.
    #[cfg(all(feature = "driver", feature = "typed"))]
    pub(crate) fn state_bytes(&self, state: &State) -> Option<u64> {
        if state.driver.is_on_disk {
            return state.driver.database_bytes;
        }
        let snapshot_bytes = if state.log.snapshot().index == 0 { 0 } else { self.snapshot_bytes? };
        Some(snapshot_bytes + self.bytes_since)
    }

    pub(super) fn want_data(&mut self) {
        self.wants_data = self.snapshot_bytes.is_none();
    }

    pub(super) fn follower_installed(&mut self, node: NodeId) {
        self.catching_up.insert(node);
    }

    /// A leader's snapshot has replaced the state.
    pub(super) fn installed(&mut self, bytes: u64) {
        self.bytes_since = 0;
        self.entries_since = 0;
        self.snapshot_bytes = Some(bytes);
        self.wants_data = false;
        self.samples.clear();
        self.unconfirmed_discard = None;
    }

    pub(super) fn count(&mut self, state: &State, batch: &[Committed]) {
        let Some(first) = batch.first() else { return };
        let keep = state.config.keep_bytes();
        if self.samples.back().is_none_or(|(_, total)| self.total - total >= keep / 16) {
            self.samples.push_back((first.id.index - 1, self.total));
        }
        let bytes: u64 = batch.iter().map(|entry| entry.payload.cost() as u64).sum();
        self.total += bytes;
        self.bytes_since += bytes;
        self.entries_since += batch.len() as u64;
        let horizon = keep.max(self.catch_up_bytes_max(state));
        while self.samples.front().is_some_and(|(_, total)| self.total - total > horizon) {
            self.samples.pop_front();
        }
    }

    /// The oldest index after which the applied entries are known to cost at most `bytes`.
    fn oldest_within(&self, bytes: u64) -> Option<Index> {
        let position = self.samples.partition_point(|(_, total)| self.total - total > bytes);
        self.samples.get(position).map(|(index, _)| *index)
    }

    /// The most bytes of entries to keep for a member that lacks them. It bounds the log if that member never
    /// returns.
    fn catch_up_bytes_max(&self, state: &State) -> u64 {
        if state.config.limits_retention() {
            return 0;
        }
        let state_bytes =
            if state.driver.is_on_disk { state.driver.database_bytes } else { self.snapshot_bytes };
        state_bytes.unwrap_or(0) / CATCH_UP_DIVISOR
    }

    /// Lowers the last index to discard, so that the log keeps what a member may lack.
    fn keep_for_members(&self, state: &State, through: Index) -> Index {
        let bytes_max = self.catch_up_bytes_max(state);
        if bytes_max == 0 {
            return through;
        }
        let Some(oldest) = self.oldest_within(bytes_max) else { return through };
        let replicated = match state.leadership() {
            Some(leadership) => leadership.peers().values().map(|peer| peer.matched).min().unwrap_or(through),
            None => 0,
        };
        through.min(oldest.max(replicated))
    }

    /// On a follower: discards the entries that it has kept for other members, unless the leader's report
    /// shows that one lacks them. After a lost report, they stay until the next snapshot.
    pub(crate) fn leader_reported(&mut self, state: &mut State, report: &Report) {
        let Some(through) = self.unconfirmed_discard.take() else { return };
        // The lag counts from the leader's commit index, which is at least this node's.
        let lag_max = state.log.commit().saturating_sub(through);
        let has_entries = |node| {
            report.replicas.get(node).and_then(|replica| replica.lag).is_some_and(|lag| lag <= lag_max)
        };
        if through > state.log.before().index && report.configuration.members.keys().all(has_entries) {
            discard(state, through);
        }
    }

    /// The last entry to discard after a snapshot at the newest applied index.
    fn discard_through(&self, config: &Config, last: Index) -> Index {
        let by_entries = last.saturating_sub(config.snapshot_keep_entries);
        if self.total <= config.keep_bytes() {
            return by_entries;
        }
        by_entries.max(self.oldest_within(config.keep_bytes()).unwrap_or(last))
    }

    pub(super) fn start_if_due(&mut self, state: &mut State, applying: &Applying) {
        let lead = self.lead_percent(state);
        let bytes = self.bytes_since + self.bytes_since / 100 * lead;
        let entries = self.entries_since + self.entries_since / 100 * lead;
        let config = &state.config;
        let exceeds = |factor: u64| {
            bytes >= config.snapshot_after_bytes.saturating_mul(factor)
                || entries >= config.after_entries().saturating_mul(factor)
        };
        if !(self.wants_data || exceeds(1)) {
            return self.start_early_if_small(state, applying);
        }
        let size = self.snapshot_bytes.unwrap_or(0);
        // A state that is larger than the entries since is not worth writing again yet.
        let is_worthwhile = self.database_stands_in(state, applying) || bytes >= size;
        // A new snapshot would restart a transfer, so it waits for that, up to a limit.
        let is_overdue = exceeds(OVERDUE_FACTOR) && bytes >= size.saturating_mul(OVERDUE_FACTOR);
        if self.wants_data || (is_worthwhile && (is_overdue || !self.is_transferring(state, applying))) {
            self.start(state, applying);
        }
    }

    /// By how much this member overstates the entries since its last snapshot.
    ///
    /// All members apply the same entries, so they would otherwise encode and store a large state at the same
    /// moment, and no majority would be free of that work.
    fn lead_percent(&self, state: &State) -> u64 {
        if state.driver.is_on_disk || self.snapshot_bytes < Some(STAGGERED_BYTES_MIN) {
            return 0;
        }
        let rank = state.configuration().voters.keys().take_while(|voter| **voter < state.node()).count();
        rank as u64 * LEAD_PERCENT_PER_RANK
    }

    /// Keeps the log about as small as a small database. A flush of that costs little.
    fn start_early_if_small(&mut self, state: &mut State, applying: &Applying) {
        let Some(database_bytes) = state.driver.database_bytes else { return };
        let is_due = self.bytes_since >= database_bytes.max(EARLY_BYTES_MIN);
        let may_start = is_due
            && state.config.snapshot_keep_bytes.is_none()
            && self.database_stands_in(state, applying)
            && !self.is_transferring(state, applying);
        if !may_start || !self.start(state, applying) {
            return;
        }
        // The entries since the previous snapshot stay, so that a new leader can serve a follower that lags a
        // little.
        let mut unneeded = state.log.snapshot().index;
        if let Some(leadership) = state.leadership() {
            for peer in leadership.peers().values() {
                unneeded = unneeded.min(peer.matched);
            }
        }
        self.taking = self.taking.max(Some(unneeded));
    }

    /// Whether a sync of the state machine's database can serve as the snapshot.
    fn database_stands_in(&self, state: &State, applying: &Applying) -> bool {
        state.driver.is_on_disk
            && !self.wants_data
            // The marker is recognized only under a configuration with an instance.
            && state.log.configuration_at(applying.dispatched()).has_instance()
    }

    /// Whether a reachable peer is receiving a snapshot, or the entries that were appended meanwhile.
    fn is_transferring(&self, state: &State, applying: &Applying) -> bool {
        let Some(leadership) = state.leadership() else { return false };
        let through = self.discard_through(&state.config, applying.dispatched());
        leadership.peers().iter().any(|(node, peer)| {
            let is_behind = peer.matched < through && self.catching_up.contains(node);
            (is_behind || peer.receives_snapshot() || peer.is_being_rebuilt()) && peer.is_reachable(state)
        })
    }

    /// Starts a snapshot at the last entry that was handed to the state machine. Returns false if a snapshot
    /// or a restore is in progress.
    pub(crate) fn start(&mut self, state: &mut State, applying: &Applying) -> bool {
        if !self.can_start(applying) {
            return false;
        }
        let Some(last) = state.log.entry_id(applying.dispatched()) else { return false };
        self.taking = Some(self.discard_through(&state.config, last.index));
        self.bytes_since = 0;
        self.entries_since = 0;
        self.catching_up.clear();
        // Frees the files of a snapshot that a crash interrupted.
        sweep_files(state);
        if self.database_stands_in(state, applying) {
            state.outbox.push(Output::SyncStateMachine);
        } else {
            state.outbox.push(Output::TakeSnapshot { last });
        }
        true
    }

    /// Like [`start`](Self::start), for a snapshot with data that may replace one of the same index.
    pub(super) fn rewrite(&mut self, state: &mut State, applying: &Applying) -> bool {
        if !self.can_start(applying) {
            return false;
        }
        self.snapshot_bytes = None;
        self.wants_data = true;
        self.start(state, applying)
    }

    fn can_start(&self, applying: &Applying) -> bool {
        self.taking.is_none() && applying.is_restored()
    }

    pub(super) fn abort(&mut self) {
        self.taking = None;
        self.wants_data = false;
    }

    /// Stores a finished snapshot, and discards the log behind it. Returns false if the snapshot is out of
    /// date.
    pub(super) fn finish(
        &mut self,
        state: &mut State,
        last: EntryId,
        data: Bytes,
        bytes: Option<u64>,
    ) -> bool {
        let unrequested = last.index.saturating_sub(state.config.snapshot_keep_entries);
        let through = self.taking.take().unwrap_or(unrequested);
        // A snapshot with data may replace one at the same index that has none.
        let adds_data = self.wants_data && bytes.is_some();
        if last.index + u64::from(adds_data) <= state.log.snapshot().index || !state.log.contains(last) {
            return false;
        }
        self.snapshot_bytes = bytes;
        let usual = through.clamp(state.log.before().index, last.index);
        let through = self.keep_for_members(state, usual).max(state.log.before().index);
        self.wants_data &= !adds_data;
        state.store_snapshot(last, data, through);
        // Tasks that read the new snapshot must follow its write.
        state.seal_write();
        sweep_files(state);
        state.compact(through);
        self.unconfirmed_discard = None;
        if through < usual && !state.is_leader() {
            self.unconfirmed_discard = Some(usual);
            if let Some(leader) = state.leader() {
                state.send_control(leader, Control::Query { boot: state.boot, sequence: 0 });
            }
        }
        true
    }

    /// Discards entries that the snapshot covers, unless a reachable peer is about to get them. Returns
    /// whether they are gone.
    pub(crate) fn discard_unless_needed(&self, state: &mut State, through: Index) -> bool {
        if through <= state.log.before().index {
            return true;
        }
        let needs =
            |peer: &Progress| peer.matched < through && peer.is_reachable(state) && !peer.receives_snapshot();
        if state.leadership().is_some_and(|leadership| leadership.peers().values().any(needs)) {
            return false;
        }
        let snapshot = state.log.snapshot().index;
        let through = through.max(self.discard_through(&state.config, snapshot).min(snapshot));
        discard(state, through);
        true
    }
}

/// Discards entries that the stored snapshot covers.
fn discard(state: &mut State, through: Index) {
    state.outbox.discard(through + 1);
    state.compact(through);
    state.dirty = true;
}

/// While a snapshot is being sent, the thresholds for the next one are this many times higher.
const OVERDUE_FACTOR: u64 = 4;
/// A smaller snapshot takes too little time to matter.
const STAGGERED_BYTES_MIN: u64 = 1 << 20;
/// Each voter's snapshots are about this much more frequent than those of the voter before it.
const LEAD_PERCENT_PER_RANK: u64 = 5;
/// The fewest bytes of entries between two early compactions.
const EARLY_BYTES_MIN: u64 = 4 << 20;
/// The log that is kept for a member is at most the state's size divided by this.
const CATCH_UP_DIVISOR: u64 = 8;
