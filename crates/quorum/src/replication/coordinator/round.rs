//! One round of requests to the replicas of a key.

use std::hash::{Hash, Hasher};
use std::time::Duration;

use quorate_core::{Fingerprint, NodeId, Time};

use crate::types::config::{Hedge, reply_timeout};
use crate::types::error::Refusal;
use crate::types::message::Ask;
use crate::types::tally::Tally;

/// The requests of one round, and the count of their acknowledgements.
#[derive(Clone, Debug)]
pub(super) struct Round {
    pub(super) tally: Tally,
    /// In the order in which they are asked.
    pub(super) entries: Vec<Entry>,
    pub(super) resend_at: Time,
    /// Consecutive resends to silent replicas.
    resends: u32,
    /// Whether anything was sent again.
    pub(super) has_resent: bool,
    pub(super) hedge: Option<HedgeTimer>,
    /// The replicas whose answer may miss an earlier write, by the rules of [`write_order`](super::write_order).
    pub(super) catching_up: Vec<NodeId>,
}

/// When to ask one more replica, if the replies are late.
#[derive(Clone, Copy, Debug)]
pub(super) struct HedgeTimer {
    pub(super) at: Time,
    pub(super) policy: Hedge,
    /// The wait from one hedged request to the next.
    pub(super) delay: Duration,
}

/// The request to one node.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) node: NodeId,
    pub(super) ask: Ask,
    pub(super) state: State,
    /// When the request was first sent.
    pub(super) asked: Time,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum State {
    Unsent,
    Sent,
    Answered,
    Refused(Refusal),
}

impl Entry {
    pub(super) fn new(node: NodeId, ask: Ask) -> Self {
        Self { node, ask, state: State::Unsent, asked: Time::ZERO }
    }
}

impl Round {
    pub(super) fn new(tally: Tally, entries: Vec<Entry>) -> Self {
        Self {
            tally,
            entries,
            resend_at: Time::MAX,
            resends: 0,
            has_resent: false,
            hedge: None,
            catching_up: Vec::new(),
        }
    }

    /// The wait before the next resend: longer for large values, and doubled from the second resend on.
    pub(super) fn resend_delay(&self, resend_after: Duration) -> Duration {
        let bytes = match self.entries.first().map(|entry| &entry.ask) {
            Some(
                Ask::Write { record: bytes }
                | Ask::Accept { proposal: bytes, .. }
                | Ask::Mint { value: Some(bytes), .. },
            ) => bytes.len(),
            _ => 0,
        };
        reply_timeout(resend_after, bytes)
            .saturating_mul(1 << self.resends.saturating_sub(1).min(DOUBLINGS_MAX))
    }

    /// Counts a resend. Replicas that refuse have answered, so their links are not congested.
    pub(super) fn back_off(&mut self) {
        let is_silent = self.entries.iter().any(|entry| entry.state == State::Sent);
        self.resends = if is_silent { self.resends.saturating_add(1) } else { 0 };
    }

    /// Adds a request, and returns its index.
    pub(super) fn add(&mut self, node: NodeId, ask: Ask) -> usize {
        self.entries.push(Entry::new(node, ask));
        self.entries.len() - 1
    }

    /// The index of the most preferred node that was not asked yet.
    pub(super) fn next_unsent(&self) -> Option<usize> {
        self.entries.iter().position(|entry| entry.state == State::Unsent)
    }

    /// How many entries, from the first, would meet the level.
    pub(super) fn enough(&self, is_suspected: impl Fn(NodeId) -> bool) -> usize {
        let meets = |count: usize| {
            let is_counted = |node| self.entries[..count].iter().any(|entry| entry.node == node);
            self.tally.shortfall(|node| is_counted(node) && !is_suspected(node)).is_none()
        };
        (1..self.entries.len()).find(|count| meets(*count)).unwrap_or(self.entries.len())
    }

    /// Whether a node has answered, or still may.
    pub(super) fn is_usable(&self, node: NodeId) -> bool {
        let has_given_up =
            |entry: &Entry| matches!(entry.state, State::Refused(refusal) if refusal.is_final());
        self.tally.has(node) || self.entries.iter().any(|entry| entry.node == node && !has_given_up(entry))
    }

    /// The first refusal, if all nodes that were asked have refused.
    pub(super) fn refusal(&self) -> Option<Refusal> {
        let mut first = None;
        for entry in &self.entries {
            match entry.state {
                State::Unsent => {}
                State::Refused(refusal) => first = first.or(Some(refusal)),
                State::Sent | State::Answered => return None,
            }
        }
        first
    }

    pub(super) fn fingerprint(&self) -> u64 {
        let mut hasher = Fingerprint::default();
        for entry in &self.entries {
            (entry.node, entry.state).hash(&mut hasher);
        }
        self.tally.acknowledged().hash(&mut hasher);
        hasher.finish()
    }
}

/// Bounds the delay after a partition heals.
const DOUBLINGS_MAX: u32 = 3;
