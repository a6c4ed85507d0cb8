//! Addresses outgoing messages and routes incoming ones.

use quorate_core::{NodeId, StoreId};

use super::{Engine, EngineOutput, Event, TERM_MAX};
use crate::envelope::{Contents, Control, ControlMessage, Envelope, Header, Pulse};
use crate::message::{Message, Payload};
use crate::storage::Standing;

impl Engine {
    pub(super) fn outgoing(&self, to: NodeId, payload: Payload, transfer: bool) -> EngineOutput {
        let term = self.hard.term + u64::from(matches!(payload, Payload::PreVote { .. }));
        let message = Message { term, store: self.store(), standing: self.hard.standing, payload };
        // A node that belongs to no cluster yet answers in the peer's format.
        let format_2 = self.identity.instance.is_some()
            || (self.log.last() == 0 && self.contacts.get(to).is_some_and(|contact| !contact.format_1));
        let lease_ms =
            if let Payload::Heartbeat { .. } = message.payload { self.lease_request_ms() } else { 0 };
        let is_heartbeat =
            matches!(message.payload, Payload::Heartbeat { .. } | Payload::HeartbeatReply { .. });
        let pulse = if is_heartbeat { self.sleep.pulse } else { Pulse::None };
        let header = format_2.then(|| Header { transfer, lease_ms, pulse, ..self.raft_header(to) });
        EngineOutput::Send { to, envelope: Envelope(Contents::Raft(header, message)) }
    }

    pub(super) fn send(&mut self, to: NodeId, payload: Payload) {
        self.outbox.push(self.outgoing(to, payload, false));
    }

    /// Sends once the term and the vote are durable.
    pub(super) fn promise_term(&mut self, to: NodeId, payload: Payload) {
        self.outbox.promise_hard_state(self.outgoing(to, payload, false));
    }

    /// Sends once everything staged so far is durable.
    pub(super) fn promise(&mut self, to: NodeId, payload: Payload) {
        self.outbox.promise(self.outgoing(to, payload, false));
    }

    /// A message to this node itself is handled at once.
    pub(super) fn send_control(&mut self, to: NodeId, control: Control) {
        if to == self.config.node {
            return self.control_received(to, control);
        }
        let message = Box::new(ControlMessage { term: self.hard.term, store: self.store(), control });
        let envelope = Envelope(Contents::Control(self.header(to), message));
        self.outbox.push(EngineOutput::Send { to, envelope });
    }

    pub(super) fn envelope_received(&mut self, from: NodeId, envelope: Envelope) {
        if from == self.config.node {
            return self.refuse(from, "a message from this node to itself");
        }
        match envelope.0 {
            Contents::Raft(header, message) => {
                if !self.managed || self.admit(from, header, &message) {
                    self.message_received(from, header, message);
                }
            }
            Contents::Control(header, message) => match *message {
                ControlMessage { term, store, control: Control::Hello(hello) } => {
                    self.hello_received(from, term, store, &header, hello)
                }
                ControlMessage { term, store, control } => {
                    // A removed node hears of no new term, but must still learn how its calls ended.
                    let is_valid = match control {
                        Control::Query { .. } => true,
                        Control::Report { .. } => term >= self.hard.term,
                        _ => term == self.hard.term,
                    };
                    if is_valid && self.shares_origin(from, store, &header) {
                        if let Control::Report { report, .. } = &control {
                            self.readiness_reported(from, &header, report);
                        }
                        self.control_received(from, control);
                    }
                }
            },
        }
    }

    fn admit(&mut self, from: NodeId, header: Option<Header>, message: &Message) -> bool {
        let (format_1, header) = (header.is_none(), header.unwrap_or_default());
        if !self.shares_origin(from, message.store, &header) {
            self.foreign_message(from, &header, is_from_leader(&message.payload));
            return false;
        }
        self.contacts.heard(from, message.store, format_1);
        self.note_existing_cluster(&header);
        if format_1 {
            return self.hard.term > 0 || self.screen_format_1(from, message);
        }
        // A vote for this node's previous disk is not a vote for this one.
        !matches!(message.payload, Payload::VoteReply { .. }) || header.receiver == Some(self.store())
    }

    fn control_received(&mut self, from: NodeId, control: Control) {
        let from_leader = self.leader == Some(from);
        match control {
            Control::Query { boot, sequence } => self.query_received(from, boot, sequence),
            Control::Report { boot, sequence, report } if boot == self.boot => {
                self.report_received(from, sequence, &report)
            }
            Control::Configure(next) => self.configure_requested(next),
            Control::Transfer(target) => self.begin_handover(target),
            Control::SnapshotWindow(bytes) => self.snapshot_window_received(from, bytes),
            Control::Duplicate(node) => self.duplicate_reported(node),
            Control::Drain if from_leader => {
                self.proposals.drain(self.now + self.config.election_timeout_max)
            }
            Control::Drained => self.drained(from),
            Control::TimeoutNow(last) if from_leader => self.take_over(last),
            Control::LeaseRead { boot, sequence } => self.lease_read_requested(from, boot, sequence),
            Control::Verify(index) if from_leader => self.digest_requested(index),
            Control::Digest(index, digest) => self.digest_received(from, index, digest),
            Control::Diverged(index, node) if from_leader => self.event(Event::Diverged { node, index }),
            _ => {}
        }
    }

