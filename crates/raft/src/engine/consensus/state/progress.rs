//! A leader's replication state for one peer.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::{StoreId, Time};

use super::State;
use super::transfer::Transfer;
use crate::types::entry::Index;

/// A peer's progress, as its leader sees it.
#[derive(Clone, Debug)]
pub(crate) struct Progress {
    /// The last index that the peer is known to hold durably (`matchIndex`).
    pub(crate) matched: Index,
    /// The next index to send (`nextIndex`).
    pub(in crate::engine::consensus) next: Index,
    pub(in crate::engine::consensus) mode: Mode,
    /// The appends in flight, oldest first.
    inflight: VecDeque<SentAppend>,
    inflight_bytes: usize,
    /// The commit index that was last sent to the peer.
    pub(in crate::engine::consensus) commit_sent: Index,
    /// Until when the peer may have callers that wait for a commit.
    pub(in crate::engine::consensus) callers_until: Time,
    /// The last round that the peer confirmed.
    pub(crate) round: u64,
    /// When the lease that the peer granted ends, on the leader's clock.
    pub(in crate::engine::consensus) lease_expiry: Time,
    /// When the peer was last heard from.
    pub(crate) heard: Option<Time>,
    /// When its present store was first heard from.
    pub(crate) first_heard: Option<Time>,
    /// Entries are being read from storage for it.
    pub(in crate::engine::consensus) loading: bool,
    /// The store that it replies from.
    pub(crate) store: Option<StoreId>,
    /// It was no longer a member at the last quorum check.
    pub(in crate::engine::consensus) removed: bool,
    /// A limit on `inflight_bytes` that halves on a loss, for transports with short queues.
    window: usize,
    /// How many loss checks were sent without an answer.
    unanswered_checks: u32,
    last_check: Time,
    /// Until when it is taken to be damaged, and so is not asked to lead.
    pub(crate) damaged_until: Time,
    /// Until when it may stop or has a stalled disk, by its own report.
    pub(in crate::engine::consensus) absent_until: Time,
    pub(in crate::engine::consensus) rebuild: Option<Box<Rebuild>>,
}

#[derive(Clone, Copy, Debug)]
struct SentAppend {
    last: Index,
    bytes: usize,
    at: Time,
}

/// A snapshot for a quarantined peer. It travels beside the entries, so that the peer still counts for
/// commits.
#[derive(Clone, Debug)]
pub(in crate::engine::consensus) struct Rebuild {
    pub(in crate::engine::consensus) transfer: Transfer,
    /// Whether a loss check is unanswered.
    pub(in crate::engine::consensus) is_checking: bool,
}

/// How entries are sent to a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::engine::consensus) enum Mode {
    /// One append at a time, until one is accepted. `sent` is the send time of the one in flight.
    Probe { sent: Option<Time> },
    /// Appends are pipelined, each sent without waiting for the one before.
    Replicate,
    /// The entries that it needs are compacted, so it receives a snapshot in chunks.
    Snapshot(Transfer),
}

