//! Roles and how they change (Raft, section 5.2; PreVote and CheckQuorum from Ongaro's thesis, chapters 6
//! and 9).

use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};
use std::time::Duration;

use quorate_core::{BootId, NodeId, StoreId, Time};

use super::event::{Event, RoleKind};
use super::handover::Handover;
use super::progress::Progress;
use super::reads::Round;
use super::{Engine, TERM_MAX};
use crate::entry::{Entry, EntryId, EntryPayload, Index, Term};
use crate::message::Payload;
use crate::storage::Standing;

/// The part a node plays, with what only that part needs.
#[derive(Clone, Debug)]
pub(super) enum Role {
    Follower,
    PreCandidate { granted: BTreeMap<NodeId, StoreId> },
    Candidate { granted: BTreeMap<NodeId, StoreId> },
    Leader(Box<Leader>),
}

/// What a leader keeps, from its election to its end.
#[derive(Clone, Debug)]
pub(super) struct Leader {
    /// Its first entry. Until that is committed it doesn't know what is, so it answers no read.
    pub(super) first: Index,
    /// It holds no lease before this index is committed.
    pub(super) lease_from: Index,
    pub(super) peers: BTreeMap<NodeId, Progress>,
    pub(super) heartbeat_deadline: Time,
    pub(super) quorum_deadline: Time,
    /// Bytes appended in this term and not yet both committed and durable here, by the last index of each
    /// piece.
    pub(super) backlog: VecDeque<(Index, usize)>,
    pub(super) backlog_bytes: usize,
    /// Up to where its own disk had come, and when that last changed.
    durable: (Index, Time),
    /// The last forward taken in from each boot: an older one is a copy.
    pub(super) forwards: BTreeMap<(NodeId, BootId), u64>,
    /// The last round of confirmation, and the reads that wait for it.
    pub(super) round: u64,
    pub(super) reading: Option<Round>,
    /// Followers' requests for the next round, the newest of each.
    pub(super) asked: BTreeMap<NodeId, (BootId, u64)>,
    pub(super) elected: Time,
    /// The commit index at the last quorum check. A peer that holds it has caught up.
    pub(super) catch_up_index: Index,
    /// The voters last reported as unavailable.
    pub(super) unavailable: Vec<NodeId>,
    pub(super) handover: Option<Handover>,
    /// The earliest start of another transfer after one has failed.
    pub(super) next_handover: Time,
}

impl Leader {
    pub(super) fn deadline(&self) -> Time {
        self.heartbeat_deadline.min(self.quorum_deadline)
    }

    /// Counts bytes that were appended up to `last`; small neighbours share a piece.
    pub(super) fn append_to_backlog(&mut self, last: Index, bytes: usize) {
        self.backlog_bytes += bytes;
        match self.backlog.back_mut() {
            Some(piece) if piece.1 + bytes <= BACKLOG_PIECE_BYTES => *piece = (last, piece.1 + bytes),
            _ => self.backlog.push_back((last, bytes)),
        }
    }
}

impl Role {
    pub(super) fn kind(&self) -> RoleKind {
        match self {
            Self::Follower => RoleKind::Follower,
            Self::PreCandidate { .. } => RoleKind::PreCandidate,
            Self::Candidate { .. } => RoleKind::Candidate,
            Self::Leader(_) => RoleKind::Leader,
        }
    }

    pub(super) fn hash_votes_and_progress(&self, state: &mut impl Hasher) {
        match self {
            Self::Follower => {}
            Self::PreCandidate { granted } | Self::Candidate { granted } => granted.hash(state),
            Self::Leader(leader) => {
                for (node, peer) in &leader.peers {
                    (node, peer.matched, peer.next, peer.round, peer.counts).hash(state);
                }
                leader.round.hash(state);
            }
        }
    }
}

impl Engine {
    pub(super) fn check_deadlines(&mut self) {
        if self.is_asleep() {
            return;
        }
        let now = self.now;
        match &self.role {
            Role::Leader(leader) if leader.quorum_deadline <= now => self.check_quorum(),
            Role::Leader(_) => {}
            _ if self.election_deadline <= now && self.has_election_timer() => self.run(),
            _ => {}
        }
        if let Role::Leader(leader) = &mut self.role {
            if leader.heartbeat_deadline <= now {
                leader.heartbeat_deadline = now + self.config.heartbeat_interval;
                self.date_round();
                self.send_periodic_heartbeats();
            }
        }
        self.check_proposals();
        self.check_reads();
        self.check_hellos();
    }

    /// A learner runs the timer too, to notice a silent leader.
    pub(super) fn has_election_timer(&self) -> bool {
        (self.managed && self.leader.is_some()) || self.may_campaign()
    }

    /// A voter whose removal is not committed may hold the only log that can win (Ongaro's thesis, 4.2.2).
    fn may_campaign(&self) -> bool {
        let latest = self.configuration();
        self.has_vote_in(latest)
            || (latest.version > self.commit && self.has_vote_in(self.configuration_at(latest.version - 1)))
            || self.may_bootstrap()
    }

