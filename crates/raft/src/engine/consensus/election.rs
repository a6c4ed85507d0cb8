//! Leader election (Raft, section 5.2), with PreVote and CheckQuorum (Ongaro's thesis, chapters 6 and 9).
//!
//! 1. A follower that hears no leader for a random election timeout asks the voters whether they would elect it (PreVote). That
//!    changes no term, so a node that is cut off disturbs nothing when it returns.
//! 2. If a majority would, it becomes a candidate: it enters the next term, votes for itself and requests votes.
//! 3. A node gives one vote in a term, and only to a candidate whose log is at least as up to date as its own (section 5.4.1). So a
//!    term has at most one leader, and that leader has all committed entries. A vote is durable before it is sent.
//! 4. A candidate with the votes of a majority leads. If the votes are split, the random timeouts let one candidate start first in a
//!    later term.
//! 5. A leader that no longer hears from a majority steps down (CheckQuorum).
//!
//! [`Election`] runs the timers and counts the votes. A change of term, leader or role concerns the other parts too,
//! so it only reports that one is due.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use quorate_core::{NodeId, StoreId, Time};

use super::TERM_MAX;
use super::bootstrap;
use super::lease::Grant;
use super::state::{Flags, Role, State};
use crate::engine::RoleKind;
use crate::types::entry::{EntryId, Index, Term};
use crate::types::message::Payload;

#[derive(Clone, Debug)]
pub(crate) struct Election {
    /// The end of the election timeout.
    deadline: Time,
    /// The votes or pre-votes of the latest campaign, each with the store that gave it.
    votes: BTreeMap<NodeId, StoreId>,
    /// The write that holds this node's vote for itself, until it is durable.
    own_vote: Option<u64>,
    /// The nodes that must all vote in a bootstrap election.
    electorate: Vec<NodeId>,
    /// When the leader was last heard from.
    leader_heard: Option<Time>,
    grant: Grant,
    /// On a leader: the next quorum check.
    quorum_deadline: Time,
    /// On a leader: the last durable index at a quorum check, and when the disk was last seen to make progress.
    durable: (Index, Time),
    /// Whether this process has voted in its cluster's first election, or has won it.
    pub(super) has_formed_cluster: bool,
}

/// Why a node campaigns.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Campaign {
    /// It has heard no leader for an election timeout.
    Timeout,
    /// The leader has told it to, so the voters do not protect that leader.
    Transfer,
}

/// A `Vote` or `PreVote` message.
#[derive(Clone, Copy)]
pub(crate) struct VoteRequest {
    pub(crate) candidate: NodeId,
    pub(crate) store: StoreId,
    pub(crate) last: EntryId,
    /// Whether this node may vote for the candidate at all.
    pub(crate) is_admitted: bool,
    /// Whether an admitted candidate has the same store as in its earlier requests.
    pub(crate) has_known_store: bool,
}

impl VoteRequest {
    fn is_eligible(&self, state: &State) -> bool {
        self.is_admitted && bootstrap::may_vote(state, self.candidate, self.last)
    }
}

impl Election {
    pub(super) fn new(state: &mut State) -> Self {
        Self {
            deadline: if is_eager(state) { state.now } else { random_deadline(state) },
            votes: BTreeMap::new(),
            own_vote: None,
            electorate: Vec::new(),
            leader_heard: None,
            grant: Grant::recover(state),
            quorum_deadline: state.now,
            durable: (0, state.now),
            has_formed_cluster: false,
        }
    }

    /// A leader's next quorum check, or another node's election timeout.
    pub(crate) fn deadline(&self, state: &State) -> Option<Time> {
        if state.is_leader() {
            return Some(self.quorum_deadline);
        }
        // A learner runs the timer too, to notice a silent leader.
        ((state.managed && state.leader().is_some()) || may_campaign(state)).then_some(self.deadline)
    }

    pub(crate) fn reset_timer(&mut self, state: &mut State) {
        self.deadline = random_deadline(state);
    }

    pub(crate) fn leader_heard(&mut self, state: &mut State) {
        self.leader_heard = Some(state.now);
        self.reset_timer(state);
    }

    pub(super) fn term_changed(&mut self) {
        self.own_vote = None;
        self.leader_heard = None;
    }

