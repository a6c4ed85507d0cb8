//! Which node serves a key, and the exchanges that keep this node's buckets in step with that.
//!
//! A key is served by the first node on the ring that is not skipped. A node that has lost its
//! [`Majority`] skips itself, and asks only a key's owner. Each planned move copies the buckets twice: first
//! while the previous node still serves, however long that takes, and again at the switch, for what has
//! changed since.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{NodeId, Time};

use super::config::{REMOVAL_TIME, RETRY_INTERVAL};
use super::majority::Majority;
use super::members::Members;
use super::wire::hand_over::{Action, Readiness};
use crate::rate_limit::Quota;

pub(super) struct Peers {
    pub(super) majority: Majority,
    members: Arc<Members>,
    removal: Option<Removal>,
    phase: Phase,
    /// The other members, and the removed ones whose buckets this node has yet to fetch.
    peers: BTreeMap<NodeId, Peer>,
}

/// The part of its life that this node's limiter is in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Phase {
    /// It has had only empty lists of members, so it serves its own checks and no others.
    Alone,
    /// It fetches its buckets, and grants nothing yet.
    Starting {
        /// Whether a peer has said that other nodes serve this node's keys.
        has_stand_in: bool,
    },
    Serving,
    /// It grants no more, and sends the last copies of its buckets.
    HandingOver,
    HandedOver,
}

/// Removed members serve until all nodes have had the time to fetch their buckets.
struct Removal {
    previous: Arc<Members>,
    ends_at: Time,
}

#[derive(Default)]
pub(super) struct Peer {
    /// Its quota, once it has named one.
    pub(super) quota: Option<Quota>,
    liveness: Liveness,
    /// Counts its notices of a start or stop, and the rechecks. Each outdates the result of a request that was
    /// in flight.
    notices: u64,
    /// The passes over its buckets that are due: the current one, and at most one more.
    fetches: u8,
    /// How many of those passes `ready` waits for. It leaves out those that probes ask for, because probes
    /// can go on without end.
    awaited_fetches: u8,
    /// The first key of the current pass's next page.
    cursor: u64,
    needs_start_notice: bool,
    needs_probe: bool,
    /// Whether a ping is due or in flight.
    needs_ping: bool,
    /// Set once it is removed: when the last fetch is due.
    last_fetch_at: Option<Time>,
    /// Whether a task runs its [`Step`]s.
    has_task: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Liveness {
    #[default]
    Up,
    /// Added, and skipped until it has answered a probe.
    New,
    /// Skipped, and probed at this time.
    Down(Time),
    /// Skipped, with a probe due or in flight that `ready` has asked for.
    Rechecked,
}

/// What a peer's task does next.
pub(super) enum Step {
    Send(Action),
    WaitUntil(Time),
    Done,
}

impl Peers {
    pub(super) fn new(members: Arc<Members>, answer_time: Duration) -> Self {
        let mut peers = Self {
            majority: Majority::new(answer_time),
            members: Arc::clone(&members),
            removal: None,
            phase: Phase::Alone,
            peers: BTreeMap::new(),
        };
        peers.set_members(Time::ZERO, members);
        peers
    }

    pub(super) fn members(&self) -> &Members {
        &self.members
    }

    pub(super) fn phase(&self) -> Phase {
        self.phase
    }

    pub(super) fn set_phase(&mut self, phase: Phase) {
        self.phase = phase;
    }

    pub(super) fn readiness(&self) -> Readiness {
        match self.phase {
            Phase::Alone | Phase::Starting { .. } => Readiness::Starting,
            Phase::Serving if self.majority.is_lost() => Readiness::Starting,
            Phase::Serving => Readiness::Serving,
            Phase::HandingOver | Phase::HandedOver => Readiness::Stopping,
        }
    }

    /// The peers that have not handed over at a stop.
    pub(super) fn running(&self) -> Vec<NodeId> {
        self.peers.keys().copied().filter(|node| !self.majority.has_stopped(*node)).collect()
    }

    pub(super) fn find(&mut self, node: NodeId) -> Option<&mut Peer> {
        self.peers.get_mut(&node)
    }

