//! Leader election (Raft, section 5.2), with PreVote and CheckQuorum (Ongaro's thesis, chapters 6 and 9).
//!
//! 1. A follower that hears no leader for a random election timeout asks the voters whether they would elect
//!    it (PreVote). That changes no term, so a node that is cut off disturbs nothing when it returns.
//! 2. If a majority would, it becomes a candidate: it enters the next term, votes for itself and requests
//!    votes.
//! 3. A node gives one vote in a term, and only to a candidate whose log is at least as up to date as its own
//!    (section 5.4.1). So a term has at most one leader, and that leader has all committed entries. A vote is
//!    durable before it is sent.
//! 4. A candidate with the votes of a majority leads. If the votes are split, the random timeouts let one
//!    candidate start first in a later term.
//! 5. A leader that no longer hears from a majority steps down (CheckQuorum).
//!
//! [`Election`] runs the timers and counts the votes. A change of term, leader or role concerns the other
//! parts too, so it only reports that one is due, and [`transitions`](super::transitions) makes it.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use quorate_core::{NodeId, StoreId, Time};

use super::bootstrap;
use super::lease::Grant;
use super::state::{Flags, Role, State};
use crate::engine::RoleKind;
use crate::types::entry::{EntryId, Index, TERM_MAX, Term};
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
    /// The leases that this node has granted.
    grant: Grant,
    /// On a leader: the next quorum check.
    quorum_deadline: Time,
    /// On a leader: the last durable index at a quorum check.
    durable_index: Index,
    /// On a leader: when its disk was last seen to make progress, or to have no work.
    disk_progress_at: Time,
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
    /// The last entry of the candidate's log.
    pub(crate) last: EntryId,
}

impl VoteRequest {
    /// Whether the candidate's log is at least as up to date as this node's (Raft, section 5.4.1).
    ///
    /// Entry IDs are ordered by term and then by index: the later last term wins, and the longer log breaks a
    /// tie. A committed entry is on a majority, so a candidate that passes this test on a majority has all
    /// committed entries.
    fn is_up_to_date(&self, state: &State) -> bool {
        self.last >= state.log.last_id()
    }

    /// The condition that the paper lacks: agreement on the members of a new cluster.
    fn is_eligible(&self, state: &State) -> bool {
        bootstrap::may_vote(state, self.candidate, self.last)
    }
}

impl Election {
    pub(super) fn new(state: &mut State) -> Self {
        Self {
            deadline: if campaigns_at_once(state) { state.now } else { random_deadline(state) },
            votes: BTreeMap::new(),
            own_vote: None,
            electorate: Vec::new(),
            leader_heard: None,
            grant: Grant::recover(state),
            quorum_deadline: state.now,
            durable_index: 0,
            disk_progress_at: state.now,
            has_formed_cluster: false,
        }
    }

    /// A leader's next quorum check, or another node's election timeout.
    pub(crate) fn deadline(&self, state: &State) -> Option<Time> {
        if state.is_leader() {
            return Some(self.quorum_deadline);
        }
        // A learner runs the timer too, to notice a silent leader.
        (state.leader().is_some() || can_be_elected(state)).then_some(self.deadline)
    }

    /// Draws a new election timeout. It is random, so that split votes are rare (Raft, section 5.2).
    pub(crate) fn reset_timer(&mut self, state: &mut State) {
        self.deadline = random_deadline(state);
    }

