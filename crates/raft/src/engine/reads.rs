//! Reads without a log entry. Each finds an index, and runs once that index is applied.
//!
//! For a linearizable read, the leader notes its commit index and has a quorum confirm that it still leads
//! (ReadIndex; Ongaro's thesis, section 6.4). A follower asks its leader for the index. One round is in flight
//! at a time, and later reads share the next. A lease replaces the round. A token brings its own index.

use std::collections::{BTreeMap, VecDeque};

use quorate_core::{BootId, NodeId, Time};

use super::io::{Output, ReadId};
use super::{Engine, ReadLevel, Role};
use crate::entry::Index;
use crate::envelope::Control;
use crate::error::ReadError;
use crate::message::Payload;
use crate::read_token::ReadToken;

/// The reads of this node that wait, by how far they have come.
#[derive(Clone, Debug)]
pub(super) struct Reads {
    waiting: VecDeque<Ticket>,
    /// Asked of the leader, as this node's request number `sequence`.
    asked: Vec<Ticket>,
    sequence: u64,
    asked_at: Option<Time>,
    /// Confirmed, and waiting for this index to be handed to the state machine.
    confirmed: BTreeMap<Index, Vec<Ticket>>,
    count: usize,
    sweep: Option<Time>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Ticket {
    id: ReadId,
    level: ReadLevel,
    deadline: Time,
}

/// A leader's round of confirmation.
#[derive(Clone, Debug)]
pub(super) struct Round {
    number: u64,
    /// What was committed when the round began.
    index: Index,
    own: Vec<Ticket>,
    asked: Vec<(NodeId, BootId, u64)>,
}

impl Reads {
    pub(super) fn new() -> Self {
        Self {
            waiting: VecDeque::new(),
            asked: Vec::new(),
            sequence: 0,
            asked_at: None,
            confirmed: BTreeMap::new(),
            count: 0,
            sweep: None,
        }
    }

    /// What was asked of another leader is asked anew. A new number keeps its late answer apart.
    pub(super) fn leader_changed(&mut self) {
        let asked = std::mem::take(&mut self.asked);
        for ticket in asked.into_iter().rev() {
            self.waiting.push_front(ticket);
        }
        self.asked_at = None;
    }

    fn confirm(&mut self, index: Index, reads: impl IntoIterator<Item = Ticket>) {
        self.confirmed.entry(index).or_default().extend(reads);
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.sweep
    }
}

impl Ticket {
    fn is_foreign(&self, own: ReadToken) -> bool {
        matches!(self.level, ReadLevel::Sequential(token) if !token.is_related(own))
    }
}

impl Engine {
    /// A token that covers all entries and snapshots handed to the state machine so far. Give it to a client
    /// with the answer to its proposal or read.
    pub fn read_token(&self) -> ReadToken {
        let index = self.applying.dispatched;
        if index == 0 {
            return ReadToken::default();
        }
        // A recovered cluster replays entries of its predecessor. In an upgrade from format 1, only the
        // committed configuration is sure to name the instance.
        let own = self.identity.instance.filter(|instance| !instance.is_upgraded());
        ReadToken { instance: own.or_else(|| self.configuration_at(index).instance), index }
    }

    pub(super) fn read(&mut self, id: ReadId, level: ReadLevel) {
        if self.reads.count >= self.config.reads_max {
            return self.outbox.push(Output::ReadFailed { id, error: ReadError::Overloaded });
        }
        let ticket = Ticket { id, level, deadline: self.now + self.config.read_timeout };
        match level {
            ReadLevel::Sequential(_) if ticket.is_foreign(self.read_token()) => {
                return self.outbox.push(Output::ReadFailed { id, error: ReadError::ForeignToken });
            }
            ReadLevel::Sequential(token) => self.reads.confirm(token.index, [ticket]),
            ReadLevel::Lease if self.holds_lease() => self.reads.confirm(self.commit, [ticket]),
            ReadLevel::Lease | ReadLevel::Linearizable => self.reads.waiting.push_back(ticket),
        }
        self.reads.count += 1;
        let sweep = self.now + self.config.heartbeat_interval;
        self.reads.sweep.get_or_insert(sweep);
    }

    /// Starts a round as the leader, or asks the leader for one.
    pub(super) fn flush_reads(&mut self) {
        if let Role::Leader(_) = self.role {
            // A new configuration may need fewer confirmations.
            self.advance_reads();
            self.start_round();
        } else if let Some(leader) = self.leader {
            if self.reads.asked.is_empty() && !self.reads.waiting.is_empty() {
                self.reads.sequence += 1;
                self.reads.asked = self.reads.waiting.drain(..).collect();
                self.ask_for_index(leader);
            }
        }
    }

    fn ask_for_index(&mut self, leader: NodeId) {
        self.reads.asked_at = Some(self.now);
        let (boot, sequence) = (self.boot, self.reads.sequence);
        let accept_lease = self.reads.asked.iter().all(|ticket| ticket.level == ReadLevel::Lease);
        if accept_lease && !self.configuration_at(self.commit).is_format_1() {
            self.send_control(leader, Control::LeaseRead { boot, sequence });
        } else {
            self.send(leader, Payload::ReadIndex { boot, sequence });
        }
    }

    pub(super) fn lease_read_requested(&mut self, from: NodeId, boot: BootId, sequence: u64) {
        if self.holds_lease() {
            self.call_forwarded(from);
            self.send(from, Payload::ReadIndexReply { boot, sequence, index: Some(self.commit) });
        } else if let Role::Leader(_) = self.role {
            self.read_index_requested(from, boot, sequence);
        }
    }

