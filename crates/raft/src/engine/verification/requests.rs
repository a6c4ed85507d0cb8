//! The exchange between a node that holds its calls after a [start](super::startup) and its leader.

use quorate_core::NodeId;

use super::round::{Verdict, is_unexplained};
use super::startup::Startup;
use super::{GivenDigest, Verification};
use crate::engine::ReadLevel;
use crate::engine::consensus::State;
use crate::types::entry::Index;
use crate::types::envelope::{Comparison, Control};

impl Verification {
    pub(crate) fn start(&mut self, state: &State) {
        // The first entry is no command. A group that a split has just founded has only that one.
        self.is_unconfirmed = self.has_digest && state.log.last() > 1;
        if self.is_unconfirmed && state.config.divergence_check_interval.is_some() {
            self.startup = Startup::Leaderless(state.now);
        }
    }

    /// Whether this node has yet to be compared since its start.
    #[inline]
    pub(crate) fn is_starting(&self) -> bool {
        !matches!(self.startup, Startup::Done)
    }

    pub(crate) fn holds_read(&self, state: &State, level: ReadLevel) -> bool {
        self.startup.holds_read(state, level)
    }

    pub(crate) fn leader_reported(&mut self) {
        self.startup.leader_reported();
    }

    /// Asks the leader for a verdict, or compares the digest that a quorum has with its own. `applied` is
    /// `None` while the log catches up.
    #[cold]
    pub(crate) fn continue_start(&mut self, state: &mut State, applied: Option<Index>) {
        let is_compared = self.compares_replicas(state);
        let answer = self.requested.and_then(|request| request.answer);
        if let (Startup::Computing(index, agreed), Some(own)) = (self.startup, answer) {
            // Another application version may explain a difference, but only a rebuild is sure to be right.
            let is_contradicted = own.is_some_and(|own| is_unexplained(self.has_type_layout, own, agreed));
            self.answered = own.map(|_| GivenDigest { index, is_contradicted });
            self.is_unconfirmed = own.is_none();
            self.has_no_match = false;
            self.startup = if own.is_some() { Startup::Done } else { Startup::CatchingUp };
            if own.is_some() && !is_contradicted {
                self.end_dispute(state);
            }
        } else if self.startup.poll(state, is_compared, applied) {
            let Some(leader) = state.leader() else { return };
            self.request_verdict(state, leader);
            if !state.is_leader() {
                state.send_control(leader, Control::Query { boot: state.boot, sequence: 0 });
            }
        }
    }

    pub(super) fn request_verdict(&mut self, state: &mut State, leader: NodeId) {
        self.send(state, leader, Comparison::Request(self.answered.map_or(0, |given| given.index)));
    }

    pub(crate) fn comparison_received(&mut self, state: &mut State, from: NodeId, message: Comparison) {
        match message {
            Comparison::Request(index) if state.is_leader() => self.verdict_requested(state, from, index),
            _ if state.leader() != Some(from) => {}
            Comparison::Passed(index) | Comparison::Unmatched(index)
                if index == 0 || self.gave_digest_at(index) =>
            {
                self.has_no_match &= from == state.node();
                self.has_no_match |= self.is_unconfirmed && message == Comparison::Unmatched(index);
                self.startup = Startup::Done;
                state.dirty = true;
                // A leader of the previous release can give this answer while it reports a dispute.
                if index == 0 && self.next_dispute_check <= state.now {
                    self.end_dispute(state);
                }
            }
            Comparison::Agreed(index, digest)
                if (self.is_unconfirmed || state.identity().disputed)
                    && self.requested.is_some_and(|request| request.index == index) =>
            {
                self.startup = Startup::Computing(index, digest);
                state.dirty = true;
            }
            Comparison::Running(0) => self.startup.leader_is_comparing(state.now),
            Comparison::Running(index) => {
                self.startup.leader_is_comparing(state.now);
                match self.requested.filter(|request| request.index == index).map(|request| request.answer) {
                    None => self.digest_requested(state, index),
                    Some(Some(digest)) if from != state.node() => {
                        state.send_control(from, Control::Digest(index, digest))
                    }
                    Some(_) => {}
                }
            }
            _ => {}
        }
    }

    /// On a leader: answers a node whose process gave its last digest at `index`. Digests can be slow, so it
    /// joins a round that is running, and one that has ended answers a repeated request.
    fn verdict_requested(&mut self, state: &mut State, node: NodeId, index: Index) {
        if !self.compares_replicas(state) || !state.is_member(node) {
            return self.send(state, node, Comparison::Passed(0));
        }
        let running =
            self.round.as_ref().filter(|round| round.agreed(state).is_some() || !round.awaits_voter(state));
        let decided = running
            .or(self.ended.as_ref())
            .filter(|round| (round.term, round.index) == (state.term(), index));
        match decided.map(|round| (round.verdict(state, node), round)) {
            Some((Verdict::Serve, round)) => {
                return self.send_control(state, node, self.release(state, round, node));
            }
            Some((Verdict::Compare(agreed), _)) => {
                return self.send(state, node, Comparison::Agreed(index, agreed));
            }
            Some((Verdict::Wait, _)) => return self.send(state, node, Comparison::Running(0)),
            _ => self.waiting.insert(node, state.now),
        };
        let Some(round) = self.round.as_mut().filter(|round| round.term == state.term()) else {
            self.verified.clear();
            return self.send(state, node, Comparison::Running(0));
        };
        // Such a digest is from the node's previous process.
        round.digests.retain(|from, digest| *from != node || digest.is_none() || index == round.index);
        let mut asked = state.peers();
        let running = Comparison::Running(round.index);
        asked.retain(|peer| *peer != node && !round.digests.contains_key(peer));
        for to in asked.into_iter().chain([node]) {
            self.send(state, to, running);
        }
    }

    pub(super) fn send(&mut self, state: &mut State, to: NodeId, message: Comparison) {
        self.send_control(state, to, Control::Comparison(message));
    }

    pub(super) fn send_control(&mut self, state: &mut State, to: NodeId, control: Control) {
        match control {
            Control::Comparison(message) if to == state.node() => {
                self.comparison_received(state, to, message)
            }
            control => state.send_control(to, control),
        }
    }
}
