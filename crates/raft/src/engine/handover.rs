//! Leadership transfer (Ongaro's thesis, section 3.10).
//!
//! The leader first has followers stop forwarding, and commits what it has. So the change of term finds no
//! proposal in flight, and none ends with an unknown outcome.
//!
//! Voters ignore their lease grants in the target's election, and the order to start it may arrive at any later
//! time. So the order names the last entry, and the leader holds no lease until it commits a later one. From
//! then on the target either ignores the order or has too short a log to win.

use std::collections::BTreeSet;

use quorate_core::{NodeId, Time};

use super::{Engine, Role};
use crate::entry::{Entry, EntryId, EntryPayload, Index};
use crate::envelope::Control;

#[derive(Clone, Debug)]
pub(super) struct Handover {
    target: NodeId,
    began: Time,
    /// Followers that may still forward proposals.
    pub(super) draining: BTreeSet<NodeId>,
    /// The last index at which the target was told to start its election.
    told_at: Option<Index>,
}

impl Engine {
    /// The best voter to hand over to.
    pub(super) fn successor(&self) -> Option<NodeId> {
        let Role::Leader(leader) = &self.role else { return None };
        let able = leader.peers.iter().filter(|(node, _)| self.can_take_over(**node));
        able.max_by_key(|(_, peer)| (peer.matched, peer.heard)).map(|(node, _)| *node)
    }

    fn can_take_over(&self, node: NodeId) -> bool {
        let (Role::Leader(leader), current) = (&self.role, self.configuration()) else { return false };
        let store =
            leader.peers.get(&node).filter(|peer| self.is_caught_up(peer)).and_then(|peer| peer.store);
        !current.is_format_1() && store.is_some_and(|store| current.binds(&current.voters, node, store))
    }

    pub(super) fn begin_handover(&mut self, target: NodeId) {
        let Role::Leader(leader) = &self.role else { return };
        if leader.handover.is_some() || self.now < leader.next_handover || !self.can_take_over(target) {
            return;
        }
        let reachable = leader.peers.iter().filter(|(_, peer)| self.is_reachable(peer));
        let draining: BTreeSet<_> = reachable.map(|(node, _)| *node).collect();
        for node in &draining {
            self.send_control(*node, Control::Drain);
        }
        if let Role::Leader(leader) = &mut self.role {
            leader.handover = Some(Handover { target, began: self.now, draining, told_at: None });
        }
    }

    pub(super) fn advance_handover(&mut self) {
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(handover) = &mut leader.handover else { return };
        let elapsed = self.now.since(handover.began);
        if elapsed >= self.config.election_timeout_max {
            // Writes get a turn before the next attempt.
            leader.next_handover = self.now + self.config.election_timeout_max;
            leader.handover = None;
            if self.config.lease_drift_ppm.is_some() && leader.lease_from > self.log.last() {
                let id = EntryId::new(self.hard.term, leader.lease_from);
                self.append_entry(Entry { id, payload: EntryPayload::Blank });
            }
            return;
        }
        if elapsed >= self.config.election_timeout_min / 2 {
            handover.draining.clear();
        }
        let (target, last) = (handover.target, self.log.last());
        let is_level =
            self.commit == last && leader.peers.get(&target).is_some_and(|peer| peer.matched == last);
        if is_level && handover.draining.is_empty() && handover.told_at != Some(last) {
            handover.told_at = Some(last);
            leader.lease_from = last + 1;
            self.send_control(target, Control::TimeoutNow(last));
        }
    }

    /// Starts the election that the leader ordered when its log ended at `last`.
    pub(super) fn take_over(&mut self, last: Index) {
        if last == self.log.last() && self.has_vote_in(self.configuration()) {
            self.reset_election_deadline();
            self.campaign(true);
        }
    }

    pub(super) fn drained(&mut self, follower: NodeId) {
        if let Some(handover) = self.leader_state().and_then(|leader| leader.handover.as_mut()) {
            handover.draining.remove(&follower);
        }
    }
}
