//! Leadership transfer (Ongaro's thesis, section 3.10).
//!
//! The leader first has followers stop forwarding, and commits what it has. So the change of term finds no
//! proposal in flight, and none ends with an unknown outcome.
//!
//! Voters ignore their lease grants in the target's election, and the order to start it may arrive at any
//! later time. So the order names the last entry, and the leader holds no lease until it commits a later one.
//! From then on the target either ignores the order or has too short a log to win.

use std::collections::BTreeSet;

use quorate_core::{NodeId, Time};

use crate::engine::consensus::State;
use crate::engine::consensus::state::{Leadership, Progress};
use crate::types::entry::{EntryPayload, Index};
use crate::types::envelope::Control;

#[derive(Clone, Debug, Default)]
pub(crate) struct LeaderTransfer {
    attempt: Option<Attempt>,
    /// The earliest start of another attempt after one has failed.
    next_attempt: Time,
    /// Whether the leader must stay, because the others are being given its state. It still hands over when
    /// it shuts down.
    pub(crate) is_held: bool,
}

#[derive(Clone, Debug)]
struct Attempt {
    target: NodeId,
    began: Time,
    /// Followers that may still forward proposals, and the leader until it has appended its own.
    draining: BTreeSet<NodeId>,
    /// The last index in the latest `TimeoutNow`.
    ordered_at: Option<Index>,
}

impl LeaderTransfer {
    pub(crate) fn is_active(&self) -> bool {
        self.attempt.is_some()
    }

    /// Whether a transfer no longer accepts forwarded proposals.
    pub(crate) fn is_drained(&self) -> bool {
        self.attempt.as_ref().is_some_and(|attempt| attempt.draining.is_empty())
    }

    /// Begins even if an attempt has just failed.
    pub(crate) fn begin_now(&mut self, state: &mut State, target: NodeId) {
        self.next_attempt = Time::ZERO;
        self.attempt(state, target);
    }

    /// Begins a transfer to the best voter, if one can lead.
    pub(crate) fn begin_to_any(&mut self, state: &mut State) {
        if let Some(target) = successor(state) {
            self.begin(state, target);
        }
    }

    /// Begins a transfer, unless the leader must stay. A target that may stop is refused, because it would
    /// hand the leadership back.
    pub(crate) fn begin(&mut self, state: &mut State, target: NodeId) {
        let peer = state.leadership().and_then(|leadership| leadership.peer(target));
        if !self.is_held && peer.is_some_and(|peer| !peer.is_absent(state)) {
            self.attempt(state, target);
        }
    }

    fn attempt(&mut self, state: &mut State, target: NodeId) {
        let Some(leadership) = state.leadership() else { return };
        let is_able = leadership.peer(target).is_some_and(|peer| can_lead(state, leadership, target, peer));
        if self.is_active() || state.now < self.next_attempt || !is_able {
            return;
        }
        let reachable = leadership.peers().iter().filter(|(_, peer)| peer.is_reachable(state));
        let mut draining: BTreeSet<_> = reachable.map(|(node, _)| *node).collect();
        for node in &draining {
            state.send_control(*node, Control::Drain);
        }
        draining.insert(state.node());
        self.attempt = Some(Attempt { target, began: state.now, draining, ordered_at: None });
    }

    /// A node has no proposal on its way to the log.
    pub(crate) fn drained(&mut self, node: NodeId) {
        if let Some(attempt) = &mut self.attempt {
            attempt.draining.remove(&node);
        }
    }

    /// Orders the target's election once its log is complete, or gives up after an election timeout.
    pub(crate) fn advance(&mut self, state: &mut State) {
        let Some(attempt) = &mut self.attempt else { return };
        let Some(leadership) = state.leadership() else { return };
        let elapsed = state.now.since(attempt.began);
        if elapsed >= state.config.election_timeout_max {
            // Writes get a turn before the next attempt.
            self.attempt = None;
            self.next_attempt = state.now + state.config.election_timeout_max;
            if leadership.lease_needs_entry(state) {
                state.append_payload(EntryPayload::Blank);
            }
            return;
        }
        // A follower that does not answer must not block the transfer.
        if elapsed >= state.config.election_timeout_min / 2 {
            attempt.draining.clear();
        }
        let target = attempt.target;
        let last = state.log.last();
        let is_current =
            state.log.commit() == last && leadership.peer(target).is_some_and(|peer| peer.matched == last);
        if is_current && attempt.draining.is_empty() && attempt.ordered_at != Some(last) {
            attempt.ordered_at = Some(last);
            if let Some(leadership) = state.leadership_mut() {
                leadership.suspend_lease(last);
            }
            state.send_control(target, Control::TimeoutNow(last));
        }
    }
}

/// The best voter to transfer leadership to.
pub(crate) fn successor(state: &State) -> Option<NodeId> {
    let leadership = state.leadership()?;
    let able = leadership.peers().iter().filter(|(node, peer)| can_lead(state, leadership, **node, peer));
    able.max_by_key(|(_, peer)| (!peer.is_absent(state), peer.matched, peer.heard)).map(|(node, _)| *node)
}

/// Whether a peer is a voter that has caught up and is not damaged.
fn can_lead(state: &State, leadership: &Leadership, node: NodeId, peer: &Progress) -> bool {
    let current = state.configuration();
    let is_voter = peer.store.is_some_and(|store| current.binds(&current.voters, node, store));
    is_voter && peer.damaged_until <= state.now && leadership.is_caught_up(state, peer)
}
