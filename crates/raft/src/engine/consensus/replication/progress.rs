//! A leader's replication state for one peer.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::{StoreId, Time};

use super::transfer::Transfer;
use crate::engine::consensus::State;
use crate::types::entry::Index;

/// A peer's progress, as its leader sees it.
#[derive(Clone, Debug)]
pub(crate) struct Progress {
    /// The last index that the peer is known to hold durably (`matchIndex`).
    pub(crate) matched: Index,
    /// The next index to send (`nextIndex`).
    pub(super) next: Index,
    pub(super) mode: Mode,
    /// Appends in flight: the last index, size and send time of each.
    inflight: VecDeque<(Index, usize, Time)>,
    inflight_bytes: usize,
    /// The commit index that was last sent to the peer.
    pub(super) commit_sent: Index,
    /// Until when the peer may have callers that wait for a commit.
    pub(super) callers_until: Time,
    /// The last round that the peer confirmed.
    pub(crate) round: u64,
    /// When the lease that the peer granted ends, on the leader's clock.
    pub(super) lease_expiry: Time,
    /// When the peer was last heard from.
    pub(crate) heard: Option<Time>,
    /// When its present store was first heard from.
    pub(crate) first_heard: Option<Time>,
    /// Entries are being read from storage for it.
    pub(super) loading: bool,
    /// The store that it replies from, and whether its replies count towards a quorum.
    pub(crate) store: Option<StoreId>,
    pub(crate) counts: bool,
    /// It was no longer a member at the last quorum check.
    pub(super) removed: bool,
    /// A limit on `inflight_bytes` that halves on a loss, for transports with short queues.
    window: usize,
    /// How many loss checks were sent without an answer, and when the last was.
    checks: (u32, Time),
    /// Until when it is taken to be damaged, and so is not asked to lead.
    pub(crate) damaged_until: Time,
    /// Until when it may stop or has a stalled disk, by its own report.
    pub(super) absent_until: Time,
    /// A snapshot for a quarantined peer, and whether a loss check is unanswered. It travels beside the entries, so that the peer
    /// still counts for commits.
    pub(super) rebuild: Option<Box<(Transfer, bool)>>,
}

/// How entries are sent to a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// One append at a time, until one is accepted. `sent` is the send time of the one in flight.
    Probe { sent: Option<Time> },
    /// Appends are pipelined, each sent without waiting for the one before.
    Replicate,
    /// The entries that it needs are compacted, so it receives a snapshot in chunks.
    Snapshot(Transfer),
}

impl Progress {
    pub(super) fn new(last: Index) -> Self {
        Self {
            matched: 0,
            next: last + 1,
            mode: Mode::Probe { sent: None },
            inflight: VecDeque::new(),
            inflight_bytes: 0,
            commit_sent: 0,
            callers_until: Time::ZERO,
            round: 0,
            lease_expiry: Time::ZERO,
            heard: None,
            first_heard: None,
            loading: false,
            store: None,
            counts: false,
            removed: false,
            window: usize::MAX,
            checks: (0, Time::ZERO),
            damaged_until: Time::ZERO,
            absent_until: Time::ZERO,
            rebuild: None,
        }
    }

    pub(crate) fn is_absent(&self, state: &State) -> bool {
        state.now < self.absent_until
    }

    pub(crate) fn is_reachable(&self, state: &State) -> bool {
        self.heard.is_some_and(|at| state.now.since(at) <= state.config.election_timeout_max)
    }

    /// Whether all entries were sent to the peer, and none of its callers waits for a commit notice.
    #[cfg(feature = "driver")]
    pub(crate) fn awaits_nothing(&self, state: &State) -> bool {
        matches!(self.mode, Mode::Replicate)
            && self.next > state.log.last()
            && self.callers_until <= state.now
    }

    /// How far it has acknowledged the log and a snapshot.
    pub(crate) fn position(&self) -> (Index, u64) {
        (self.matched, if let Mode::Snapshot(transfer) = &self.mode { transfer.offset } else { 0 })
    }

    pub(crate) fn receives_snapshot(&self) -> bool {
        matches!(self.mode, Mode::Snapshot(_))
    }

    pub(crate) fn is_being_rebuilt(&self) -> bool {
        self.rebuild.is_some() && self.heard < Some(self.damaged_until)
    }

    pub(super) fn transfer(&mut self) -> Option<&mut Transfer> {
        match &mut self.mode {
            Mode::Snapshot(transfer) => Some(transfer),
            _ => self.rebuild.as_mut().map(|rebuild| &mut rebuild.0),
        }
    }

    pub(super) fn transfer_answered(&mut self) {
        match &mut self.rebuild {
            Some(rebuild) => rebuild.1 = false,
            None => self.answered(),
        }
    }

    /// Returns to one append at a time, from `next` or after the last match.
    pub(super) fn probe(&mut self, next: Index) {
        self.mode = Mode::Probe { sent: None };
        self.next = next.max(self.matched + 1);
        self.clear_inflight();
    }

    /// Whether to ask now about data sent at `since`. Unanswered checks back off exponentially.
    pub(super) fn check_is_due(&mut self, since: Time, timeout: Duration, now: Time) -> bool {
        let (count, last) = self.checks;
        let due = now.since(since.max(last)) >= timeout.saturating_mul(1 << count.min(3));
        if due {
            self.checks = (count.saturating_add(1), now);
        }
        due
    }

    /// Whether resending costs no more than a loss check and its answer.
    pub(super) fn has_little_in_flight(&self) -> bool {
        self.inflight_bytes <= 256
    }

    pub(super) fn is_checking(&self) -> bool {
        self.rebuild.as_ref().map_or(self.checks.0 > 0, |rebuild| rebuild.1)
    }

    pub(super) fn answered(&mut self) {
        self.checks.0 = 0;
    }

    pub(super) fn lost_appends(&mut self) {
        self.window = (self.window.min(self.inflight_bytes) / 2).max(WINDOW_BYTES_MIN);
    }

    pub(super) fn replicate(&mut self) {
        self.mode = Mode::Replicate;
        self.next = self.matched + 1;
        self.clear_inflight();
    }

    pub(super) fn sent(&mut self, last: Index, bytes: usize, now: Time) {
        self.inflight.push_back((last, bytes, now));
        self.inflight_bytes += bytes;
        self.next = last + 1;
    }

    pub(super) fn acknowledged(&mut self, matched: Index) {
        self.matched = self.matched.max(matched);
        self.next = self.next.max(self.matched + 1);
        while self.inflight.front().is_some_and(|(last, ..)| *last <= self.matched) {
            if let Some((_, bytes, _)) = self.inflight.pop_front() {
                self.inflight_bytes -= bytes;
                self.window = self.window.saturating_add(bytes / 32);
                self.answered();
            }
        }
    }

    pub(super) fn has_room(&self, messages_max: usize, bytes_max: usize) -> bool {
        self.inflight.len() < messages_max && self.inflight_bytes < bytes_max.min(self.window)
    }

    /// The send time of the oldest append in flight, if it goes beyond `last`.
    pub(super) fn oldest_inflight_beyond(&self, last: Index) -> Option<Time> {
        self.inflight.front().filter(|(index, ..)| *index > last).map(|(.., since)| *since)
    }

    /// The send time of the oldest append in flight.
    pub(super) fn oldest_inflight(&self) -> Option<Time> {
        self.inflight.front().map(|(.., since)| *since)
    }

    fn clear_inflight(&mut self) {
        self.answered();
        self.inflight.clear();
        self.inflight_bytes = 0;
    }
}

const WINDOW_BYTES_MIN: usize = 128 << 10;
