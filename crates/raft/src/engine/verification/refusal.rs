//! A node in a dispute refuses users' calls.
//!
//! A node enters the dispute when its leader has found that replicas of one version differ, and that no quorum
//! has one state. The node stores that fact, so a restart, an election or a lost message does not end the
//! refusal. It leaves the dispute only on evidence:
//!
//! - A quorum has one state. The node then compares its own, as it does after a [start](super::startup).
//! - An operator has [kept a replica](super::resolution).
//! - The replicas are no longer compared.

use quorate_core::NodeId;

use super::Verification;
use super::effects::{broadcast, record_dispute};
use super::round::Round;
use crate::engine::consensus::State;
use crate::engine::repair::report_lifetime;
use crate::types::envelope::{Comparison, Control, Dispute};

impl Verification {
    /// The leader has found a dispute. It repeats the report while its rounds show the difference.
    pub(crate) fn dispute_reported(&mut self, state: &mut State) {
        if self.is_paused || !self.has_digest {
            return;
        }
        record_dispute(state, true);
        self.is_unconfirmed = true;
        self.next_dispute_check = state.now + report_lifetime(state);
    }

    pub(crate) fn end_dispute(&mut self, state: &mut State) {
        self.dissent.clear();
        record_dispute(state, false);
    }

    /// In a dispute: a leader repeats its report, and a node that lacks a recent one asks for a verdict.
    pub(crate) fn continue_dispute(&mut self, state: &mut State) {
        if self.has_found_dispute(state) {
            broadcast(state, &Control::Dispute(Dispute::Open));
        }
        let own_store = |node| (node == state.node()).then(|| state.store());
        if !self.has_digest || (state.is_leader() && state.configuration().has_quorum(own_store)) {
            return self.end_dispute(state);
        }
        let Some(leader) = state.leader() else { return };
        if self.next_dispute_check <= state.now && !self.is_starting() {
            self.request_verdict(state, leader);
        }
    }

    /// On a leader: the answer to a node that no quorum contradicts. In a dispute, the node gets the report
    /// instead of a verdict, so that it cannot begin to serve because a separate report was lost.
    pub(super) fn release(&self, state: &State, round: &Round, node: NodeId) -> Control {
        let is_disputed = self.has_found_dispute(state) || !round.outliers(state.node()).is_empty();
        if is_disputed && node != state.node() {
            Control::Dispute(Dispute::Open)
        } else if round.is_unmatched(state, node) {
            Control::Comparison(Comparison::Unmatched(round.index))
        } else {
            Control::Comparison(Comparison::Passed(round.index))
        }
    }
}
