//! Proposals of this node, from the call to the outcome.
//!
//! A leader appends what is proposed to it. A follower forwards to the leader of its term and is told where
//! in the log the command stands; from then on the log answers. If the entry that is applied at that index
//! has that term, the command is committed; if it has another, the command never will be.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_core::{BootId, NodeId, Time};

use super::command::{Conditions, EncodedCommand};
use super::extended::{is_stamped, unstamp};
use super::io::{Committed, Output, ProposalId};
use super::{Engine, Leader, Role};
use crate::entry::{ENTRY_OVERHEAD_BYTES, Entry, EntryId, EntryPayload, Index, Term};
use crate::envelope::{Control, Envelope};
use crate::error::ProposeError;
use crate::message::Payload;

/// The proposals that wait, by how far they have come.
#[derive(Clone, Debug)]
pub(super) struct Proposals {
    /// Not handed over: no leader is known yet.
    waiting: VecDeque<Waiting>,
    /// The conditions of waiting proposals. None is handed over before these are decided.
    undecided: BTreeMap<ProposalId, Box<Conditions>>,
    /// Sent to the leader of a term; where they stand in the log is not known.
    forwarded: BTreeMap<u64, Forwarded>,
    /// In the log, sorted by where.
    appended: VecDeque<((Index, Term), Ticket)>,
    waiting_bytes: usize,
    count: usize,
    sequence: u64,
    /// When to look for proposals that have waited too long.
    sweep: Option<Time>,
    /// Nothing is forwarded before this time, or before the next term.
    paused: Option<Time>,
    /// The leader waits to hear that no forward is in flight.
    draining: bool,
}

#[derive(Clone, Copy, Debug)]
struct Ticket {
    id: ProposalId,
    deadline: Time,
}

#[derive(Clone, Debug)]
struct Waiting {
    ticket: Ticket,
    command: Bytes,
}

#[derive(Clone, Debug)]
struct Forwarded {
    bytes: usize,
    term: Term,
    /// In the order of the commands; `None` where one has timed out meanwhile.
    tickets: Vec<Option<Ticket>>,
}

impl Proposals {
    pub(super) fn new() -> Self {
        Self {
            waiting: VecDeque::new(),
            undecided: BTreeMap::new(),
            forwarded: BTreeMap::new(),
            appended: VecDeque::new(),
            waiting_bytes: 0,
            count: 0,
            sequence: 0,
            sweep: None,
            paused: None,
            draining: false,
        }
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.sweep.into_iter().chain(self.paused).min()
    }

    /// Holds proposals back for a leadership transfer.
    pub(super) fn drain(&mut self, until: Time) {
        (self.paused, self.draining) = (Some(until), true);
    }

    fn requeue(&mut self, waiting: Waiting) {
        self.waiting_bytes += waiting.command.len();
        self.waiting.push_back(waiting);
    }

    /// Records where a proposal is in the log. Returns the one that was recorded there before.
    fn place(&mut self, at: (Index, Term), ticket: Ticket) -> Option<Ticket> {
        if self.appended.back().is_none_or(|(last, _)| *last < at) {
            self.appended.push_back((at, ticket));
            return None;
        }
        match self.appended.binary_search_by_key(&at, |(other, _)| *other) {
            Ok(position) => return Some(std::mem::replace(&mut self.appended[position].1, ticket)),
            Err(position) => self.appended.insert(position, (at, ticket)),
        }
        None
    }

    /// A forward that overflows a queue ends with an unknown outcome, so only a few are in flight.
    fn is_congested(&self) -> bool {
        self.forwarded.len() >= FORWARDS_MAX
            || self.forwarded.values().map(|forward| forward.bytes).sum::<usize>() >= FORWARD_BYTES_MAX
    }
}

impl Engine {
    pub(super) fn propose(&mut self, id: ProposalId, command: EncodedCommand) {
        let (counted, EncodedCommand { bytes: command, conditions, .. }) = (command.len(), command);
        let stored = conditions.is_none().then(|| (command.len(), self.entry_bytes_max()));
        let mut limits = [(counted, self.config.command_bytes_max)].into_iter().chain(stored);
        if let Some((len, max)) = limits.find(|(len, max)| len > max) {
            let error = ProposeError::TooLarge { len, max };
            return self.outbox.push(Output::ProposalFailed { id, error });
        }
        if self.proposals.count >= self.config.proposals_max {
            let error = ProposeError::Overloaded("proposals_max");
            return self.outbox.push(Output::ProposalFailed { id, error });
        }
        let waiting_bytes = self.proposals.waiting_bytes + command.len();
        if waiting_bytes > self.config.uncommitted_bytes_max && self.proposals.waiting_bytes > 0 {
            let error = ProposeError::Overloaded("uncommitted_bytes_max");
            return self.outbox.push(Output::ProposalFailed { id, error });
        }
        self.proposals.waiting_bytes = waiting_bytes;
        let deadline = self.now + self.config.proposal_timeout;
        self.proposals.count += 1;
        self.proposals.undecided.extend(conditions.map(|conditions| (id, conditions)));
        self.proposals.waiting.push_back(Waiting { ticket: Ticket { id, deadline }, command });
        // Deadlines are kept to a sixteenth: one timer for all, however many there are.
        self.proposals.sweep.get_or_insert_with(|| self.now + self.config.proposal_timeout / 16);
    }