    pub(super) fn set_members(&mut self, now: Time, members: Arc<Members>) {
        let previous = std::mem::replace(&mut self.members, members);
        self.majority.set_members(&self.members);
        let is_first = self.phase == Phase::Alone;
        if is_first && self.members.is_listed() {
            self.phase = Phase::Starting { has_stand_in: false };
        }
        for node in self.members.others() {
            let liveness = if is_first { Liveness::Up } else { Liveness::New };
            let peer = self.peers.entry(node).or_insert_with(|| Peer { liveness, ..Peer::default() });
            peer.last_fetch_at = None;
            if matches!(self.phase, Phase::Starting { .. }) {
                peer.fetch();
                // The answer names the members that have stopped.
                peer.ping();
            }
        }
        if !previous.nodes().is_subset(self.members.nodes()) {
            let ends_at = now + REMOVAL_TIME;
            for (node, peer) in &mut self.peers {
                if !self.members.contains(*node) {
                    peer.fetch();
                    peer.last_fetch_at = Some(ends_at);
                }
            }
            let current = self.removal.take().filter(|removal| now < removal.ends_at);
            let previous = current.map_or(previous, |removal| removal.previous);
            self.removal = Some(Removal { previous, ends_at });
        }
        self.finish_start();
    }

    /// The node that serves `key`. There is none only while this node starts or stops, or allows no
    /// [takeover](Majority::allows_takeover).
    pub(super) fn route(&self, now: Time, key: u64) -> Option<NodeId> {
        if !self.majority.allows_takeover(now) {
            let owner = self.members.walk(key).find(|node| !self.majority.has_stopped(*node));
            return owner.filter(|node| !self.is_skipped(*node));
        }
        let removal = self.removal.as_ref().filter(|removal| now < removal.ends_at);
        let previous = removal.and_then(|removal| self.candidates(&removal.previous, key).next());
        let removed = previous.filter(|node| !self.members.contains(*node));
        removed.or_else(|| self.candidates(&self.members, key).next())
    }

    /// The members that are not skipped, in the order in which they would serve `key`.
    pub(super) fn successors(&self, key: u64) -> impl Iterator<Item = NodeId> {
        self.candidates(&self.members, key)
    }

    pub(super) fn is_skipped(&self, node: NodeId) -> bool {
        if node == self.members.local() {
            let is_stopping = self.readiness() == Readiness::Stopping;
            let has_stand_in = self.phase == Phase::Starting { has_stand_in: true };
            return is_stopping || has_stand_in || self.majority.is_lost();
        }
        self.peers.get(&node).is_none_or(|peer| peer.liveness != Liveness::Up)
    }

    /// Whether no awaited exchange is due, other than with peers that are down.
    pub(super) fn is_settled(&self) -> bool {
        let is_settled = |peer: &Peer| match peer.liveness {
            Liveness::Up => peer.awaited_fetches == 0,
            Liveness::New => false,
            Liveness::Down(_) | Liveness::Rechecked => true,
        };
        !matches!(self.phase, Phase::Starting { .. }) && self.peers.values().all(is_settled)
    }

    /// Probes the members that are down at once. A probe in flight may have been lost in a partition that has
    /// since ended.
    pub(super) fn recheck(&mut self) {
        for (node, peer) in &mut self.peers {
            if matches!(peer.liveness, Liveness::Down(_)) && self.members.contains(*node) {
                peer.notices += 1;
                peer.liveness = Liveness::Rechecked;
            }
        }
    }

    pub(super) fn is_rechecking(&self) -> bool {
        self.peers.values().any(|peer| peer.liveness == Liveness::Rechecked)
    }

    /// Whether the result of a request no longer counts, given the peer's count of notices at its sending.
    pub(super) fn is_outdated(&self, node: NodeId, notices: u64) -> bool {
        self.peers.get(&node).is_none_or(|peer| peer.notices != notices)
    }

    /// Pings the members whose answers the majority needs soon. Returns whether that is new work.
    pub(super) fn renew_majority(&mut self, now: Time) -> bool {
        let mut has_new_work = false;
        for node in self.majority.due_pings(now) {
            has_new_work |= self.peers.get_mut(&node).is_some_and(Peer::ping);
        }
        has_new_work
    }

    /// Acts on a probe, whose sender may have served this node's keys.
    pub(super) fn fetch_from_members(&mut self) {
        for (node, peer) in &mut self.peers {
            if self.members.contains(*node) {
                peer.fetch_in_background();
            }
        }
    }

    /// Repeats the start after a partition, in which the majority may have served this node's keys.
    pub(super) fn start_again(&mut self) {
        if self.phase == Phase::Serving {
            self.phase = Phase::Starting { has_stand_in: true };
            self.peers.values_mut().for_each(Peer::fetch);
        }
    }

