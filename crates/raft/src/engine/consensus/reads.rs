//! Reads without a log entry. Each finds an index, and runs once that index is applied.
//!
//! For a linearizable read, the leader notes its commit index and has a quorum confirm that it still leads
//! (ReadIndex; Ongaro's thesis, section 6.4). A follower asks its leader for the index. One round is in
//! flight at a time, and later reads share the next. A lease replaces the round. A token brings its own
//! index.

use std::collections::{BTreeMap, VecDeque};

use quorate_core::{BootId, NodeId, Time};

use super::applying::Applying;
use super::replication::{self, Replication};
use super::{Hooks, State};
use crate::engine::{Output, ReadId, ReadLevel};
use crate::types::entry::Index;
use crate::types::envelope::Control;
use crate::types::error::ReadError;
use crate::types::message::Payload;
use crate::types::read_token::ReadToken;

/// This node's pending reads, by stage.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reads {
    /// Not yet part of a round, or of a request to the leader.
    waiting: VecDeque<PendingRead>,
    /// Asked of the leader, as this node's request number `sequence`.
    asked: Vec<PendingRead>,
    sequence: u64,
    asked_at: Option<Time>,
    /// Confirmed, and waiting for this index to be handed to the state machine.
    confirmed: BTreeMap<Index, Vec<PendingRead>>,
    /// The number of reads in all stages.
    count: usize,
    next_timeout_check: Option<Time>,
    /// On a leader: the round in flight.
    round: Option<Round>,
    /// On a leader: each follower's newest request for the next round.
    requests: BTreeMap<NodeId, Request>,
}

#[derive(Clone, Copy, Debug)]
struct PendingRead {
    id: ReadId,
    level: ReadLevel,
    deadline: Time,
}

impl PendingRead {
    /// Whether the read's token comes from another cluster than this node's state.
    fn is_foreign(&self, own: ReadToken) -> bool {
        matches!(self.level, ReadLevel::Sequential(token) if !token.is_related(own))
    }
}

/// A follower's request for a read index.
#[derive(Clone, Copy, Debug)]
struct Request {
    boot: BootId,
    sequence: u64,
}

/// A leader's round of confirmation.
#[derive(Clone, Debug)]
struct Round {
    number: u64,
    /// What was committed when the round began.
    index: Index,
    own: Vec<PendingRead>,
    requests: BTreeMap<NodeId, Request>,
}

impl Reads {
    /// Queues the reads that were sent to the old leader again. The next request's number excludes its late
    /// answer.
    pub(super) fn leader_changed(&mut self) {
        let asked = std::mem::take(&mut self.asked);
        for read in asked.into_iter().rev() {
            self.waiting.push_front(read);
        }
        self.asked_at = None;
    }

    fn confirm(&mut self, index: Index, reads: impl IntoIterator<Item = PendingRead>) {
        self.confirmed.entry(index).or_default().extend(reads);
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.next_timeout_check
    }

    /// Whether the leader has left a read unanswered for an election timeout.
    pub(crate) fn awaits_leader(&self, state: &State) -> bool {
        self.asked.first().is_some_and(|read| {
            read.deadline + state.config.election_timeout_max <= state.now + state.config.read_timeout
        })
    }

    /// Whether no read of this node or of a follower is pending.
    #[inline]
    pub(crate) fn is_idle(&self) -> bool {
        self.count == 0 && self.round.is_none() && self.requests.is_empty()
    }

    /// Starts a read. A token or a lease gives its index at once, and any other read waits for a round.
    pub(crate) fn read(&mut self, state: &mut State, applying: &Applying, id: ReadId, level: ReadLevel) {
        if self.count >= state.config.reads_max {
            return state.outbox.push(Output::ReadFailed { id, error: ReadError::Overloaded });
        }
        let read = PendingRead { id, level, deadline: state.now + state.config.read_timeout };
        match level {
            ReadLevel::Sequential(_) if read.is_foreign(applying.read_token(state)) => {
                return state.outbox.push(Output::ReadFailed { id, error: ReadError::ForeignToken });
            }
            ReadLevel::Sequential(token) => self.confirm(token.index, [read]),
            ReadLevel::Lease if holds_lease(state) => self.confirm(state.log.commit(), [read]),
            ReadLevel::Lease | ReadLevel::Linearizable | ReadLevel::Administrative => {
                self.waiting.push_back(read)
            }
        }
        self.count += 1;
        let next_timeout_check = state.now + state.config.heartbeat_interval;
        self.next_timeout_check.get_or_insert(next_timeout_check);
    }