    /// Grants the lease that a heartbeat asks for. Returns its duration in milliseconds, or zero.
    pub(super) fn grant_lease(&mut self, state: &mut State, requested_ms: u32) -> u32 {
        self.grant.extend(state, requested_ms)
    }

    /// Restarts the expired election timer. Returns false if the node must first wait for its lease grant to end.
    pub(super) fn time_out(&mut self, state: &mut State) -> bool {
        if let Some(until) = self.grant.in_force_until(state.now) {
            let spread = state.config.election_timeout_max - state.config.election_timeout_min;
            self.deadline = until + state.rng.duration(Duration::ZERO..spread);
            return false;
        }
        self.reset_timer(state);
        if is_eager(state) {
            // The other voters may not have started yet.
            self.deadline = state.now + state.config.heartbeat_interval;
        }
        true
    }

    /// Starts a PreVote round if the node may become leader. Returns whether to campaign at once instead.
    pub(super) fn start_pre_vote(&mut self, state: &mut State) -> bool {
        let is_listening = state.now.since(state.started) < state.config.bootstrap_wait;
        if is_listening && state.is_newly_recovered() && !state.peers().is_empty() {
            return false;
        }
        if bootstrap::is_allowed(state) {
            let Some(electorate) = bootstrap::electorate(state) else { return false };
            self.electorate = electorate;
        } else if !may_campaign(state) {
            return false;
        }
        // A node that has heard of its removal could still raise the term through a lagging member.
        if !state.config.pre_vote && state.problem().is_none() {
            return true;
        }
        self.votes = BTreeMap::from([(state.node(), state.store())]);
        state.set_role(Role::PreCandidate);
        if self.has_won(state) {
            return true;
        }
        for peer in self.recipients(state) {
            state.send(peer, Payload::PreVote { last: state.log.last_id() });
        }
        false
    }

    /// Becomes a candidate in the term that the node has just entered.
    pub(super) fn request_votes(&mut self, state: &mut State, campaign: Campaign) {
        state.vote_for(state.node());
        self.votes.clear();
        state.set_role(Role::Candidate);
        let last = state.log.last_id();
        let flags = Flags { transfer: campaign == Campaign::Transfer, ..Flags::default() };
        for peer in self.recipients(state) {
            // The request implies the candidate's own vote, which must survive a crash.
            state.outbox.push_after_hard_state(state.message(peer, Payload::Vote { last }, flags));
        }
        self.own_vote = Some(state.outbox.sequence());
    }

    fn recipients(&self, state: &State) -> Vec<NodeId> {
        let mut peers = state.peers();
        peers.retain(|node| state.log.last() > 0 || self.electorate.contains(node));
        peers
    }

    fn has_won(&self, state: &State) -> bool {
        if state.log.last() == 0 {
            return bootstrap::is_allowed(state)
                && self.electorate.iter().all(|node| self.votes.contains_key(node));
        }
        state.configuration().has_quorum(|node| self.votes.get(&node).copied())
    }

    /// Votes are refused while a leader is known to be alive, so that a partitioned node cannot depose it.
    fn protects_leader(&self, state: &State) -> bool {
        let recent = |heard: Time| state.now.since(heard) < state.config.election_timeout_min;
        let is_alive = state.is_leader() || self.leader_heard.is_some_and(recent);
        (state.config.check_quorum && is_alive) || self.grant.in_force_until(state.now).is_some()
    }

    /// Whether to drop a `Vote` message before its term is adopted.
    pub(super) fn ignores(&self, state: &State, request: VoteRequest, transfer: bool) -> bool {
        // A removed node that missed its removal must not raise the term.
        let is_removed = state.configuration().excludes(request.candidate, request.store)
            && request.last < state.log.last_id();
        is_removed || (self.protects_leader(state) && !transfer)
    }

    /// Answers whether a vote would be granted. It resets no timer, so a node that keeps asking delays no election.
    pub(super) fn pre_vote_requested(&self, state: &mut State, request: VoteRequest, round: Term) {
        let granted = round > state.term()
            && request.is_eligible(state)
            && round < TERM_MAX
            && !self.protects_leader(state)
            && request.last >= state.log.last_id();
        // A candidate that is behind adopts the term in the reply, so the term must be durable.
        state.send_after_hard_state(request.candidate, Payload::PreVoteReply { round, granted });
    }