    /// Appends or forwards what waits, if there is a leader.
    pub(super) fn flush_proposals(&mut self) {
        self.proposals.paused.take_if(|until| *until <= self.now);
        if self.proposals.waiting.is_empty() && !self.proposals.draining {
            return;
        }
        if let Some(error) = self.proposal_refusal() {
            while let Some(Waiting { ticket, .. }) = self.next_waiting() {
                self.fail(ticket.id, error.clone());
            }
        }
        let is_decided = self.proposals.undecided.is_empty() || self.decide_conditions();
        if is_decided {
            self.unstamp_for_format_1();
        }
        if let Role::Leader(leader) = &self.role {
            if is_decided && leader.handover.is_none() {
                self.append_waiting();
            }
        } else if let Some(leader) = self.leader {
            if is_decided && (self.log.last() == 0 || self.is_listed()) && !self.is_catching_up() {
                self.forward_waiting(leader);
            }
            if self.proposals.forwarded.is_empty() && std::mem::take(&mut self.proposals.draining) {
                self.send_control(leader, Control::Drained);
            }
        }
    }

    /// Gives each conditional proposal its encoding, or fails it. Returns false if the cluster's format and version are
    /// not known yet.
    fn decide_conditions(&mut self) -> bool {
        let ((revision, is_current), max) = (self.known_revision(), self.entry_bytes_max());
        if !is_current && !self.proposals.undecided.values().all(|conditions| conditions.are_met(revision)) {
            self.ask_for_revision();
            return false;
        }
        for _ in 0..self.proposals.waiting.len() {
            let Some(Waiting { ticket, command }) = self.next_waiting() else { break };
            let conditions = self.proposals.undecided.remove(&ticket.id);
            match conditions.map(|conditions| conditions.choose(&command, revision)).unwrap_or(Ok(command)) {
                Ok(command) if command.len() > max => {
                    self.fail(ticket.id, ProposeError::TooLarge { len: command.len(), max });
                }
                Ok(command) => self.proposals.requeue(Waiting { ticket, command }),
                Err(error) => self.fail(ticket.id, error),
            }
        }
        true
    }

    /// Format 1 has no stamped entries. Commands go without their stamp, and session requests fail.
    fn unstamp_for_format_1(&mut self) {
        let waiting = &self.proposals.waiting;
        if !self.leader_uses_format_1() || !waiting.iter().any(|next| is_stamped(&next.command)) {
            return;
        }
        for _ in 0..waiting.len() {
            let Some(Waiting { ticket, command }) = self.next_waiting() else { break };
            match if is_stamped(&command) { unstamp(command) } else { Some(command) } {
                Some(command) => self.proposals.requeue(Waiting { ticket, command }),
                None => {
                    self.fail(ticket.id, ProposeError::Unsupported("it needs format 2; upgrade all nodes"))
                }
            }
        }
    }

    /// Queues the commands of a forward again that never left this node.
    pub(super) fn unsent(&mut self, envelope: &Envelope) {
        let payload = envelope.message().map(|message| &message.payload);
        let Some(Payload::Forward { sequence, commands, .. }) = payload else { return };
        let proposals = &mut self.proposals;
        let Some(forwarded) = proposals.forwarded.remove(sequence) else { return };
        for (ticket, command) in forwarded.tickets.into_iter().zip(commands).rev() {
            let Some(ticket) = ticket else { continue };
            let place = proposals.waiting.partition_point(|other| other.ticket.deadline < ticket.deadline);
            proposals.waiting_bytes += command.len();
            proposals.waiting.insert(place, Waiting { ticket, command: command.clone() });
        }
        proposals.paused.get_or_insert(self.now + self.config.heartbeat_interval / 4);
    }