    /// Starts a round as the leader, or asks the leader for one.
    pub(crate) fn flush(&mut self, state: &mut State, replication: &mut Replication) {
        if state.is_leader() {
            // A new configuration may need fewer confirmations.
            self.finish_round(state);
            self.start_round(state, replication);
        } else if let Some(leader) = state.leader() {
            if self.asked.is_empty() && !self.waiting.is_empty() {
                self.sequence += 1;
                self.asked = self.waiting.drain(..).collect();
                self.ask_for_index(state, leader);
            }
        }
    }

    fn ask_for_index(&mut self, state: &mut State, leader: NodeId) {
        self.asked_at = Some(state.now);
        let boot = state.boot;
        let sequence = self.sequence;
        let accept_lease = self.asked.iter().all(|read| read.level == ReadLevel::Lease);
        if accept_lease {
            state.send_control(leader, Control::LeaseRead { boot, sequence });
        } else {
            state.send(leader, Payload::ReadIndex { boot, sequence });
        }
    }

    /// Answers a follower from the lease or, without one, after a round.
    pub(crate) fn lease_read_requested(
        &mut self,
        state: &mut State,
        from: NodeId,
        boot: BootId,
        sequence: u64,
    ) {
        if holds_lease(state) {
            replication::call_forwarded(state, from);
            state.send(from, Payload::ReadIndexReply { boot, sequence, index: Some(state.log.commit()) });
        } else if state.is_leader() {
            self.index_requested(state, from, boot, sequence);
        }
    }

    /// Notes a follower's request for the next round. The round in flight may have begun before the
    /// follower's read did.
    pub(super) fn index_requested(&mut self, state: &mut State, from: NodeId, boot: BootId, sequence: u64) {
        replication::call_forwarded(state, from);
        let Some(leadership) = state.leadership() else {
            return state.send(from, Payload::ReadIndexReply { boot, sequence, index: None });
        };
        if leadership.peer(from).is_some() {
            let newest = self.requests.entry(from).or_insert(Request { boot, sequence });
            if newest.boot != boot || newest.sequence < sequence {
                *newest = Request { boot, sequence };
            }
        }
    }

    /// Begins a round if a read waits, no round is in flight, and the commit index is known to be current.
    fn start_round(&mut self, state: &mut State, replication: &mut Replication) {
        let is_wanted = !self.waiting.is_empty() || !self.requests.is_empty();
        // Before that, a new leader's commit index may be behind its predecessor's (Raft, section 8).
        let is_informed =
            state.leadership().is_some_and(|leadership| leadership.has_committed_in_term(state));
        if !is_wanted || self.round.is_some() || !is_informed {
            return;
        }
        self.round = Some(Round {
            number: replication.start_round(state),
            index: state.log.commit(),
            own: self.waiting.drain(..).collect(),
            requests: std::mem::take(&mut self.requests),
        });
        // A single voter is its own quorum.
        self.finish_round(state);
    }

    pub(crate) fn is_confirming(&self) -> bool {
        self.round.is_some()
    }

    /// Ends the round if a quorum has confirmed it.
    pub(super) fn finish_round(&mut self, state: &mut State) {
        let Some(leadership) = state.leadership() else { return };
        // A quorum was still in this term after the round began, so no later leader had committed anything by
        // then.
        let confirmed = || leadership.quorum_value(state, u64::MAX, |peer| peer.round);
        let done = self.round.take_if(|round| round.number <= confirmed());
        let Some(Round { index, own, requests, .. }) = done else { return };
        self.confirm(index, own);
        for (node, Request { boot, sequence }) in requests {
            state.send(node, Payload::ReadIndexReply { boot, sequence, index: Some(index) });
        }
    }