    pub(super) fn read_index_requested(&mut self, from: NodeId, boot: BootId, sequence: u64) {
        self.call_forwarded(from);
        let Some(leader) = self.leader_state() else {
            return self.send(from, Payload::ReadIndexReply { boot, sequence, index: None });
        };
        if leader.peers.contains_key(&from) {
            let newest = leader.asked.entry(from).or_insert((boot, sequence));
            if newest.0 != boot || newest.1 < sequence {
                *newest = (boot, sequence);
            }
        }
    }

    /// Begins a round if there is anyone to answer and none is under way.
    ///
    /// Not before an entry of this term is committed: until then the leader may not know of all that its
    /// predecessor committed.
    fn start_round(&mut self) {
        let commit = self.commit;
        let Role::Leader(leader) = &mut self.role else { return };
        let asked_for = !self.reads.waiting.is_empty() || !leader.asked.is_empty();
        if !asked_for || leader.reading.is_some() || commit < leader.first {
            return;
        }
        leader.round += 1;
        leader.reading = Some(Round {
            number: leader.round,
            index: commit,
            own: self.reads.waiting.drain(..).collect(),
            asked: std::mem::take(&mut leader.asked)
                .into_iter()
                .map(|(node, (boot, sequence))| (node, boot, sequence))
                .collect(),
        });
        self.date_round();
        self.broadcast_heartbeat();
        self.advance_reads();
    }

    /// Ends the round once a quorum has confirmed it.
    pub(super) fn advance_reads(&mut self) {
        if self.leader_state().is_none_or(|leader| leader.reading.is_none()) {
            return;
        }
        let confirmed = self.quorum_value(u64::MAX, |peer| peer.round);
        let Some(leader) = self.leader_state() else { return };
        let done = leader.reading.take_if(|round| round.number <= confirmed);
        let Some(Round { index, own, asked, .. }) = done else { return };
        self.reads.confirm(index, own);
        for (node, boot, sequence) in asked {
            self.send(node, Payload::ReadIndexReply { boot, sequence, index: Some(index) });
        }
    }

    /// The reads of a round that its leader can't finish go back to the queue.
    pub(super) fn round_abandoned(&mut self, round: Option<Round>) {
        for ticket in round.into_iter().flat_map(|round| round.own).rev() {
            self.reads.waiting.push_front(ticket);
        }
    }

    pub(super) fn read_index_received(&mut self, boot: BootId, sequence: u64, index: Option<Index>) {
        let is_current =
            boot == self.boot && sequence == self.reads.sequence && self.reads.asked_at.is_some();
        if let (true, Some(index)) = (is_current, index) {
            self.reads.asked_at = None;
            let asked = std::mem::take(&mut self.reads.asked);
            self.reads.confirm(index, asked);
        }
    }

    /// Lets the reads go whose index has been handed to the state machine.
    pub(super) fn flush_ready_reads(&mut self) {
        if self.reads.confirmed.is_empty() || !self.is_restored() {
            return;
        }
        let own = self.read_token();
        while let Some(ready) = self.reads.confirmed.first_entry().filter(|first| *first.key() <= own.index) {
            for ticket @ Ticket { id, .. } in ready.remove() {
                self.reads.count -= 1;
                self.outbox.push(match ticket.is_foreign(own) {
                    true => Output::ReadFailed { id, error: ReadError::ForeignToken },
                    false => Output::ReadReady { id },
                });
            }
        }
    }

    /// Asks again for what was lost, and fails what has waited too long.
    pub(super) fn check_reads(&mut self) {
        let now = self.now;
        if self.reads.sweep.is_none_or(|sweep| sweep > now) {
            return;
        }
        if let (Some(leader), Some(asked_at)) = (self.leader, self.reads.asked_at) {
            if now.since(asked_at) >= self.config.heartbeat_interval.saturating_mul(2) {
                self.ask_for_index(leader);
            }
        }
        let (own, mut failed) = (self.read_token(), Vec::new());
        let timed_out = self.problem().map_or(ReadError::TimedOut, |_| ReadError::Misconfigured);
        // A read that has just arrived may need nothing that this node lacks.
        let (refusal, recent) = (self.read_refusal(), now + self.config.read_timeout);
        let has_waited = |ticket: &Ticket| ticket.deadline + self.config.heartbeat_interval <= recent;
        let mut keep = |ticket: &Ticket| {
            if ticket.is_foreign(own) {
                failed.push((ticket.id, ReadError::ForeignToken));
            } else if let Some(error) = refusal.clone().filter(|_| has_waited(ticket)) {
                failed.push((ticket.id, error));
            } else if ticket.deadline <= now {
                failed.push((ticket.id, timed_out.clone()));
            } else {
                return true;
            }
            false
        };
        self.reads.waiting.retain(&mut keep);
        self.reads.asked.retain(&mut keep);
        for tickets in self.reads.confirmed.values_mut() {
            tickets.retain(&mut keep);
        }
        if let Role::Leader(leader) = &mut self.role {
            if let Some(round) = &mut leader.reading {
                round.own.retain(&mut keep);
            }
        }
        self.reads.confirmed.retain(|_, tickets| !tickets.is_empty());
        if self.reads.asked.is_empty() {
            self.reads.asked_at = None;
        }
        for (id, error) in failed {
            self.reads.count -= 1;
            self.outbox.push(Output::ReadFailed { id, error });
        }
        self.reads.sweep = (self.reads.count > 0).then_some(now + self.config.heartbeat_interval);
    }
}