    /// A seed has given this empty node another list. One node campaigns at once, and the others leave it an
    /// election timeout.
    #[cfg(feature = "driver")]
    pub(crate) fn initial_members_changed(&mut self, state: &mut State) {
        self.deadline = if campaigns_at_once(state) { state.now } else { random_deadline(state) };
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

    /// Restarts the expired election timer. Returns false if the node must first wait for its lease grant to
    /// end.
    pub(super) fn time_out(&mut self, state: &mut State) -> bool {
        if let Some(until) = self.grant.in_force_until(state.now) {
            let spread = state.config.election_timeout_max - state.config.election_timeout_min;
            self.deadline = until + state.rng.duration(Duration::ZERO..spread);
            return false;
        }
        self.reset_timer(state);
        if campaigns_at_once(state) {
            // The other voters may not have started yet.
            let mut pause = state.config.heartbeat_interval;
            if state.config.campaigns_first {
                // They are about to start, and calls wait for this election.
                pause = (pause / ATTEMPTS_PER_HEARTBEAT).max(Duration::from_millis(1));
            }
            self.deadline = state.now + pause;
        }
        true
    }

    /// Starts a PreVote round if the node may become leader. Returns whether to campaign at once instead.
    pub(super) fn start_pre_vote(&mut self, state: &mut State) -> bool {
        // After a restore, a node first listens for the cluster that it would replace.
        let is_listening = state.now.since(state.started) < state.config.bootstrap_wait;
        if is_listening && state.is_newly_recovered() && !state.peers().is_empty() {
            return false;
        }
        if bootstrap::is_allowed(state) {
            let Some(electorate) = bootstrap::electorate(state) else { return false };
            self.electorate = electorate;
        } else if !can_be_elected(state) {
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
        // Its own vote counts only once it is durable; see `persisted`.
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

    /// The nodes that are asked for a vote. The configuration decides later whose votes count.
    fn recipients(&self, state: &State) -> Vec<NodeId> {
        let mut peers = state.peers();
        peers.retain(|node| state.log.last() > 0 || self.electorate.contains(node));
        peers
    }

    /// Whether the votes so far are a quorum. In a joint configuration, that takes a majority of both sets of
    /// voters.
    fn has_won(&self, state: &State) -> bool {
        // An empty log has no configuration, and so no majority to count.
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
        let is_removed =
            state.configuration().excludes(request.candidate, request.store) && !request.is_up_to_date(state);
        is_removed || (self.protects_leader(state) && !transfer)
    }

    /// Answers whether a vote would be granted. It resets no timer, so a node that keeps asking delays no
    /// election.
    ///
    /// `round` is the term that the candidate would enter.
    pub(super) fn pre_vote_requested(&self, state: &mut State, request: VoteRequest, round: Term) {
        let granted = round > state.term()
            && request.is_eligible(state)
            && round < TERM_MAX
            && !self.protects_leader(state)
            && request.is_up_to_date(state);
        // A candidate that is behind adopts the term in the reply, so the term must be durable.
        state.send_after_hard_state(request.candidate, Payload::PreVoteReply { round, granted });
    }

    /// The vote rule (Raft, figure 2, RequestVote): a node votes for at most one candidate in a term, and
    /// only for one whose log is at least as up to date as its own.
    ///
    /// The caller has checked that the request is of the current term. It sends the returned answer once the
    /// vote is durable. A node that knows this term's leader refuses, because the election is over.
    ///
    /// A change to the rule may also concern [`ignores`](Self::ignores), which drops some requests before
    /// they get here, and [`pre_vote_requested`](Self::pre_vote_requested), which predicts this answer.
    pub(super) fn vote_requested(&mut self, state: &mut State, request: VoteRequest) -> bool {
        // A repeated request is refused too. The stored vote names only a node, which may now be asking from
        // another disk.
        let is_free = state.hard().vote.is_none();
        let is_up_to_date = request.is_up_to_date(state);
        let granted = is_free && request.is_eligible(state) && state.leader().is_none() && is_up_to_date;
        if granted {
            state.vote_for(request.candidate);
            self.has_formed_cluster |= request.last.index == 0;
            // The candidate gets time to win. A refusal leaves the timer alone, so that a node with a better
            // log still campaigns.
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
        self.durable_index = state.log.stable();
        self.disk_progress_at = state.now;
        self.schedule_quorum_check(state);
    }

    pub(crate) fn schedule_quorum_check(&mut self, state: &State) {
        self.quorum_deadline = state.now + state.config.election_timeout_max;
    }

    /// Returns whether the leader must step down: a quorum is silent, or its own disk has stalled. A leader
    /// that cannot write still sends heartbeats, which would prevent the election of one that can.
    pub(super) fn must_step_down(&mut self, state: &State) -> bool {
        self.schedule_quorum_check(state);
        let stable = state.log.stable();
        if stable == state.log.last() || stable != self.durable_index {
            self.durable_index = stable;
            self.disk_progress_at = state.now;
        }
        let is_stalled = state.now.since(self.disk_progress_at) >= state.config.disk_stall_max;
        let has_quorum = state.leadership().is_some_and(|leadership| leadership.reaches_quorum(state));
        state.config.check_quorum && (!has_quorum || is_stalled)
    }

    /// Adds what a model checker must tell apart. Times are left out.
    pub(crate) fn hash(&self, state: &State, hasher: &mut impl Hasher) {
        self.own_vote.is_some().hash(hasher);
        if let RoleKind::PreCandidate | RoleKind::Candidate = state.role() {
            self.votes.hash(hasher);
        }
    }
}

/// Whether this node was chosen to lead a group that has just been created, and so waits for no election
/// timeout.
fn campaigns_at_once(state: &State) -> bool {
    let config = &state.config;
    let is_chosen = config.campaigns_first
        && state.term() == 1
        && state.now.since(state.started) < config.election_timeout_max;
    // Without PreVote, each early attempt would start a term.
    config.pre_vote && (is_chosen || bootstrap::is_first_candidate(state))
}

fn random_deadline(state: &mut State) -> Time {
    state.now + state.rng.duration(state.config.election_timeout_min..state.config.election_timeout_max)
}

/// Whether this node has a vote, or may form the cluster.
///
/// A voter whose removal is not committed campaigns too, because it may hold the only log that can win
/// (Ongaro's thesis, section 4.2.2).
fn can_be_elected(state: &State) -> bool {
    let log = &state.log;
    let latest = state.configuration();
    state.has_vote_in(latest)
        || (latest.version > log.commit() && state.has_vote_in(log.configuration_at(latest.version - 1)))
        || bootstrap::is_allowed(state)
}

/// How often the chosen leader of a new group asks for pre-votes in each heartbeat interval.
const ATTEMPTS_PER_HEARTBEAT: u32 = 8;