    /// Queues this node's reads of the unfinished round again. The followers repeat their own.
    pub(super) fn stepped_down(&mut self) {
        self.requests.clear();
        let Some(round) = self.round.take() else { return };
        for read in round.own.into_iter().rev() {
            self.waiting.push_front(read);
        }
    }

    /// The leader's answer counts only for the request in flight. An earlier answer could be older than the
    /// reads.
    pub(super) fn index_received(&mut self, sequence: u64, index: Index) {
        if sequence == self.sequence && self.asked_at.take().is_some() {
            let asked = std::mem::take(&mut self.asked);
            self.confirm(index, asked);
        }
    }

    /// Releases the reads whose index has been handed to the state machine.
    pub(crate) fn release(&mut self, state: &mut State, applying: &Applying, hooks: &impl Hooks) {
        if self.confirmed.is_empty() || !applying.is_restored() {
            return;
        }
        let own = applying.read_token(state);
        let mut held = Vec::new();
        while let Some(ready) = self.confirmed.first_entry().filter(|first| *first.key() <= own.index) {
            for read @ PendingRead { id, level, .. } in ready.remove() {
                if !hooks.may_serve_read(state, level) {
                    held.push(read);
                    continue;
                }
                self.count -= 1;
                let foreign = read.is_foreign(own).then_some(ReadError::ForeignToken);
                state.outbox.push(match foreign.or_else(|| hooks.read_refusal(state, level)) {
                    Some(error) => Output::ReadFailed { id, error },
                    None => Output::ReadReady { id },
                });
            }
        }
        if !held.is_empty() {
            self.confirm(own.index, held);
        }
    }

    /// Repeats an unanswered request, and fails the reads that are overdue or refused.
    pub(crate) fn check_deadline(
        &mut self,
        state: &mut State,
        applying: &Applying,
        refusal: impl FnOnce(&State) -> Option<ReadError>,
    ) {
        let now = state.now;
        if self.next_timeout_check.is_none_or(|next_timeout_check| next_timeout_check > now) {
            return;
        }
        if let (Some(leader), Some(asked_at)) = (state.leader(), self.asked_at) {
            if now.since(asked_at) >= state.config.heartbeat_interval.saturating_mul(2) {
                self.ask_for_index(state, leader);
            }
        }
        let own = applying.read_token(state);
        let mut failed = Vec::new();
        let timed_out =
            if state.problem().is_some() { ReadError::Misconfigured } else { ReadError::TimedOut };
        // A read that has just arrived may need nothing that this node lacks.
        let refusal = refusal(state);
        let recent = now + state.config.read_timeout;
        let has_waited = |read: &PendingRead| read.deadline + state.config.heartbeat_interval <= recent;
        let mut keep = |read: &PendingRead| {
            let error = match &refusal {
                _ if read.is_foreign(own) => ReadError::ForeignToken,
                Some(error) if has_waited(read) => error.clone(),
                _ if read.deadline <= now => timed_out.clone(),
                _ => return true,
            };
            failed.push((read.id, error));
            false
        };
        self.waiting.retain(&mut keep);
        self.asked.retain(&mut keep);
        for reads in self.confirmed.values_mut() {
            reads.retain(&mut keep);
        }
        if let Some(round) = &mut self.round {
            round.own.retain(&mut keep);
        }
        self.confirmed.retain(|_, reads| !reads.is_empty());
        if self.asked.is_empty() {
            self.asked_at = None;
        }
        for (id, error) in failed {
            self.count -= 1;
            state.outbox.push(Output::ReadFailed { id, error });
        }
        self.next_timeout_check = (self.count > 0).then_some(now + state.config.heartbeat_interval);
    }
}

fn holds_lease(state: &State) -> bool {
    state
        .leadership()
        .and_then(|leadership| leadership.lease_expiry(state))
        .is_some_and(|expiry| state.now < expiry)
}