    fn has_won(&self) -> bool {
        let (Role::PreCandidate { granted } | Role::Candidate { granted }) = &self.role else { return false };
        if self.log.last() == 0 {
            return self.may_bootstrap() && self.electorate.iter().all(|node| granted.contains_key(node));
        }
        self.configuration().has_quorum(|node| granted.get(&node).copied())
    }

    fn vote_recipients(&self) -> Vec<NodeId> {
        let mut peers = self.peers();
        peers.retain(|node| self.log.last() > 0 || self.electorate.contains(node));
        peers
    }

    pub(super) fn reset_election_deadline(&mut self) {
        let range = self.config.election_timeout_min..self.config.election_timeout_max;
        self.election_deadline = self.now + self.rng.duration(range);
    }

    /// Runs for leader, or first asks whether to.
    fn run(&mut self) {
        if self.has_granted_lease() {
            let spread = self.config.election_timeout_max - self.config.election_timeout_min;
            self.election_deadline = self.lease_granted_until + self.rng.duration(Duration::ZERO..spread);
            return;
        }
        self.reset_election_deadline();
        self.set_leader(None);
        let is_listening = self.now.since(self.started) < self.config.bootstrap_wait;
        if is_listening && self.is_newly_recovered() && !self.peers().is_empty() {
            return;
        }
        if self.may_bootstrap() {
            let Some(electorate) = self.bootstrap_electorate() else { return };
            self.electorate = electorate;
        } else if !self.may_campaign() {
            return;
        }
        // A node that has heard of its removal could still raise the term through a lagging member.
        if self.config.pre_vote || self.problem().is_some() {
            self.ask_before_running();
        } else {
            self.campaign(false);
        }
    }

    fn ask_before_running(&mut self) {
        self.set_role(Role::PreCandidate { granted: BTreeMap::from([(self.config.node, self.store())]) });
        if self.has_won() {
            return self.campaign(false);
        }
        let last = self.log.last_id();
        for peer in self.vote_recipients() {
            self.send(peer, Payload::PreVote { last });
        }
    }

    pub(super) fn campaign(&mut self, transfer: bool) {
        if self.hard.term >= TERM_MAX {
            return;
        }
        self.enter_term(self.hard.term + 1);
        self.hard.vote = Some(self.config.node);
        self.outbox.hard_state(&self.hard);
        self.set_role(Role::Candidate { granted: BTreeMap::new() });
        let last = self.log.last_id();
        for peer in self.vote_recipients() {
            // The request is also the candidate's own vote: it must not be forgotten and given to another.
            self.outbox.promise_hard_state(self.outgoing(peer, Payload::Vote { last }, transfer));
        }
        // Its own vote counts once it is durable, like any other: see `own_vote_persisted`.
        self.own_vote = Some(self.outbox.sequence());
    }

    /// Takes up a newer term, as a follower of nobody.
    pub(super) fn adopt_term(&mut self, term: Term) {
        self.enter_term(term);
        self.outbox.hard_state(&self.hard);
        self.step_down();
    }

    /// Forgets what belonged to an older term.
    fn enter_term(&mut self, term: Term) {
        assert!(term > self.hard.term, "terms only grow");
        self.hard.term = term;
        self.hard.vote = None;
        self.own_vote = None;
        self.set_leader(None);
        self.leader_heard = None;
        self.incoming = None;
        self.forwards_lost();
    }

    /// Becomes a follower in the same term.
    fn step_down(&mut self) {
        if let Role::Leader(_) = self.role {
            self.reset_election_deadline();
        }
        self.set_role(Role::Follower);
    }

    fn set_role(&mut self, role: Role) {
        let changed = role.kind() != self.role.kind();
        if let Role::Leader(mut leader) = std::mem::replace(&mut self.role, role) {
            self.round_abandoned(leader.reading.take());
        }
        if changed {
            self.event(Event::RoleChanged { term: self.hard.term, role: self.role.kind() });
        }
    }

    pub(super) fn set_leader(&mut self, leader: Option<NodeId>) {
        if self.leader != leader {
            self.clocks.leader_changes(self.leader.is_some(), self.now);
            self.leader = leader;
            self.takeover.leader_changed(leader, &self.hard, self.now);
            self.admin.poll_at(self.now);
            self.reads.leader_changed();
            self.readiness.leader_changed(leader);
            self.problems.leader_changed(leader);
            self.event(Event::LeaderChanged { term: self.hard.term, leader });
        }
    }

    /// Notes a message from the leader of this term; false if the sender can't be that.
    pub(super) fn leader_is(&mut self, from: NodeId) -> bool {
        if matches!(self.role, Role::Leader(_)) || self.leader.is_some_and(|leader| leader != from) {
            self.refuse(from, "a second leader in one term");
            return false;
        }
        self.step_down();
        self.set_leader(Some(from));
        self.leader_heard = Some(self.now);
        self.reset_election_deadline();
        true
    }

    /// Whether a leader is alive, as far as this node knows: then votes are refused, so that a node that was
    /// cut off can't unseat it.
    pub(super) fn ignores_votes(&self) -> bool {
        let recent = |heard: Time| self.now.since(heard) < self.config.election_timeout_min;
        let is_alive = matches!(self.role, Role::Leader(_)) || self.leader_heard.is_some_and(recent);
        (self.config.check_quorum && is_alive) || self.has_granted_lease()
    }

