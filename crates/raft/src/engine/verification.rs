//! Finds replicas whose states differ.
//!
//! The leader names its last index, which no node has applied beyond. Each node computes a digest when it has applied
//! exactly that entry, and the leader compares them. A round that a message or a node misses is only repeated.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{NodeId, Time};

use super::{Engine, EngineOutput, Role};
use crate::entry::{Index, Term};
use crate::envelope::Control;

/// An application version and a digest. States of different versions are not compared.
type Digest = (u32, u64);

#[derive(Clone, Debug, Default)]
pub(super) struct Verification {
    /// Whether the state machine has digests.
    pub(super) is_enabled: bool,
    /// The index at which this node owes a digest.
    pub(super) target: Option<Index>,
    round: Option<Box<Round>>,
    /// The index at which each node last gave a digest.
    verified: BTreeMap<NodeId, Index>,
    /// The index of the last round.
    last: Index,
    /// The earliest time for the next round by the config, and by the cost of a digest.
    next_round: Time,
    affordable: Time,
}

#[derive(Clone, Debug)]
struct Round {
    term: Term,
    index: Index,
    began: Time,
    /// How long the leader's own digest took.
    took: Option<Duration>,
    digests: BTreeMap<NodeId, Option<Digest>>,
}

impl Verification {
    /// Has a peer checked again even if the log is unchanged, because it may have rebuilt its state.
    pub(super) fn peer_restarted(&mut self, node: NodeId) {
        self.verified.remove(&node);
    }
}

impl Round {
    fn digests(&self) -> impl Iterator<Item = (NodeId, Digest)> {
        self.digests.iter().filter_map(|(node, digest)| Some((*node, (*digest)?)))
    }

    /// The nodes that differ from the most common digest of their version. A tie goes to the leader.
    fn outliers(&self, leader: NodeId) -> Vec<NodeId> {
        let digests = || self.digests();
        let support = |of: Digest| digests().filter(|(_, digest)| *digest == of).count();
        let reference = |version: u32| {
            let comparable = digests().filter(|(_, digest)| digest.0 == version);
            comparable
                .max_by_key(|(node, digest)| (support(*digest), *node == leader))
                .map(|(_, digest)| digest)
        };
        digests().filter(|(_, digest)| reference(digest.0) != Some(*digest)).map(|(node, _)| node).collect()
    }
}

impl Engine {
    /// On a leader: ends a round that is complete or overdue, or starts one.
    pub(super) fn advance_verification(&mut self) {
        let (Role::Leader(leader), true) = (&self.role, self.verification.is_enabled) else { return };
        let Some(interval) = self.config.divergence_check_interval else { return };
        let Some(round) = self.verification.round.as_ref().filter(|round| round.term == self.hard.term)
        else {
            let (state, index) = (&self.verification, self.log.last());
            // A group that is about to sleep has no later chance.
            let is_due = state.next_round.max(self.started + interval) <= self.now
                || (state.last != index && self.is_idle());
            if is_due && state.affordable <= self.now && !self.is_asleep() && self.has_unverified_peer() {
                self.verification.last = index;
                let (term, began, digests) = (self.hard.term, self.now, BTreeMap::new());
                self.verification.round = Some(Box::new(Round { term, index, began, took: None, digests }));
                self.broadcast(Control::Verify(index));
            }
            return;
        };
        let Some(took) = round.took else { return };
        let is_complete = leader
            .peers
            .iter()
            .all(|(node, peer)| round.digests.contains_key(node) || !self.is_reachable(peer));
        if !is_complete && self.now.since(round.began) < took.saturating_mul(2).saturating_add(interval) {
            return;
        }
        let (index, outliers) = (round.index, round.outliers(self.config.node));
        let pause = if outliers.is_empty() { interval } else { interval.max(PAUSE_AFTER_ALARM) };
        self.verification.verified = round.digests().map(|(node, _)| (node, index)).collect();
        self.verification.round = None;
        self.verification.next_round = self.now + pause;
        self.verification.affordable = self.now + took.saturating_mul(PAUSE_FACTOR).min(PAUSE_MAX);
        for node in outliers {
            self.wake(false);
            self.broadcast(Control::Diverged(index, node));
        }
    }

    fn has_unverified_peer(&self) -> bool {
        let (Role::Leader(leader), last) = (&self.role, self.log.last()) else { return false };
        let is_unverified =
            |(node, peer)| self.is_reachable(peer) && self.verification.verified.get(node) != Some(&last);
        leader.peers.iter().any(is_unverified) && self.configuration_at(self.commit).revision.is_some()
    }

    /// Whether a leader must stay awake to check its last entries. It does not wait long for a round that is stuck.
    pub(super) fn is_verifying(&self) -> bool {
        let state = &self.verification;
        let Some(interval) = self.config.divergence_check_interval.filter(|_| state.is_enabled) else {
            return false;
        };
        match state.round.as_ref().filter(|round| round.term == self.hard.term) {
            Some(round) => self.now.since(round.began) < interval,
            None => state.last != self.log.last() && self.has_unverified_peer(),
        }
    }

    fn broadcast(&mut self, control: Control) {
        for node in self.peers().into_iter().chain([self.config.node]) {
            self.send_control(node, control.clone());
        }
    }

    pub(super) fn digest_requested(&mut self, index: Index) {
        if self.verification.is_enabled {
            self.verification.target = Some(index);
        } else {
            self.digest_computed(index, None);
        }
    }

    /// Asks the state machine for the digest that is owed, once it has been given that entry.
    pub(super) fn request_digest_if_due(&mut self) {
        let dispatched = self.applying.dispatched;
        let Some(target) = self.verification.target.take_if(|target| *target <= dispatched) else { return };
        if target == dispatched && self.is_restored() {
            self.outbox.push(EngineOutput::Digest);
        } else {
            self.digest_computed(target, None);
        }
        // Later entries were held back.
        self.dirty = true;
    }

    pub(super) fn digest_computed(&mut self, index: Index, digest: Option<u64>) {
        if let Some(leader) = self.leader {
            self.send_control(leader, Control::Digest(index, self.versions.own.zip(digest)));
        }
    }

    pub(super) fn digest_received(&mut self, from: NodeId, index: Index, digest: Option<Digest>) {
        let is_member = self.configuration().members.contains_key(&from);
        let Some(round) = self.verification.round.as_mut().filter(|round| round.index == index) else {
            return;
        };
        if from == self.config.node {
            round.took = Some(self.now.since(round.began));
        }
        if is_member {
            round.digests.insert(from, digest);
        }
    }
}

/// Limits digests to this fraction of the state machine's time.
const PAUSE_FACTOR: u32 = 200;
const PAUSE_MAX: Duration = Duration::from_secs(600);
const PAUSE_AFTER_ALARM: Duration = Duration::from_secs(30);