    /// Appends as the leader, and fails what would leave too much uncommitted.
    fn append_waiting(&mut self) {
        let max = self.config.uncommitted_bytes_max;
        let mut entries = Vec::with_capacity(self.proposals.waiting.len());
        while let Some(Waiting { ticket, command }) = self.next_waiting() {
            let (index, cost) =
                (self.log.last() + 1 + entries.len() as u64, command.len() + ENTRY_OVERHEAD_BYTES);
            // A single command always fits, or one that is larger than the limit never would.
            let fits = |leader: &&mut Leader| leader.backlog_bytes == 0 || leader.backlog_bytes + cost <= max;
            let Some(leader) = self.leader_state().filter(fits) else {
                self.fail(ticket.id, ProposeError::Overloaded("uncommitted_bytes_max"));
                continue;
            };
            leader.append_to_backlog(index, cost);
            self.proposals.place((index, self.hard.term), ticket);
            entries.push(self.command_entry(index, command));
        }
        self.append_entries(entries);
    }

    fn command_entry(&self, index: Index, command: Bytes) -> Entry {
        Entry { id: EntryId::new(self.hard.term, index), payload: EntryPayload::Command(self.stamp(command)) }
    }

    fn next_waiting(&mut self) -> Option<Waiting> {
        let next = self.proposals.waiting.pop_front()?;
        self.proposals.waiting_bytes -= next.command.len();
        Some(next)
    }

    fn forward_waiting(&mut self, leader: NodeId) {
        // A proposal that has spent half its time behind a full window would likely time out as unknown.
        let late = self.now + self.config.proposal_timeout / 2;
        while self.proposals.waiting.front().is_some_and(|next| next.ticket.deadline < late)
            && self.proposals.is_congested()
        {
            let Some(Waiting { ticket, .. }) = self.next_waiting() else { break };
            self.fail(ticket.id, ProposeError::Overloaded("the link to the leader"));
        }
        while !self.proposals.waiting.is_empty()
            && self.proposals.paused.is_none()
            && !self.proposals.is_congested()
        {
            let mut bytes = 0;
            let mut commands = Vec::new();
            let mut tickets = Vec::new();
            while let Some(next) = self.proposals.waiting.front() {
                bytes += next.command.len() + ENTRY_OVERHEAD_BYTES;
                if bytes > self.config.append_bytes_max && !commands.is_empty() {
                    break;
                }
                let Some(Waiting { ticket, command }) = self.next_waiting() else { break };
                commands.push(command);
                tickets.push(Some(ticket));
            }
            self.proposals.sequence += 1;
            let sequence = self.proposals.sequence;
            let bytes = commands.iter().map(Bytes::len).sum();
            self.proposals.forwarded.insert(sequence, Forwarded { bytes, term: self.hard.term, tickets });
            self.send(leader, Payload::Forward { boot: self.boot, sequence, commands });
        }
    }

    /// A leader's part: appends another node's commands, at most once.
    ///
    /// A forward is for the leader of one term, and within the term each boot's forwards are counted: a copy,
    /// or one that was overtaken, is dropped without a word. Silence is the only answer that can't be wrong,
    /// for the first copy may have been appended.
    pub(super) fn forward_received(
        &mut self,
        from: NodeId,
        boot: BootId,
        sequence: u64,
        commands: Vec<Bytes>,
    ) {
        self.call_forwarded(from);
        let max = self.entry_bytes_max();
        let uncommitted_max = self.config.uncommitted_bytes_max;
        let last_index = self.log.last();
        let is_member = self.configuration().members.contains_key(&from);
        let too_large = commands.iter().any(|command| command.len() > max);
        let unsupported = self.leader_uses_format_1() && commands.iter().any(|command| is_stamped(command));
        let Some(leader) = self.leader_state() else { return };
        let known = leader.forwards.contains_key(&(from, boot));
        if !known && leader.forwards.len() >= FORWARDING_BOOTS_MAX {
            return;
        }
        let last = leader.forwards.entry((from, boot)).or_insert(0);
        if sequence <= *last {
            return;
        }
        *last = sequence;
        let bytes: usize = commands.iter().map(|command| command.len() + ENTRY_OVERHEAD_BYTES).sum();
        let full = leader.backlog_bytes > 0 && leader.backlog_bytes + bytes > uncommitted_max;
        let closed = leader.handover.as_ref().is_some_and(|handover| handover.draining.is_empty());
        if full || closed || !is_member || too_large || unsupported || commands.is_empty() {
            return self.send(from, Payload::Forwarded { boot, sequence, first: None });
        }
        leader.append_to_backlog(last_index + commands.len() as u64, bytes);
        let entries = commands.into_iter().zip(last_index + 1..);
        self.append_entries(entries.map(|(command, index)| self.command_entry(index, command)).collect());
        self.send(from, Payload::Forwarded { boot, sequence, first: Some(last_index + 1) });
    }