    /// Returns whether the vote is granted. The caller sends the reply, after the hard state.
    pub(super) fn vote_requested(&mut self, state: &mut State, request: VoteRequest) -> bool {
        // The stored vote names only a node, which may be asking again from another disk.
        let is_free =
            state.hard().vote.is_none_or(|vote| vote == request.candidate && request.has_known_store);
        let is_up_to_date = request.last >= state.log.last_id();
        let granted = is_free && request.is_eligible(state) && state.leader().is_none() && is_up_to_date;
        if granted {
            if state.hard().vote.is_none() {
                state.vote_for(request.candidate);
            }
            self.has_formed_cluster |= request.last.index == 0;
            self.reset_timer(state);
        }
        granted
    }

    /// Counts a pre-vote. Returns whether to campaign.
    pub(super) fn pre_vote_granted(
        &mut self,
        state: &mut State,
        from: NodeId,
        store: StoreId,
        round: Term,
    ) -> bool {
        if state.role() != RoleKind::PreCandidate || round != state.term() + 1 {
            return false;
        }
        self.votes.insert(from, store);
        let has_won = self.has_won(state);
        if has_won {
            self.reset_timer(state);
        }
        has_won
    }

    /// Counts a vote. Returns whether the election is won.
    pub(super) fn vote_granted(&mut self, state: &State, from: NodeId, store: StoreId) -> bool {
        if state.role() != RoleKind::Candidate {
            return false;
        }
        self.votes.insert(from, store);
        self.has_won(state)
    }

    /// Counts the node's own vote once its write is durable. Returns whether the election is won.
    pub(super) fn persisted(&mut self, state: &State, sequence: u64) -> bool {
        self.own_vote.take_if(|write| *write <= sequence).is_some()
            && self.vote_granted(state, state.node(), state.store())
    }

    #[cfg(all(feature = "driver", feature = "typed"))]
    pub(crate) fn has_formed_cluster(&self) -> bool {
        self.has_formed_cluster
    }

    pub(super) fn votes(&self) -> &BTreeMap<NodeId, StoreId> {
        &self.votes
    }

    pub(super) fn elected(&mut self, state: &State) {
        self.durable = (state.log.stable(), state.now);
        self.schedule_quorum_check(state);
    }

    pub(crate) fn schedule_quorum_check(&mut self, state: &State) {
        self.quorum_deadline = state.now + state.config.election_timeout_max;
    }

    /// Returns whether the leader must step down: a quorum is silent, or its own disk has stalled. A leader that
    /// cannot write still sends heartbeats, which would prevent the election of one that can.
    pub(super) fn must_step_down(&mut self, state: &State) -> bool {
        self.schedule_quorum_check(state);
        let stable = state.log.stable();
        if stable == state.log.last() || stable != self.durable.0 {
            self.durable = (stable, state.now);
        }
        let is_stalled = state.now.since(self.durable.1) >= state.config.disk_stall_max;
        let has_quorum = state.leadership().is_some_and(|leadership| leadership.reaches_quorum(state));
        state.config.check_quorum && (!has_quorum || is_stalled)
    }

    pub(crate) fn hash(&self, state: &State, hasher: &mut impl Hasher) {
        self.own_vote.is_some().hash(hasher);
        if let RoleKind::PreCandidate | RoleKind::Candidate = state.role() {
            self.votes.hash(hasher);
        }
    }
}

fn is_eager(state: &State) -> bool {
    let config = &state.config;
    config.campaigns_first
        && config.pre_vote
        && state.term() == 1
        && state.now.since(state.started) < config.election_timeout_max
}

fn random_deadline(state: &mut State) -> Time {
    state.now + state.rng.duration(state.config.election_timeout_min..state.config.election_timeout_max)
}

/// A voter whose removal is not committed may hold the only log that can win (Ongaro's thesis, 4.2.2).
fn may_campaign(state: &State) -> bool {
    let log = &state.log;
    let latest = state.configuration();
    state.has_vote_in(latest)
        || (latest.version > log.commit() && state.has_vote_in(log.configuration_at(latest.version - 1)))
        || bootstrap::is_allowed(state)
}