    /// Begins to serve once each peer has sent its buckets or failed to.
    pub(super) fn finish_start(&mut self) {
        let is_starting = matches!(self.phase, Phase::Starting { .. });
        if !is_starting || self.peers.values().any(|peer| peer.fetches > 0 || peer.needs_ping) {
            return;
        }
        self.phase = Phase::Serving;
        for peer in self.peers.values_mut() {
            peer.needs_start_notice = true;
            peer.fetch();
        }
    }

    /// The peers that have work and no task. The caller must run their [`next_step`](Self::next_step)s.
    pub(super) fn take_new_tasks(&mut self) -> Vec<NodeId> {
        let mut nodes = Vec::new();
        for (node, peer) in &mut self.peers {
            let has_request = peer.fetches > 0 || peer.needs_probe || peer.needs_ping;
            let has_work = has_request || peer.liveness != Liveness::Up;
            if has_work && !peer.has_task {
                peer.has_task = true;
                nodes.push(*node);
            }
        }
        nodes
    }

    pub(super) fn next_step(&mut self, now: Time, node: NodeId) -> Step {
        let Some(peer) = self.peers.get_mut(&node) else { return Step::Done };
        if peer.last_fetch_at.take_if(|at| now >= *at).is_some() {
            peer.fetch();
        }
        if peer.fetches > 0 {
            let has_started = std::mem::take(&mut peer.needs_start_notice);
            let members_digest = self.members.digest();
            return Step::Send(Action::Fetch { members_digest, first: peer.cursor, has_started });
        }
        if peer.needs_ping {
            return Step::Send(Action::Ping);
        }
        if let Some(at) = peer.last_fetch_at {
            return Step::WaitUntil(at);
        }
        if !self.members.contains(node) {
            self.peers.remove(&node);
            return Step::Done;
        }
        let needs_probe = std::mem::take(&mut peer.needs_probe);
        match peer.liveness {
            Liveness::Down(probe_at) if now < probe_at => Step::WaitUntil(probe_at),
            Liveness::Up if !needs_probe => {
                peer.has_task = false;
                Step::Done
            }
            _ => Step::Send(Action::Probe),
        }
    }

    fn candidates(&self, members: &Members, key: u64) -> impl Iterator<Item = NodeId> {
        members.walk(key).filter(|node| !self.is_skipped(*node))
    }
}

impl Peer {
    pub(super) fn notices(&self) -> u64 {
        self.notices
    }

    pub(super) fn note_start(&mut self) {
        self.notices += 1;
        self.liveness = Liveness::Up;
    }

    pub(super) fn note_stop(&mut self, now: Time) {
        self.notices += 1;
        self.skip(now);
    }

    /// Skips the peer, and probes it a while after `since`.
    pub(super) fn skip(&mut self, since: Time) {
        self.liveness = Liveness::Down(since + RETRY_INTERVAL);
        self.needs_ping = false;
    }

    pub(super) fn end_ping(&mut self) {
        self.needs_ping = false;
    }

    /// Ends the skipping. The peer may have served this node's keys while the two could not reach each other.
    pub(super) fn recover(&mut self) {
        if self.liveness != Liveness::Up {
            self.liveness = Liveness::Up;
            self.fetch();
        }
    }

    /// Makes the peer fetch the buckets that this node has for it.
    pub(super) fn probe(&mut self) {
        self.needs_probe = true;
    }

    /// Moves to the page that begins at `next`, or ends the pass.
    pub(super) fn advance_fetch(&mut self, next: Option<u64>) {
        // A page that does not advance would make the pass endless.
        let next = next.filter(|next| *next > self.cursor);
        self.cursor = next.unwrap_or(0);
        if next.is_none() {
            self.fetches = self.fetches.saturating_sub(1);
            self.awaited_fetches = self.awaited_fetches.saturating_sub(1);
        }
    }

    /// Returns whether the ping is new. A skipped peer is probed instead.
    fn ping(&mut self) -> bool {
        let is_new = self.liveness == Liveness::Up && !self.needs_ping;
        self.needs_ping |= is_new;
        is_new
    }

    fn fetch(&mut self) {
        self.fetch_in_background();
        self.awaited_fetches = self.fetches;
    }

    fn fetch_in_background(&mut self) {
        self.fetches = (self.fetches + 1).min(2);
    }
}