impl Progress {
    /// A new leader assumes that the peer has its whole log, and knows of nothing that matches (Raft, figure
    /// 2).
    pub(in crate::engine::consensus) fn new(last: Index) -> Self {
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
            removed: false,
            window: usize::MAX,
            unanswered_checks: 0,
            last_check: Time::ZERO,
            damaged_until: Time::ZERO,
            absent_until: Time::ZERO,
            rebuild: None,
        }
    }

    pub(crate) fn is_absent(&self, state: &State) -> bool {
        state.now < self.absent_until
    }

    /// Whether the peer has answered within the last election timeout.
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

    pub(in crate::engine::consensus) fn transfer(&mut self) -> Option<&mut Transfer> {
        match &mut self.mode {
            Mode::Snapshot(transfer) => Some(transfer),
            _ => self.rebuild.as_mut().map(|rebuild| &mut rebuild.transfer),
        }
    }

    pub(in crate::engine::consensus) fn transfer_answered(&mut self) {
        match &mut self.rebuild {
            Some(rebuild) => rebuild.is_checking = false,
            None => self.answered(),
        }
    }

    /// Returns to one append at a time, from `next` or after the last match.
    pub(in crate::engine::consensus) fn probe(&mut self, next: Index) {
        self.mode = Mode::Probe { sent: None };
        self.next = next.max(self.matched + 1);
        self.clear_inflight();
    }

    /// Whether to ask now about data sent at `since`. Unanswered checks back off exponentially.
    pub(in crate::engine::consensus) fn check_is_due(
        &mut self,
        since: Time,
        timeout: Duration,
        now: Time,
    ) -> bool {
        let backoff = timeout.saturating_mul(1 << self.unanswered_checks.min(3));
        let is_due = now.since(since.max(self.last_check)) >= backoff;
        if is_due {
            self.unanswered_checks = self.unanswered_checks.saturating_add(1);
            self.last_check = now;
        }
        is_due
    }

    /// Whether resending costs no more than a loss check and its answer.
    pub(in crate::engine::consensus) fn has_little_in_flight(&self) -> bool {
        self.inflight_bytes <= 256
    }

    pub(in crate::engine::consensus) fn is_checking(&self) -> bool {
        self.rebuild.as_ref().map_or(self.unanswered_checks > 0, |rebuild| rebuild.is_checking)
    }

    /// The peer has answered, so no loss check is open.
    pub(in crate::engine::consensus) fn answered(&mut self) {
        self.unanswered_checks = 0;
    }

    /// Halves the window after a loss.
    pub(in crate::engine::consensus) fn lost_appends(&mut self) {
        self.window = (self.window.min(self.inflight_bytes) / 2).max(WINDOW_BYTES_MIN);
    }

    /// Starts to pipeline appends after the last match.
    pub(in crate::engine::consensus) fn replicate(&mut self) {
        self.mode = Mode::Replicate;
        self.next = self.matched + 1;
        self.clear_inflight();
    }

    pub(in crate::engine::consensus) fn sent(&mut self, last: Index, bytes: usize, now: Time) {
        debug_assert_eq!(self.mode, Mode::Replicate, "only a peer whose log matches gets pipelined appends");
        self.inflight.push_back(SentAppend { last, bytes, at: now });
        self.inflight_bytes += bytes;
        self.next = last + 1;
    }

    /// Raises `matched`. A delayed acknowledgement never lowers it.
    pub(in crate::engine::consensus) fn acknowledged(&mut self, matched: Index) {
        self.matched = self.matched.max(matched);
        self.next = self.next.max(self.matched + 1);
        while let Some(&SentAppend { bytes, .. }) =
            self.inflight.front().filter(|sent| sent.last <= self.matched)
        {
            self.inflight.pop_front();
            self.inflight_bytes -= bytes;
            self.window = self.window.saturating_add(bytes / 32);
            self.answered();
        }
    }

    pub(in crate::engine::consensus) fn has_room(&self, messages_max: usize, bytes_max: usize) -> bool {
        self.inflight.len() < messages_max && self.inflight_bytes < bytes_max.min(self.window)
    }

    /// The send time of the oldest append in flight, if it goes beyond `last`.
    pub(in crate::engine::consensus) fn oldest_inflight_beyond(&self, last: Index) -> Option<Time> {
        self.inflight.front().filter(|sent| sent.last > last).map(|sent| sent.at)
    }

    /// The send time of the oldest append in flight.
    pub(in crate::engine::consensus) fn oldest_inflight(&self) -> Option<Time> {
        self.inflight.front().map(|sent| sent.at)
    }

    fn clear_inflight(&mut self) {
        self.answered();
        self.inflight.clear();
        self.inflight_bytes = 0;
    }
}

const WINDOW_BYTES_MIN: usize = 128 << 10;