    /// The leader says where it appended what was forwarded.
    pub(super) fn forwarded(&mut self, from: NodeId, boot: BootId, sequence: u64, first: Option<Index>) {
        if boot != self.boot {
            return;
        }
        if first.is_some_and(|first| first == 0 || first >= Index::MAX / 2) {
            return self.refuse(from, "a log index that is out of range");
        }
        let Some(forwarded) = self.proposals.forwarded.remove(&sequence) else { return };
        let Some(first) = first else {
            let error = match self.log.last() == 0 || self.is_listed() {
                true => ProposeError::Overloaded("the leader"),
                false => ProposeError::Misconfigured(self.not_member()),
            };
            return self.fail_all(forwarded.tickets.into_iter().flatten(), error);
        };
        for (offset, ticket) in forwarded.tickets.into_iter().enumerate() {
            let Some(ticket) = ticket else { continue };
            let index = first + offset as u64;
            if index <= self.applying.dispatched {
                // It was applied before anyone here knew whose it was, so its result is gone.
                self.fail(ticket.id, ProposeError::Overtaken);
            } else {
                let displaced = self.proposals.place((index, forwarded.term), ticket);
                if let Some(displaced) = displaced {
                    self.refuse(from, "two commands at the same index and term");
                    self.fail(displaced.id, ProposeError::LeaderLost);
                }
            }
        }
    }

    /// A newer term has begun: whether the old leader took in what it was sent will never be told.
    pub(super) fn forwards_lost(&mut self) {
        (self.proposals.paused, self.proposals.draining) = (None, false);
        let lost = std::mem::take(&mut self.proposals.forwarded);
        for forwarded in lost.into_values() {
            self.fail_all(forwarded.tickets.into_iter().flatten(), ProposeError::LeaderLost);
        }
    }

    /// Consecutive entries are about to be applied: says whose proposals they are, and fails those whose place
    /// they took.
    pub(super) fn resolve_proposals(&mut self, entries: &mut [Committed]) {
        for entry in entries {
            while let Some(&((index, term), ticket)) = self.proposals.appended.front() {
                if index > entry.id.index {
                    break;
                }
                self.proposals.appended.pop_front();
                if EntryId::new(term, index) == entry.id {
                    self.proposals.count -= 1;
                    entry.proposal = Some(ticket.id);
                } else {
                    self.fail(ticket.id, ProposeError::LeaderChanged);
                }
            }
        }
    }

    /// A snapshot covers these entries: what became of them can't be told any more.
    pub(super) fn proposals_overtaken(&mut self, through: Index) {
        let count = self.proposals.appended.partition_point(|((index, _), _)| *index <= through);
        let overtaken = Vec::from_iter(self.proposals.appended.drain(..count).map(|(_, ticket)| ticket));
        self.fail_all(overtaken, ProposeError::Overtaken);
    }

    /// Fails what has waited too long.
    pub(super) fn check_proposals(&mut self) {
        let now = self.now;
        if self.proposals.sweep.is_none_or(|sweep| sweep > now) {
            return;
        }
        let late = |ticket: &Ticket| ticket.deadline <= now;
        while self.proposals.waiting.front().is_some_and(|waiting| late(&waiting.ticket)) {
            if let Some(waiting) = self.next_waiting() {
                let error = match self.leader {
                    Some(_) if self.is_catching_up() => ProposeError::CatchingUp,
                    Some(_) => ProposeError::Overloaded("the link to the leader"),
                    None => self.problem().map_or(ProposeError::NoLeader, ProposeError::Misconfigured),
                };
                self.fail(waiting.ticket.id, error);
            }
        }
        let mut timed_out = Vec::new();
        self.proposals.forwarded.retain(|_, forwarded| {
            for ticket in &mut forwarded.tickets {
                timed_out.extend(ticket.take_if(|ticket| late(ticket)));
            }
            forwarded.tickets.iter().any(Option::is_some)
        });
        self.proposals.appended.retain(|(_, ticket)| {
            if late(ticket) {
                timed_out.push(*ticket);
            }
            !late(ticket)
        });
        self.fail_all(timed_out, ProposeError::TimedOut);
        let next = now + self.config.proposal_timeout / 16;
        self.proposals.sweep = (self.proposals.count > 0).then_some(next);
    }

    fn fail_all(&mut self, tickets: impl IntoIterator<Item = Ticket>, error: ProposeError) {
        for ticket in tickets {
            self.fail(ticket.id, error.clone());
        }
    }

    fn fail(&mut self, id: ProposalId, error: ProposeError) {
        self.proposals.count -= 1;
        self.proposals.undecided.remove(&id);
        self.outbox.push(Output::ProposalFailed { id, error });
    }
}

/// How many boots' forwards a leader tells apart in one term. More can only be an accident; what they forward
/// is dropped, and ends as unknown.
const FORWARDING_BOOTS_MAX: usize = 4096;

const FORWARDS_MAX: usize = 256;
const FORWARD_BYTES_MAX: usize = 2 << 20;