    /// Answers whether a vote would be given. It changes nothing here, not even a timer: a node that asks for
    /// ever must not keep others from running.
    pub(super) fn pre_vote_requested(&mut self, from: NodeId, eligible: bool, round: Term, last: EntryId) {
        let granted = round > self.hard.term
            && eligible
            && round < TERM_MAX
            && !self.ignores_votes()
            && last >= self.log.last_id();
        // A refusal carries this node's term, by which a candidate that is behind catches up. The term must
        // be durable: it is a fact that others act on.
        self.promise_term(from, Payload::PreVoteReply { round, granted });
    }

    pub(super) fn pre_vote_answered(&mut self, from: NodeId, store: StoreId, round: Term, granted: bool) {
        let Role::PreCandidate { granted: votes } = &mut self.role else { return };
        if granted && round == self.hard.term + 1 {
            votes.insert(from, store);
            if self.has_won() {
                self.reset_election_deadline();
                self.campaign(false);
            }
        }
    }

    pub(super) fn vote_requested(&mut self, from: NodeId, eligible: bool, last: EntryId) {
        let granted = eligible && self.leader.is_none() && last >= self.log.last_id();
        if granted {
            if self.hard.vote.is_none() {
                self.hard.vote = Some(from);
                self.outbox.hard_state(&self.hard);
            }
            self.reset_election_deadline();
            self.send_profile(from);
        }
        self.promise_term(from, Payload::VoteReply { granted });
    }

    /// In format 2 any node votes and the candidate's configuration decides whether that counts, because a
    /// learner may not have heard of its promotion. In format 1 the voter checks both stores.
    pub(super) fn may_vote_for(&self, candidate: NodeId, store: StoreId, format_2: bool) -> bool {
        let is_known = self.hard.stores.get(&candidate).is_none_or(|known| *known == store);
        format_2 || (is_known && self.hard.standing == Standing::Voter)
    }

    pub(super) fn vote_answered(&mut self, from: NodeId, store: StoreId, granted: bool) {
        let Role::Candidate { granted: votes } = &mut self.role else { return };
        if granted {
            votes.insert(from, store);
            let votes = votes.clone();
            if self.has_won() {
                self.lead(&votes);
            }
        }
    }

    /// Counts the node's own vote once the write that holds it is durable.
    pub(super) fn own_vote_persisted(&mut self, sequence: u64) {
        if self.own_vote.is_some_and(|vote| vote <= sequence) {
            self.own_vote = None;
            self.vote_answered(self.config.node, self.store(), true);
        }
    }

    fn lead(&mut self, votes: &BTreeMap<NodeId, StoreId>) {
        self.check_takeover();
        if self.stopped {
            return;
        }
        let last = self.log.last();
        if last == 0 {
            self.form_cluster(votes);
        }
        let first = self.log.last() + 1;
        let peers = self.peers().into_iter().map(|node| (node, Progress::new(last))).collect();
        self.set_role(Role::Leader(Box::new(Leader {
            first,
            lease_from: first,
            elected: self.now,
            catch_up_index: first,
            unavailable: Vec::new(),
            handover: None,
            next_handover: self.now,
            peers,
            heartbeat_deadline: self.now + self.config.heartbeat_interval,
            quorum_deadline: self.now + self.config.election_timeout_max,
            backlog: VecDeque::new(),
            backlog_bytes: 0,
            durable: (self.log.stable(), self.now),
            forwards: BTreeMap::new(),
            round: 0,
            reading: None,
            asked: BTreeMap::new(),
        })));
        self.set_leader(Some(self.config.node));
        self.start_stamping();
        self.poll_profiles();
        let id = EntryId::new(self.hard.term, first);
        self.append_entry(Entry { id, payload: EntryPayload::Blank });
        self.date_round();
        self.broadcast_heartbeat();
    }

    /// Steps down if a quorum has not been heard from since the last check, or if its own disk has hung: a
    /// leader that can't write still heartbeats, and would keep everyone from electing one that can.
    fn check_quorum(&mut self) {
        self.drop_removed_peers();
        self.check_fault_tolerance();
        let (now, window, commit) = (self.now, self.config.election_timeout_max, self.commit);
        let has_quorum = self.quorum_value(1, |peer| self.is_reachable(peer).into()) == 1;
        let enabled = self.config.check_quorum;
        let (stable, last, stall_max) = (self.log.stable(), self.log.last(), self.config.disk_stall_max);
        let Some(leader) = self.leader_state() else { return };
        leader.quorum_deadline = now + window;
        leader.catch_up_index = leader.catch_up_index.max(commit);
        if stable == last || stable != leader.durable.0 {
            leader.durable = (stable, now);
        }
        let stalled = now.since(leader.durable.1) >= stall_max;
        if enabled && (!has_quorum || stalled) {
            self.step_down();
            self.set_leader(None);
        }
    }
}

/// How finely a leader's backlog is counted.
const BACKLOG_PIECE_BYTES: usize = 16 << 10;
