//! What a leader knows of one peer.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::{StoreId, Time};

use super::transfer::Transfer;
use crate::entry::Index;

/// A peer's progress, as its leader sees it.
#[derive(Clone, Debug)]
pub(super) struct Progress {
    /// The peer's log is the leader's up to here, durably.
    pub(super) matched: Index,
    /// The next index to send.
    pub(super) next: Index,
    pub(super) pace: Pace,
    /// Appends on their way: the last index of each, its bytes and when it left.
    inflight: VecDeque<(Index, usize, Time)>,
    inflight_bytes: usize,
    /// The commit index that the peer was told.
    pub(super) commit_told: Index,
    /// Until when the peer may have callers that wait for a commit.
    pub(super) callers_until: Time,
    /// The last round that the peer confirmed.
    pub(super) round: u64,
    /// When the lease that the peer granted ends, on the leader's clock.
    pub(super) lease_expiry: Time,
    /// When the peer was last heard from.
    pub(super) heard: Option<Time>,
    /// When its present store was first heard from.
    pub(super) first_heard: Option<Time>,
    /// Entries are being read from storage for it.
    pub(super) loading: bool,
    /// The store it speaks from, and whether its word counts.
    pub(super) store: Option<StoreId>,
    pub(super) counts: bool,
    /// It was no longer a member at the last quorum check.
    pub(super) removed: bool,
    /// A limit on `inflight_bytes` that halves on a loss, for transports with short queues.
    window: usize,
    /// How many loss checks were sent without an answer, and when the last was.
    checks: (u32, Time),
}

/// How a peer is sent to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Pace {
    /// One append at a time, until one is accepted. `sent`: when the one that is on its way left.
    Probe { sent: Option<Time> },
    /// Appends are pipelined, each sent without waiting for the one before.
    Replicate,
    /// The entries it needs are gone: it gets a snapshot, piece by piece.
    Snapshot(Transfer),
}

impl Progress {
    pub(super) fn new(last: Index) -> Self {
        Self {
            matched: 0,
            next: last + 1,
            pace: Pace::Probe { sent: None },
            inflight: VecDeque::new(),
            inflight_bytes: 0,
            commit_told: 0,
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
        }
    }

    /// Back to one append at a time, after what is known to match.
    pub(super) fn probe(&mut self, next: Index) {
        self.pace = Pace::Probe { sent: None };
        self.next = next.max(self.matched + 1);
        self.clear_inflight();
    }

    /// Whether to ask now about data sent at `since`. Unanswered checks back off exponentially.
    pub(super) fn check_is_due(&mut self, since: Time, patience: Duration, now: Time) -> bool {
        let (count, last) = self.checks;
        let due = now.since(since.max(last)) >= patience.saturating_mul(1 << count.min(3));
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
        self.checks.0 > 0
    }

    pub(super) fn answered(&mut self) {
        self.checks.0 = 0;
    }

    pub(super) fn lost_appends(&mut self) {
        self.window = (self.window.min(self.inflight_bytes) / 2).max(WINDOW_BYTES_MIN);
    }

    pub(super) fn replicate(&mut self) {
        self.pace = Pace::Replicate;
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

    /// When the oldest append that is still on its way left, if it goes beyond `last`.
    pub(super) fn oldest_inflight_beyond(&self, last: Index) -> Option<Time> {
        self.inflight.front().filter(|(index, ..)| *index > last).map(|(.., since)| *since)
    }

    /// When the oldest append that is still on its way left.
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