    pub(super) fn refuse(&mut self, from: NodeId, reason: &'static str) {
        self.event(Event::Refused { from, reason });
    }

    /// Whether a peer's answers may count. Format 1 records no stores in the log, so there the first store
    /// heard from is trusted. In format 2 the quorum calculation compares stores.
    fn counts(&mut self, from: NodeId, store: StoreId, standing: Standing) -> bool {
        if !self.configuration().is_format_1() || self.log.last() == 0 {
            return true;
        }
        if standing == Standing::Standby || !self.configuration().voters.contains_key(&from) {
            return false;
        }
        match self.hard.stores.get(&from) {
            Some(known) => *known == store,
            None => {
                self.hard.stores.insert(from, store);
                self.outbox.note_in_hard_state(&self.hard);
                true
            }
        }
    }

    fn message_received(&mut self, from: NodeId, header: Option<Header>, message: Message) {
        let Message { term, store, standing, payload } = message;
        if term >= TERM_MAX {
            return self.refuse(from, "a term that is out of range");
        }
        if let Payload::PreVote { last } = payload {
            self.counts(from, store, standing);
            return self.pre_vote_requested(
                from,
                self.may_vote_for(from, store, header.is_some()),
                term,
                last,
            );
        }
        if let Payload::Vote { last } = payload {
            // A removed node that missed its removal must not raise the term.
            let current = self.configuration();
            let is_removed =
                !current.is_format_1() && !current.has_vote(from, store) && last < self.log.last_id();
            if is_removed || (self.ignores_votes() && !header.is_some_and(|header| header.transfer)) {
                return;
            }
        }
        if term > self.hard.term {
            self.adopt_term(term);
        }
        let counts = self.counts(from, store, standing);
        if let Payload::PreVoteReply { round, granted } = payload {
            // It tells its round; the sender's own term may be older.
            return self.pre_vote_answered(from, store, round, granted && counts);
        }
        if term < self.hard.term {
            return self.outdated(from, &payload);
        }
        if is_from_leader(&payload) {
            if !self.leader_is(from) {
                return;
            }
            self.leader_header_received(&header.unwrap_or_default());
        }
        self.payload_received(from, store, counts, header, payload);
    }

    /// Handles a message of the current term.
    fn payload_received(
        &mut self,
        from: NodeId,
        store: StoreId,
        counts: bool,
        header: Option<Header>,
        payload: Payload,
    ) {
        let (format_2, lease_ms) = (header.is_some(), header.map_or(0, |header| header.lease_ms));
        match payload {
            Payload::PreVote { .. } | Payload::PreVoteReply { .. } => {}
            Payload::Vote { last } => {
                // The stored vote names only a node, which may be asking again from another disk.
                let free = self.hard.vote.is_none_or(|vote| vote == from && !format_2);
                self.vote_requested(from, free && self.may_vote_for(from, store, format_2), last);
            }
            Payload::VoteReply { granted } => self.vote_answered(from, store, granted && counts),
            Payload::Append { previous, commit, entries } => {
                self.append_received(from, previous, commit, entries)
            }
            Payload::Commit { id } => self.commit_received(id),
            Payload::Heartbeat { commit, round } => {
                if self.managed && !format_2 {
                    self.check_format_1_rollback(commit);
                }
                self.commit_received(commit);
                self.answer_heartbeat(from, round, lease_ms);
            }
            Payload::Snapshot { meta, total, offset, data } => {
                self.snapshot_received(from, meta, total, offset, data)
            }
            Payload::Forward { boot, sequence, commands } => {
                self.forward_received(from, boot, sequence, commands);
            }
            Payload::Forwarded { boot, sequence, first } => {
                if self.leader == Some(from) {
                    self.forwarded(from, boot, sequence, first);
                }
            }
            Payload::ReadIndex { boot, sequence } => self.read_index_requested(from, boot, sequence),
            Payload::ReadIndexReply { boot, sequence, index } => {
                self.read_index_received(boot, sequence, index)
            }
            Payload::AppendAccepted { .. }
            | Payload::AppendRejected { .. }
            | Payload::HeartbeatReply { .. }
            | Payload::SnapshotReply { .. } => {
                if self.peer_heard(from, store, counts) {
                    if let Payload::HeartbeatReply { round, .. } = payload {
                        self.lease_granted(from, round, lease_ms);
                    }
                    self.peer_answered(from, payload);
                }
            }
        }
    }

    /// Tells a deposed leader or a stale candidate the newer term, and drops other late messages.
    fn outdated(&mut self, from: NodeId, payload: &Payload) {
        if is_from_leader(payload) && !matches!(payload, Payload::Commit { .. }) {
            self.promise_term(from, Payload::HeartbeatReply { round: 0, last: self.log.last() });
        } else if let Payload::Vote { .. } = payload {
            self.promise_term(from, Payload::VoteReply { granted: false });
        }
    }
}

fn is_from_leader(payload: &Payload) -> bool {
    matches!(
        payload,
        Payload::Append { .. }
            | Payload::Commit { .. }
            | Payload::Heartbeat { .. }
            | Payload::Snapshot { .. }
    )
}
